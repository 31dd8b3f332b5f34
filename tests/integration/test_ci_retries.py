"""CI retries a test that only missed a deadline, and never one with any other failure."""

import os
import re
import subprocess
import sys
import xml.etree.ElementTree as ET

import pytest

from tests.support.plugins.deadlines import RETRY_VARIABLE, TRIES
from tests.support.programs import PROJECT_ROOT

pytestmark = [pytest.mark.slow, pytest.mark.system]

PLANTED_FAULTS = """
import collections, importlib, json, pathlib
import pytest
from tests.support.plugins.deadlines import deadline
from tests.support.history import Violation
from tests.system.chaos import runner
from tests.system.conftest import pytest_runtest_makereport, sqlite_cluster

@pytest.fixture
def is_first_try(request):
    tries = pathlib.Path(request.node.name + ".tries")
    with tries.open("a") as file:
        file.write("x")
    return tries.read_text() == "x"

def test_late_once(is_first_try):
    with deadline():
        assert not is_first_try

def test_always_late(is_first_try):
    with deadline():
        assert False

def test_wrong_once(is_first_try):
    assert not is_first_try

def test_error_in_the_block(is_first_try):
    with deadline():
        if is_first_try:
            raise KeyError

def test_late_and_then_wrong(is_first_try):
    with deadline():
        assert not is_first_try
    assert not is_first_try

def test_late_with_a_violation_in_the_history(is_first_try, sqlite_cluster):
    if is_first_try:
        start = {"t": 1, "fact": "start", "pid": 1, "job": "j", "slot": 0, "attempt": 1, "token": "a", "fence": 1}
        sqlite_cluster.journal.path.write_text(2 * (json.dumps({**start, "resume": None}) + "\\n"))
    with deadline():
        assert not is_first_try

LATE = Violation("L2", "a job ran again too late", is_only_late=True)
UNSAFE = Violation("S1", "a job had two live runs")

@pytest.mark.parametrize("problems", [[LATE], [UNSAFE], [LATE, UNSAFE]], ids=["late", "unsafe", "both"])
def test_chaos_run(is_first_try, problems, monkeypatch, tmp_path):
    counts = collections.defaultdict(lambda: 1000, {"decisions": 2000})
    result = runner.Result("sqlite", 1, 20, tmp_path, ["fault"] * 20, counts, problems if is_first_try else [])
    monkeypatch.setattr(runner, "run", lambda *arguments: result)
    chaos = importlib.import_module("tests.system.chaos.test_chaos")  # The real test is what is being checked.
    chaos.test_invariants_hold_under_faults_and_all_jobs_recover("sqlite", 1, tmp_path)
"""


def run_planted_faults(folder, variables):
    """Return pytest's output, and for each test whether it passed and how often it was tried."""
    (folder / "test_planted.py").write_text(PLANTED_FAULTS)
    environment = {**os.environ, RETRY_VARIABLE: "", "PYTHONPATH": str(PROJECT_ROOT), **variables}
    plugins = ["-p", "tests.support.plugins.deadlines", "-p", "test_planted"]
    command = [sys.executable, "-m", "pytest", *plugins, "--junit-xml=results.xml", "test_planted.py"]
    output = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True).stdout
    results = {}
    for case in ET.parse(folder / "results.xml").iter("testcase"):
        verdict = "passed" if case.find("failure") is None and case.find("error") is None else "failed"
        results[case.get("name")] = (verdict, len((folder / f"{case.get('name')}.tries").read_text()))
    return output, results


def test_ci_retries_only_a_missed_deadline(tmp_path):
    ci_variables = dict(re.findall(r"\b(LEASELIB_TEST_\w+)=(1)\b", (PROJECT_ROOT / ".ci/setup").read_text()))
    output, results = run_planted_faults(tmp_path, ci_variables)
    assert results == {
        "test_late_once": ("passed", 2),
        "test_always_late": ("failed", TRIES),
        "test_wrong_once": ("failed", 1),
        "test_error_in_the_block": ("failed", 1),
        "test_late_and_then_wrong": ("failed", 1),
        "test_late_with_a_violation_in_the_history": ("failed", 1),
        "test_chaos_run[late]": ("passed", 2),
        "test_chaos_run[unsafe]": ("failed", 1),
        "test_chaos_run[both]": ("failed", 1),
    }, output
    assert "S16: " in output
    assert "RETRIED test_planted.py::test_late_once" in output


def test_missed_deadline_fails_at_once_outside_ci(tmp_path):
    output, results = run_planted_faults(tmp_path, {})
    assert results["test_late_once"] == ("failed", 1)
    assert "MissedDeadline" in output
