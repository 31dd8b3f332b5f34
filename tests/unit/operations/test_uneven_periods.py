"""A new schedule that leaves a day, week or month without a run, or gives it two, is announced once."""

import re
import shlex
from datetime import datetime, timedelta
from unittest import mock

import pytest

from leaselib import At, Cron, Every, MemoryStore, Scheduler
from leaselib.dashboard import dashboard
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch, hidden_fields

NOON = "2030-03-13T12:00Z"  # A Wednesday.
AT_10, AT_14 = Cron(hour=10), Cron(hour=14)
PARIS = "Europe/Paris"

UNEVEN = {
    "earlier hour": (AT_14, AT_10, NOON, "leaves the day 2030-03-13 without a run"),
    "later hour": (AT_10, AT_14, NOON, "gives the day 2030-03-13 a second run"),
    "zone in the east": (AT_14, Cron(hour=14, tz="Asia/Tokyo"), NOON, "leaves the day 2030-03-13"),
    "zone in the west": (AT_10, Cron(hour=10, tz="America/New_York"), NOON, "gives the day 2030-03-13"),
    "working days": (Cron("0 14 * * 1-5"), Cron("0 10 * * 1-5"), NOON, "leaves the day 2030-03-13"),
    "interval to cron": (Every(days=1), AT_14, NOON, "gives the day 2030-03-13"),
    "both slots of a day": (Cron("0 14,16 * * *"), Cron("0 8,10 * * *"), NOON, "leaves the day 2030-03-13"),
    "evening to morning": (Cron(hour=20), Cron(hour=6), NOON, "leaves the day 2030-03-13"),
    "morning to late evening": (Cron(hour=6), Cron(hour=22), NOON, "gives the day 2030-03-13"),
    "earlier weekday": (Cron("0 9 * * fri"), Cron("0 9 * * mon"), NOON, "leaves the week of 2030-03-11"),
    "later weekday": (Cron("0 9 * * mon"), Cron("0 9 * * fri"), NOON, "gives the week of 2030-03-11"),
    "end of the month": (Cron("0 1 1 * *"), Cron("0 23 L * *"), NOON, "gives the month 2030-03"),
    "start of the month": (Cron("0 23 L * *"), Cron("0 1 1 * *"), NOON, "leaves the month 2030-03"),
    "earlier date": (Cron("0 9 20 * *"), Cron("0 9 5 * *"), NOON, "leaves the month 2030-03"),
    "later date": (Cron("0 9 5 * *"), Cron("0 9 20 * *"), NOON, "gives the month 2030-03"),
    "short day": (Cron(hour=14, tz=PARIS), Cron(hour=2, tz=PARIS), "2030-03-31T10:00Z", "leaves the day 2030-03-31"),
}
EVEN = {
    "before both slots": (AT_14, AT_10, "2030-03-13T08:00Z"),
    "after both slots": (AT_10, AT_14, "2030-03-13T18:00Z"),
    "on a day without slots": (Cron("0 14 * * 1-5"), Cron("0 10 * * 1-5"), "2030-03-16T12:00Z"),
    "same times in other words": (AT_10, Cron("0 10 * * *"), NOON),
    "same instant on another date": (Cron(hour=23), Cron(hour=8, tz="Asia/Tokyo"), NOON),
    "same instant on an earlier date": (Cron(hour=8, tz="Asia/Tokyo"), Cron(hour=23), NOON),
    "one of two slots moves": (Cron("0 9,14 * * *"), Cron("0 9,10 * * *"), NOON),
    "a second slot is added": (AT_10, Cron("0 10,14 * * *"), NOON),
    "the first slot is removed": (Cron("0 10,14 * * *"), AT_14, NOON),
    "another interval": (Every(hours=6), Every(hours=5), "2030-03-13T23:30Z"),
    "one week but two months": (Cron("0 9 L * *"), Cron("0 9 1 * *"), "2030-01-31T12:00Z"),
    "weekly to daily": (Cron("0 9 * * mon"), AT_14, NOON),
    "repeated hour": (Cron("30 2 * * *", PARIS), Cron("15 2 * * *", PARIS), "2030-10-27T01:05Z"),
    "skipped hour": (Cron("30 2 * * *", PARIS), Cron("15 2 * * *", PARIS), "2030-03-31T00:59Z"),
    "later in the night": (Cron(hour=23), Cron(hour=1), NOON),
    "earlier in the night": (Cron(hour=1), Cron(hour=23), NOON),
    "six hours later in the night": (Cron(hour=22), Cron(hour=4), NOON),
    "later in a short night": (Cron(hour=23, tz=PARIS), Cron(hour=1, tz=PARIS), "2030-03-31T10:00Z"),
    "later in a weekly night": (Cron("0 23 * * sun"), Cron("0 1 * * mon"), NOON),
    "later month": (Cron("0 9 13 3 *"), Cron("0 9 13 4 *"), NOON),
    "to a one-off": (AT_10, At("2030-03-13T14:00Z"), NOON),
    "from a one-off": (At("2030-03-13T10:00Z"), AT_14, NOON),
    "a later slot of the day remains": (AT_14, Cron("0 10,16 * * *"), NOON),
    "old schedule has ended": (Cron(hour=10, end="2030-03-13T11:00Z"), Cron(hour=9), NOON),
    "new schedule has not begun": (AT_14, Cron(hour=10, start="2030-03-14T00:00Z"), NOON),
}


class Custom(Cron):
    def describe(self):
        return "Custom()"


def report():
    pass


def moment(text):
    return datetime.fromisoformat(text)


def simulate_since_last_slot(scheduler, schedule, now):
    return Simulation(scheduler, at=schedule.latest(moment(now)) - timedelta(seconds=5), instances=2)


def warnings_in(caplog):
    """Return the warnings, except that instances disagree for the moment in which they replace a job in turn."""
    warnings = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    return [text for text in warnings if "expected during a deploy" not in text]


def change(way, old, new, now):
    scheduler = Scheduler(MemoryStore())
    scheduler.handler("report")(report)
    with simulate_since_last_slot(scheduler, old, now) as simulation:
        if way in ("put", "edit"):
            scheduler.put_job("report", "report", old)
        else:  # Outside the simulation, add() would warn if the schedule has ended by the real date.
            scheduler.add(report, old)
        simulation.advance_to(moment(now))
        if way == "replace":
            scheduler.add(report, new, replace=True)
        elif way == "put":
            scheduler.put_job("report", "report", new)
        else:
            simulation.store.reschedule("report", new.describe())
        simulation.advance(seconds=20)


every_way = pytest.mark.parametrize("way", ["replace", "override", "put", "edit"])


@every_way
@pytest.mark.parametrize("case", UNEVEN)
def test_uneven_period_is_named_once(caplog, way, case):
    old, new, now, expected = UNEVEN[case]
    change(way, old, new, now)
    (warning,) = warnings_in(caplog)
    assert expected in warning


@every_way
@pytest.mark.parametrize("case", EVEN)
def test_change_that_keeps_each_period_is_not_reported(caplog, way, case):
    change(way, *EVEN[case])
    assert warnings_in(caplog) == []


@pytest.mark.parametrize("new", [Custom(hour=14), Cron(hour=9, end="2030-03-13T11:00Z")], ids=["custom", "ended"])
def test_change_in_code_is_not_reported_if_the_record_shows_no_next_slot(caplog, new):
    change("replace", AT_10, new, NOON)
    assert [text for text in warnings_in(caplog) if "has no further slots" not in text] == []
    assert "ERROR" not in [record.levelname for record in caplog.records]


@pytest.fixture
def morning_report():
    """Return a simulation at noon, whose job "report" has run at 10:00."""
    scheduler = Scheduler(MemoryStore())
    scheduler.add(report, AT_10)
    with simulate_since_last_slot(scheduler, AT_10, NOON) as simulation:
        simulation.advance_to(moment(NOON))
        yield simulation


def test_suggested_pause_skips_only_the_second_run(caplog, morning_report):
    store = morning_report.store
    store.reschedule("report", AT_14)
    (warning,) = warnings_in(caplog)
    assert "The last slot was 2030-03-13 10:00 UTC, and the next is 2030-03-13 14:00 UTC." in warning
    *_, job, option, until = shlex.split(re.search("`(.*)`", warning)[1])
    assert option == "--until"
    store.pause(job, until=until)
    morning_report.advance(hours=27)
    assert [f"{run.slot:%d %H}" for run in store.runs("report")] == ["14 14", "13 10"]


def test_undoing_a_change_in_time_is_not_reported(caplog, morning_report):
    morning_report.store.reschedule("report", AT_14)
    caplog.clear()
    morning_report.store.reschedule("report", None)
    assert warnings_in(caplog) == []


def test_paused_job_is_not_reported(caplog, morning_report):
    morning_report.store.pause("report")
    morning_report.store.reschedule("report", AT_14)
    assert warnings_in(caplog) == []


def test_dashboard_warns_before_the_change(morning_report):
    app = dashboard(morning_report.store, authorize=allow_all)
    form = hidden_fields(fetch(app, "/job?name=report").body, "reschedule")
    store = morning_report.store
    with mock.patch.object(store, "preview_reschedule", wraps=store.preview_reschedule) as overridden:
        page = fetch(app, "/act", {**form, "schedule": "0 14 * * *", "preview": "1"})
    overridden.assert_called_once()
    assert "gives the day 2030-03-13 a second run" in page.text


def test_dashboard_does_not_warn_about_the_schedule_that_is_already_in_effect(morning_report):
    morning_report.store.reschedule("report", "0 14 * * *")
    app = dashboard(morning_report.store, authorize=allow_all)
    form = hidden_fields(fetch(app, "/job?name=report").body, "reschedule")
    page = fetch(app, "/act", {**form, "schedule": "0 14 * * *", "preview": "1"})
    assert page.status == 200
    assert "a second run" not in page.text


@pytest.mark.parametrize(("has_run", "expected_count"), [(True, 1), (False, 0)])
def test_users_who_edit_their_own_times_cause_at_most_one_warning(caplog, has_run, expected_count):
    scheduler = Scheduler(MemoryStore())
    scheduler.handler("digest")(report)
    with Simulation(scheduler, at=moment("2030-03-13T09:00Z" if has_run else "2030-03-13T11:00Z")) as simulation:
        scheduler.put_jobs((f"digest:{user}", "digest", AT_10) for user in range(5))
        simulation.advance_to(moment(NOON))
        scheduler.put_jobs((f"digest:{user}", "digest", AT_14) for user in range(3))
        scheduler.put_job("digest:4", "digest", AT_14)
    assert len(warnings_in(caplog)) == expected_count
