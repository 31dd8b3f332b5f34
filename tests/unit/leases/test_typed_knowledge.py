"""mypy refuses a wrong write to a job's metadata, and a reader that works out inherited options for itself."""

import re
import subprocess
import sys
from typing import get_type_hints

import pytest

from leaselib._leases.metadata import JobMetadata, MetadataChanges
from tests.support.programs import PROJECT_ROOT

PROGRAM = """
from leaselib._jobs.fleet.members import Fleet
from leaselib._leases.metadata import MetadataChanges, removal
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.updates import Change

changes: MetadataChanges = {"failures": [1], "due": None}
changes |= removal(["request:1"])
UpdateJobMetadata.of("job", changes | {"failed": True})
Fleet([]).options_of_handler("send").for_job({}, is_one_off=False).chosen.get("overlap")

untyped: dict[str, object] = {}
changes["failurs"] = [1]  # mistake
changes["failures"] = "1"  # mistake
changes |= {"failurs": [1]}  # mistake
UpdateJobMetadata.of("job", {"due": "now"})  # mistake
UpdateJobMetadata.of("job", changes | {"faild": True})  # mistake
UpdateJobMetadata.of("job", untyped)  # mistake
Change(untyped, {})  # mistake
Fleet([]).options_of_handler("send").get("overlap")  # mistake
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.timeout(300)
def test_mypy_reports_exactly_the_mistakes(tmp_path):
    command = [sys.executable, "-m", "mypy", "--follow-imports=silent", f"--cache-dir={tmp_path}", "-c", PROGRAM]
    # The project's configuration names files, which mypy does not accept beside a program.
    result = subprocess.run([*command, "--config-file="], cwd=PROJECT_ROOT, capture_output=True, text=True, check=False)
    reported = {int(number) for number in re.findall(r"^<string>:(\d+): error", result.stdout, re.MULTILINE)}
    mistakes = {number for number, line in enumerate(PROGRAM.splitlines(), 1) if line.endswith("# mistake")}
    assert reported == mistakes, result.stdout + result.stderr


def test_each_key_is_written_with_the_type_with_which_it_is_read():
    written_by_claims = ("ran", "keep", "local")
    expected = {key: kind | None for key, kind in get_type_hints(JobMetadata).items() if key not in written_by_claims}
    written = get_type_hints(MetadataChanges)
    assert {key: written.get(key) for key in expected} == expected
