"""Another package's deprecation fails only CI. Our own warnings and leaks fail everywhere."""

import os
import re
import subprocess
import sys
import warnings

import pytest

from tests.support.plugins import deprecations
from tests.support.programs import PROJECT_ROOT

in_ci_and_outside = pytest.mark.parametrize("is_ci", [False, True], ids=["outside CI", "in CI"])

LIBRARY = """
import warnings

def old(category=DeprecationWarning, stacklevel=2, message="old() is deprecated"):
    warnings.warn(message, category, stacklevel)
"""
SAMPLE_TESTS = """
import functools, subprocess, sys, warnings
import library

__name__ = "tests.sample"
old_c_function = functools.partial(warnings.warn, "It has no Python frame", DeprecationWarning)

def test_foreign_inside_the_package(): library.old(stacklevel=1)
def test_foreign_attributed_to_us(): library.old()
def test_foreign_pending(): library.old(PendingDeprecationWarning)
def test_foreign_future(): library.old(FutureWarning)
def test_foreign_user_warning(): library.old(UserWarning)
def test_foreign_c_function(): old_c_function()
def test_foreign_in_a_child():
    assert not subprocess.run([sys.executable, "-c", "import library; library.old()"], capture_output=True).stderr

def test_own(): warnings.warn("ours", DeprecationWarning, 2)
def test_leak(): open(__file__)
def test_misuse(): library.old(UserWarning, message="wrong argument")
def test_ignored(): library.old(message="This process (pid=1) is multi-threaded")
"""


def run(folder, command, is_ci):
    (folder / "library.py").write_text(LIBRARY)
    environment = os.environ | {"PYTHONPATH": str(PROJECT_ROOT), "CI": "true"}  # Other people's CI does not count.
    environment[deprecations.NO_DEPRECATIONS_VARIABLE] = "1" if is_ci else ""
    environment.pop("PYTHONWARNINGS", None)
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)


def run_pytest(folder, source, is_ci):
    (folder / "test_sample.py").write_text(source)
    options = ["-c", PROJECT_ROOT / "pyproject.toml", "--rootdir=.", "-p", "tests.conftest", "--stores=memory"]
    return run(folder, [sys.executable, "-m", "pytest", *options, "--tb=line", "test_sample.py"], is_ci)


@pytest.mark.parametrize("stacklevel", [1, 2])
def test_own_deprecation_is_an_error_wherever_it_points(stacklevel):
    with pytest.raises(DeprecationWarning):
        warnings.warn("ours", DeprecationWarning, stacklevel=stacklevel)


@pytest.mark.slow
@pytest.mark.system
@in_ci_and_outside
def test_which_warnings_fail_a_test(tmp_path, is_ci):
    expected = {"test_own", "test_leak", "test_misuse"}
    if is_ci:
        expected.update(re.findall(r"test_foreign\w+", SAMPLE_TESTS))
    output = run_pytest(tmp_path, SAMPLE_TESTS, is_ci).stdout
    assert set(re.findall(r"FAILED \S*::(\w+)", output)) == expected, output


@pytest.mark.slow
@pytest.mark.system
@in_ci_and_outside
def test_deprecation_during_collection_is_shown_and_stops_only_ci(tmp_path, is_ci):
    result = run_pytest(tmp_path, "import library\nlibrary.old()\ndef test_sample(): pass", is_ci)
    assert "old() is deprecated" in result.stdout
    assert result.returncode == (pytest.ExitCode.INTERRUPTED if is_ci else pytest.ExitCode.OK)


@pytest.mark.slow
@pytest.mark.system
@in_ci_and_outside
@pytest.mark.parametrize("package", ["flask", "leaselib"])
def test_strict_child_process_follows_the_same_rule(tmp_path, package, is_ci):
    script = tmp_path / "script.py"
    script.write_text(f"import library\nlibrary.__name__ = {package!r}\nlibrary.old()")
    result = run(tmp_path, [*deprecations.STRICT_PYTHON, script], is_ci)
    if is_ci or package == "leaselib":
        assert (result.returncode, result.stderr.splitlines()[-1]) == (1, "DeprecationWarning: old() is deprecated")
    else:
        assert (result.returncode, result.stderr) == (0, "")
