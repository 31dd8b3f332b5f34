"""Calendars have the limits that the manual states."""

import re
from datetime import UTC, datetime

import pytest

from leaselib import ConfigurationError, Cron, Every, Scheduler
from leaselib.testing import Simulation
from tests.docs import pages

BEFORE_WEEK_53 = datetime(2026, 12, 20, tzinfo=UTC)


def days_between_next_slots(schedule):
    first = schedule.next(BEFORE_WEEK_53)
    return (schedule.next(first) - first).days


@pytest.mark.parametrize("week", ["*/2", "2-52/2"])
def test_step_in_weeks_has_the_stated_gap(week):
    days = days_between_next_slots(Cron(week=week, weekday="mon"))
    assert re.search(f'`week="{re.escape(week)}"` [a-z ]+ ([0-9]+) days', pages.read("schedules.md"))[1] == str(days)


def test_step_in_months_does_not_continue_into_the_next_year():
    assert days_between_next_slots(Cron(month="10/3")) == 366  # The year includes a leap day.


def test_error_for_a_bad_week_suggests_an_interval_instead_of_a_step():
    with pytest.raises(ConfigurationError, match=r"every\(weeks=2\)") as raised:
        Cron(week="odd")
    assert "*/2" not in str(raised.value)
    assert days_between_next_slots(Every(weeks=2)) == 14


@pytest.mark.parametrize(
    ("old", "new", "warns"),
    [
        ("0 23 * * *", "0 5 * * *", False),
        ("0 23 * * *", "1 5 * * *", True),
        ("0 5 * * *", "0 23 * * *", False),
        ("1 5 * * *", "0 23 * * *", True),
        ("0 23 * * sun", "0 5 * * mon", False),
        ("0 23 * * sun", "1 5 * * mon", True),
    ],
)
def test_move_across_midnight_gets_no_warning_up_to_six_hours(caplog, old, new, warns):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, Cron(old), name="report")
    with Simulation(scheduler, at=datetime(2026, 2, 1, 12, tzinfo=UTC)) as simulation:  # A Sunday.
        simulation.advance(days=1)
        simulation.store.reschedule("report", Cron(new))
    assert ("The new schedule" in caplog.text) == warns
    assert "moves across midnight by up to six hours" in pages.read("rare-cases.md")


def test_monthly_job_that_moves_within_one_night_keeps_its_runs_despite_the_warning(caplog):
    days = []
    scheduler = Scheduler("memory://")
    scheduler.add(lambda ctx: days.append(f"{ctx.slot:%d %b}"), Cron("0 23 L * *"), name="invoices")
    with Simulation(scheduler, at=datetime(2026, 1, 31, 22, tzinfo=UTC)) as simulation:
        simulation.advance(days=1)
        simulation.store.reschedule("invoices", Cron("0 1 1 * *"))
        simulation.advance(days=29)
    assert "leaves the month 2026-02 without a run" in caplog.text
    assert days == ["31 Jan", "01 Mar"]
    assert "only if the job takes its month from `ctx.slot`" in pages.read("rare-cases.md")
