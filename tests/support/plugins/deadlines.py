"""A pytest plugin that lets CI retry a test whose only failure is a missed deadline.

A busy machine can make a test miss a bound in real time, but excuses nothing else. So a missed deadline does not end
the test: its other assertions and its fixtures' checks still run, and `MissedDeadline` is raised only if all pass.
"""

import contextlib
import os

import pytest
from _pytest.runner import runtestprotocol

RETRY_VARIABLE = "LEASELIB_TEST_RETRY_DEADLINES"
TRIES = 3
FAILURES = pytest.StashKey[list[type]]()
"""The types of the exceptions that ended the phases of a test's current try."""

_missed = []


class MissedDeadline(AssertionError):
    """A test missed a bound in real time, and passed all its other checks."""


@contextlib.contextmanager
def deadline():
    """Treat a failed assertion in this block as a missed deadline, and continue.

    Put only the upper bound on a real time into the block. Waits, lower bounds and orders of events stay outside.
    """
    try:
        yield
    except AssertionError as error:
        _missed.append(error)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    _missed.clear()
    item.stash[FAILURES] = []


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_teardown(item):
    yield
    if _missed and not item.stash[FAILURES]:
        raise MissedDeadline(_missed[0]) from _missed[0]


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item, call):
    if call.excinfo:
        item.stash.setdefault(FAILURES, []).append(call.excinfo.type)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item, nextitem):
    if not os.environ.get(RETRY_VARIABLE):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    for number in range(1, TRIES + 1):
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
        if item.stash[FAILURES] != [MissedDeadline] or number == TRIES:
            break
        item.user_properties.append(("missed deadline", str(_missed[0]).partition("\n")[0]))
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def pytest_terminal_summary(terminalreporter):
    for report in terminalreporter.stats.get("passed", []):
        for name, value in report.user_properties:
            if name == "missed deadline":
                terminalreporter.write_line(f"RETRIED {report.nodeid}: {value}", yellow=True)
