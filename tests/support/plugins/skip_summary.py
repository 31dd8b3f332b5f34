"""A pytest plugin that prints each skip reason once, and can turn skips into a failure."""

import os
from collections import Counter

import pytest

NO_SKIPS_VARIABLE = "LEASELIB_TEST_NO_SKIPS"
NO_HISTORY = "This clone lacks the earlier releases. Use a full clone, or run `git fetch --unshallow`."
"""The only skip that never fails a run, because the CI scripts can install everything except the history."""


def _skip_reasons(reporter):
    reasons = Counter()
    for report in reporter.stats.get("skipped", []):
        _path, _line, reason = report.longrepr
        reasons[reason.removeprefix("Skipped: ")] += 1
    return reasons


def _has_avoidable_skips(reporter):
    return any(reason != NO_HISTORY for reason in _skip_reasons(reporter))


def pytest_terminal_summary(terminalreporter):
    reasons = _skip_reasons(terminalreporter)
    if not reasons:
        return
    terminalreporter.section("skipped tests", yellow=True)
    for reason, count in reasons.most_common():
        terminalreporter.write_line(f"{count:5} x {reason}")
    if os.environ.get(NO_SKIPS_VARIABLE) and _has_avoidable_skips(terminalreporter):
        terminalreporter.write_line(f"The run fails because {NO_SKIPS_VARIABLE} is set.", red=True)


def pytest_sessionfinish(session):
    reporter = session.config.pluginmanager.get_plugin("terminalreporter")
    if reporter is None or not os.environ.get(NO_SKIPS_VARIABLE):
        return
    if _has_avoidable_skips(reporter) or reporter.stats.get("xfailed"):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED
