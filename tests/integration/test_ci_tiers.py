"""The CI scripts run every test between them, and each commit runs every test of a store or framework."""

import os
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest

from tests.support.programs import PROJECT_ROOT

pytestmark = [pytest.mark.slow, pytest.mark.system]

STORES_AND_FRAMEWORKS = (
    "tests/contract/",
    "tests/integration/frameworks/",
    "tests/integration/postgres/",
    "tests/integration/redis/",
    "tests/integration/sqlite/",
    "tests/lease_rules/",
    "tests/pauses/contract/",
    "tests/transactions/postgres/",
    "tests/transactions/sqlite/",
)
WHOLE_SITES = (
    "tests/integration/frameworks/test_example_",
    "tests/integration/frameworks/test_production_settings.py",
)
"""These tests serve a whole site for up to a minute each, so one case of each file suffices on each commit."""


def collect(arguments):
    """Return the node IDs of the cases that pytest selects with these arguments."""
    command = [sys.executable, "-m", "pytest", *arguments, "-n", "0", "--collect-only", "-q"]
    environment = {**os.environ, "PYTEST_ADDOPTS": ""}
    output = subprocess.check_output(command, cwd=PROJECT_ROOT, env=environment, text=True)
    return [line for line in output.splitlines() if line.startswith("tests/") and "::" in line]


def cases_run_by(file, containing=""):
    """Return the cases that the pytest commands in a script, or in the README, select."""
    commands = re.findall(r'bin/pytest"? -n \S+(.*?)(?: ;;)?$', (PROJECT_ROOT / file).read_text("utf-8"), re.MULTILINE)
    commands = [arguments for arguments in commands if containing in arguments]
    assert commands, f"{file} has no pytest command."
    return [case for arguments in commands for case in collect(shlex.split(arguments))]


def subjects_of(cases):
    """Return the files and test functions among these cases that need a case on each commit."""
    subjects = set()
    for case in cases:
        if case.startswith(WHOLE_SITES):
            subjects.add(case.partition("::")[0])
        elif case.startswith(STORES_AND_FRAMEWORKS):
            subjects.add(case.partition("[")[0])
    return subjects


@pytest.mark.release
def test_each_case_runs_in_one_tier_and_each_store_or_framework_test_on_each_commit():
    on_each_commit = cases_run_by("README.md") + cases_run_by(".ci/run")
    before_a_release = cases_run_by(".ci/release", "-m release")  # Its other stages repeat tests.
    everything = collect(["--release"])

    runs = Counter(on_each_commit + before_a_release)
    assert {case: runs[case] for case in everything if runs[case] != 1} == {}

    only_before_a_release = subjects_of(everything) - subjects_of(on_each_commit)
    assert only_before_a_release == set(), "Mark one case of each of these `slow` instead of `release`."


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
