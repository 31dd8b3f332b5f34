"""Run tests in a process of their own, because Django's state is global, and report each under its own ID.

Each nested test becomes a subtest of the one that started it. To run only some, set `LEASELIB_TEST_NESTED` to a text in
their IDs.
"""

import json
import os
import unittest
from pathlib import Path

import pytest

REPORT = "nested-tests.jsonl"
SELECTION = os.environ.get("LEASELIB_TEST_NESTED", "")
_OUTER_TEST = os.environ.get("PYTEST_CURRENT_TEST", "")


def run_pytest(subtests, project, *arguments, timeout=240):
    """Run pytest in a project, and return how many tests it ran."""
    project.environment["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    project.environment["PYTEST_ADDOPTS"] = ""  # CI passes options that only the plugins know.
    options = ("-q", "--tb=short", "-p", "no:cacheprovider", "-p", __name__)
    return _run(subtests, project, "pytest", *options, *arguments, timeout=timeout)


def run_django(subtests, project, program, *arguments):
    """Run Django's own test runner with `manage.py` or `django`, and return how many tests it ran."""
    options = ("--noinput", "--testrunner", "nested_runner.Runner", *(("-k", SELECTION) if SELECTION else ()))
    project.write("nested_runner.py", _RUNNER)
    return _run(subtests, project, program, "test", *options, *arguments, timeout=120)


def _run(subtests, project, *command, timeout):
    report = project.folder / REPORT
    report.write_text("")
    output = project.run(*command, timeout=timeout)  # It fails only if the run as a whole does.
    results = [json.loads(line) for line in report.read_text().splitlines()]
    assert results, output
    for test_id, failure in results:
        with subtests.test(test_id):
            if failure:
                pytest.fail(failure, pytrace=False)
    return len(results)


def _record(test_id, failure=""):
    with Path(REPORT).open("a") as report:
        print(json.dumps([test_id, failure]), file=report)


# In the nested pytest


def pytest_collection_modifyitems(items):
    items[:] = [item for item in items if SELECTION in item.nodeid]


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call():
    """Name the outer test to tools that record which test reaches a line. A nested ID cannot be run by itself."""
    os.environ["PYTEST_CURRENT_TEST"] = _OUTER_TEST


def pytest_runtest_logreport(report):
    if report.when == "call" or not report.passed:
        _record(report.nodeid, "" if report.passed else f"{report.longreprtext}\n{report.caplog}")


def pytest_sessionfinish(session):
    if session.exitstatus == pytest.ExitCode.TESTS_FAILED:
        session.exitstatus = pytest.ExitCode.OK


# In Django's runner

_RUNNER = f"""
from django.test.runner import DiscoverRunner

from {__name__} import RecordingResult


class Runner(DiscoverRunner):
    def get_resultclass(self):
        return RecordingResult

    def suite_result(self, *arguments, **options):
        return 0
"""


class RecordingResult(unittest.TextTestResult):
    def addSuccess(self, test):
        _record(test.id())

    def stopTestRun(self):
        for test, failure in (*self.failures, *self.errors, *self.skipped):
            _record(test.id(), failure)
