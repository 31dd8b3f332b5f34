"""Which overdue jobs get a warning of their own, and what the log says about the others."""

from leaselib._engine.runtime.notifications.event_delivery import build_event
from leaselib._engine.runtime.notifications.overdue_summary import OverdueSummary
from tests.support.records.job_records import START


def add(summary, count, handler="mail", cause="Nobody runs it."):
    """Add overdue jobs, and return how many of them get their own warning."""
    fields = {"runner": "a", "at": START, "error": cause, "handler": handler}
    events = [build_event("overdue", None, job=f"job{number}", **fields) for number in range(count)]
    return [summary.add(event) for event in events].count(False)


def test_lasting_backlog_takes_one_line_per_scan_and_a_later_one_is_named_again():
    summary = OverdueSummary()
    for scan in range(1, 4):
        assert add(summary, 100) == (10 if scan == 1 else 0)
        (line,) = summary.end_scan()
        assert f"{100 * scan} so far" in line
    assert summary.end_scan() == []
    assert add(summary, 10) == 10
    assert summary.end_scan() == []


def test_backlog_hides_neither_another_handler_nor_another_cause():
    summary = OverdueSummary()
    add(summary, 100)
    add(summary, 1, cause="It lacks an argument.")
    assert add(summary, 1, handler="export") == add(summary, 1, handler=None) == 1
    (line,) = summary.end_scan()
    assert "Nobody runs it. It lacks an argument." in line


def test_summary_names_jobs_in_code():
    summary = OverdueSummary()
    add(summary, 12, handler=None)
    (line,) = summary.end_scan()
    assert "2 more, including 'job10', 'job11'." in line
