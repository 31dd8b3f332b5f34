"""A pytest plugin that prints each skip reason once, and can turn skips into a failure."""

import os
from collections import Counter

import pytest

NO_SKIPS_VARIABLE = "LEASELIB_TEST_NO_SKIPS"


def pytest_terminal_summary(terminalreporter):
    reasons = Counter()
    for report in terminalreporter.stats.get("skipped", []):
        _path, _line, reason = report.longrepr
        reasons[reason.removeprefix("Skipped: ")] += 1
    if not reasons:
        return
    terminalreporter.section("skipped tests", yellow=True)
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count:5} x {reason}")
    if os.environ.get(NO_SKIPS_VARIABLE):
        terminalreporter.write_line(f"The run fails because {NO_SKIPS_VARIABLE} is set.", red=True)


def pytest_sessionfinish(session):
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or not os.environ.get(NO_SKIPS_VARIABLE):
        return
    if reporter.stats.get("skipped") or reporter.stats.get("xfailed"):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
