"""Whether an alert that was sent has reported a problem, at the boundaries."""

import pytest

from leaselib._engine.runtime.notifications.alerts import limits
from leaselib._engine.runtime.notifications.alerts.ledger import Alert

SENT_MS = 1_000
FAILURE = Alert("failed", "report", "report failed", "")
LOST_SLOTS = Alert("skip", "lost slots", "report has lost slots", "", losses=("missed report",))


def is_reported(alert, since_ms, by):
    key = limits.key_of("mail", by)
    sent_times = dict.fromkeys([key, *limits.markers_of(key, by, "shop")], SENT_MS)
    return limits.has_been_reported(key, alert._replace(since_ms=since_ms), sent_times)


@pytest.mark.parametrize("alert", [FAILURE, LOST_SLOTS], ids=["failure", "lost slots"])
@pytest.mark.parametrize(("since_ms", "expected"), [(SENT_MS - 1, True), (SENT_MS, True), (SENT_MS + 1, False)])
def test_alert_reports_its_problem_up_to_the_millisecond_of_its_call(alert, since_ms, expected):
    assert is_reported(alert, since_ms, by=alert) is expected


@pytest.mark.parametrize(("since_ms", "expected"), [(SENT_MS - 1, True), (SENT_MS, False)])
def test_alert_reports_the_lost_slots_of_another_job_only_if_they_are_older(since_ms, expected):
    other = LOST_SLOTS._replace(losses=("missed backup",))
    assert is_reported(other, since_ms, by=LOST_SLOTS) is expected
