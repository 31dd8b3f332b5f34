"""Code that several test files share lives in helper modules."""

import re

import pytest

from tests.support.programs import PROJECT_ROOT

IMPORT_OF_TEST_FILE = re.compile(r"^\s*(?:from|import) (?:tests\b|\.).*\btest_\w+", re.MULTILINE)


@pytest.mark.slow
def test_no_file_imports_a_test_file():
    found = [
        f"{path.relative_to(PROJECT_ROOT)}: {statement.strip()}"
        for path in (PROJECT_ROOT / "tests").rglob("*.py")
        for statement in IMPORT_OF_TEST_FILE.findall(path.read_text("utf-8"))
    ]
    assert not found, "Move the shared code to a module beside its users, or to tests/support."
