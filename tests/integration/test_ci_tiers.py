"""The CI scripts run every test between them, and a measurement decides which tests wait for a release."""

import os
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest

from tests.support.plugins import skip_summary, tier_measurement, tiers
from tests.support.plugins.tier_measurement import (
    MAX_COST_S,
    MAX_FIRST_COST_S,
    STORES_AND_FRAMEWORKS,
    choose_names,
    file_of,
)
from tests.support.programs import PROJECT_ROOT

pytestmark = [pytest.mark.slow, pytest.mark.system]


def collect(arguments):
    """Return the node IDs of the cases that pytest selects with these arguments."""
    command = [sys.executable, "-m", "pytest", *arguments, "-n", "0", "--collect-only", "-q"]
    environment = {**os.environ, "PYTEST_ADDOPTS": ""}
    output = subprocess.check_output(command, cwd=PROJECT_ROOT, env=environment, text=True)
    return [line for line in output.splitlines() if line.startswith("tests/") and "::" in line]


def cases_run_by(file, containing=""):
    """Return the cases that the pytest commands in a script, or in the README, select."""
    commands = re.findall(
        r'bin/pytest"? -n \S+(.*?)(?: ;;| \|\| .*)?$', (PROJECT_ROOT / file).read_text("utf-8"), re.MULTILINE
    )
    commands = [arguments for arguments in commands if containing in arguments]
    assert commands, f"{file} has no pytest command."
    return [case for arguments in commands for case in collect(shlex.split(arguments))]


def test_each_case_runs_in_one_tier_and_each_file_of_a_store_or_framework_on_each_commit():
    on_each_commit = cases_run_by("README.md") + cases_run_by(".ci/run")
    before_a_release = cases_run_by(".ci/release", "-m release")  # Its other stages repeat tests.
    everything = collect(["--release"])

    runs = Counter(on_each_commit + before_a_release)
    assert {case: runs[case] for case in everything if runs[case] != 1} == {}

    only_before_a_release = set(map(file_of, everything)) - set(map(file_of, on_each_commit))
    assert [file for file in only_before_a_release if file.startswith(STORES_AND_FRAMEWORKS)] == []


CHEAP, COSTLY = MAX_COST_S, 2 * MAX_COST_S


@pytest.mark.parametrize(
    ("costs", "default_cases", "names"),
    [
        ({"a.py::f[1]": CHEAP, "a.py::f[2]": COSTLY}, [], {"a.py::f[2]"}),
        ({"a.py::f[1]": COSTLY, "a.py::f[2]": COSTLY, "a.py::g": CHEAP}, [], {"a.py::f"}),
        ({"a.py::f[1]": 2 * COSTLY, "a.py::f[2]": COSTLY, "b.py::f": CHEAP}, [], {"a.py::f[1]"}),
        ({"a.py::f[1]": COSTLY}, ["a.py::g"], {"a.py::f"}),
        ({"a.py::f": 2 * MAX_FIRST_COST_S}, [], {"a.py::f"}),
        ({"tests/contract/a.py::f": 2 * MAX_FIRST_COST_S}, [], set()),
        ({"tests/contract/a.py::skipped": float("inf")}, [], {"tests/contract/a.py::skipped"}),
    ],
)
def test_costly_cases_are_listed_but_each_file_keeps_its_cheapest(costs, default_cases, names):
    assert choose_names(costs, default_cases) == names


MEASURED_TESTS = f"""
import time, pytest
pytestmark = pytest.mark.slow
def test_cheap(): pass
def test_needs_a_program(): pytest.skip()
def test_costly(): time.sleep({2 * MAX_COST_S / tier_measurement.WAIT_WEIGHT})
"""


def test_measurement_rewrites_only_the_lines_of_its_files(tmp_path):
    listing = tmp_path / "release_tier.txt"
    listing.write_text("other.py::test_other\ntest_a.py::test_cheap\ntest_a.py::test_gone\n")
    (tmp_path / "test_a.py").write_text(MEASURED_TESTS)
    (tmp_path / "conftest.py").write_text(
        f"import pathlib, {tiers.__name__} as tiers; tiers.RELEASE_TIER = pathlib.Path({str(listing)!r})\n"
        "pytest_plugins = ['tests.conftest']\n"
    )
    environment = {
        **os.environ,
        "PYTEST_ADDOPTS": "",
        "PYTHONPATH": str(PROJECT_ROOT),
    }
    environment.pop(skip_summary.NO_SKIPS_VARIABLE, None)
    command = [sys.executable, "-m", "pytest", "-n", "1", "-p", "no:django", "--release", "--measure-tiers"]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    assert listing.read_text() == "other.py::test_other\ntest_a.py::test_costly\ntest_a.py::test_needs_a_program\n"


def test_release_script_refuses_a_shallow_clone(tmp_path):
    def git(*arguments):
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments], check=True)

    git("init", "--quiet", tmp_path / "full")
    for message in ("first", "second"):
        git("-C", tmp_path / "full", "commit", "--quiet", "--allow-empty", "--no-gpg-sign", "-m", message)
    git("clone", "--quiet", "--depth=1", (tmp_path / "full").as_uri(), tmp_path / "shallow")
    script = tmp_path / "shallow/.ci/release"  # Without the other scripts, it cannot go on to install anything.
    script.parent.mkdir()
    script.write_bytes((PROJECT_ROOT / ".ci/release").read_bytes())
    result = subprocess.run(["bash", script], capture_output=True, text=True)
    assert result.returncode == 2
    assert "git fetch --unshallow" in result.stderr
