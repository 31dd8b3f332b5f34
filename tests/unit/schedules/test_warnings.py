"""Warnings about times that are valid, but probably meant differently."""

from datetime import date, datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from leaselib import At, ConfigurationError, Cron, Every, MemoryStore, Schedule, Scheduler
from leaselib.schedules import explain_schedule, parse_schedule, schedule_warnings
from leaselib.testing import Simulation
from tests.support.stores.store_registry import ManualClock

PARIS = ZoneInfo("Europe/Paris")
SKIPPED = datetime(2040, 3, 25, 2, 30, tzinfo=PARIS)
DOES_NOT_EXIST = "2040-03-25 02:30:00 does not exist in Europe/Paris"


@pytest.mark.parametrize(
    ("schedule", "warning"),
    [
        (At("2040-03-25 02:30", PARIS), DOES_NOT_EXIST),
        (Cron(day=31, hour=9), "no day 31 (February, April, June, September, November). Use day='last'"),
        (Cron("0 9 30,31 * *"), "no day 30 (February). Use L "),
        (Cron("0 9 29 2,8 *"), "no day 29 (February)"),
        (At(SKIPPED), DOES_NOT_EXIST),
        (Every(hours=1, start=SKIPPED), DOES_NOT_EXIST),
        (Cron(hour=9, end=SKIPPED), DOES_NOT_EXIST),
    ],
)
def test_each_entry_point_warns_and_keeps_the_slots(
    schedule: Schedule, warning: str, caplog: pytest.LogCaptureFixture
) -> None:
    scheduler = Scheduler(MemoryStore(clock=ManualClock()), tz="Asia/Tokyo")  # Its date is before these schedules end.
    scheduler.add(print, schedule, name="in code")
    scheduler.store.put_job("stored", "handler", schedule)
    scheduler.reschedule("in code", schedule)
    assert sum(warning in message for message in caplog.messages) == 3
    assert parse_schedule(schedule.describe()) == schedule


@pytest.mark.parametrize(
    "schedule",
    [
        Every(weeks=2, start="2040-01-02 09:00", tz=PARIS, local_time=False),
        Every(weeks=2, start="2040-01-02 09:00", tz=PARIS, local_time=True),
        Every(weeks=2, start="2040-01-02 09:00", end="2040-03-01 09:00", tz=PARIS),
        Every(weeks=2, start="2040-01-02 09:00", tz="Asia/Tokyo"),
        Every(weeks=2, start="2040-01-02 09:00Z", tz=PARIS),
        Every(hours=5, start="2040-01-02 09:00", tz=PARIS),
        Cron(hour=9, end="2040-12-31 00:00", tz=PARIS),
        Cron(hour=9, end="2040-12-31 23:59:59", tz=PARIS),
        Cron(hour=0, end="2040-12-31", tz=PARIS),
        Cron(hour=9, weekday="tue", end="2040-12-31", tz=PARIS),
        At(date(2023, 9, 3), "America/Santiago"),  # That day begins at 01:00.
        Cron(day="last"),
        Cron(day=28),
        Cron(day=31, month="jan,mar"),
        Cron("0 9 15,31 * *"),
        Cron("0 0 29 2 *"),
        At(SKIPPED + timedelta(hours=1)),
    ],
)
def test_clear_intent_causes_no_warning(schedule: Schedule) -> None:
    assert schedule_warnings(schedule) == []


@pytest.mark.parametrize("option", ["at", "time", "weekday", "month", "months", "year", "years"])
def test_calendar_option_of_an_interval_points_to_cron(option):
    for create in (Every, Scheduler("memory://").every):
        with pytest.raises(ConfigurationError, match=r"se cron\("):
            create(**{option: 1})


def test_seconds_in_the_last_field_are_recognized_by_a_leading_star() -> None:
    (warning,) = schedule_warnings(Cron("* * * * * 5"))
    assert "Move the seconds to the front" in warning


def test_two_day_fields_that_both_match_every_day_are_no_mistake() -> None:
    assert schedule_warnings(Cron("0 9 1-31 * 0-6")) == []


def test_custom_schedule_explains_itself_and_has_no_warnings() -> None:
    class Never(Schedule):
        def next_ms(self, after_ms: int) -> None:
            return None

        def latest_ms(self, at_ms: int) -> None:
            return None

        def count_ms(self, first_ms: int, last_ms: int, limit: int) -> int:
            return 0

        def describe(self) -> str:
            return "never"

    assert (explain_schedule(Never()), schedule_warnings(Never())) == ("never", [])


def test_end_date_after_the_last_slot_leaves_nothing_out() -> None:
    assert schedule_warnings(Cron(hour=9, year=2040, end="2041-01-01", tz=PARIS)) == []


@pytest.mark.parametrize("minutes_after_run", [-61, 61])
@pytest.mark.parametrize(("start", "month"), [("2039-07-01 09:00", 12), ("2040-01-01 09:00", 7)])
def test_change_to_local_time_over_an_hour_from_a_run_keeps_one_run_a_day(start, month, minutes_after_run):
    days = []
    scheduler = Scheduler("memory://")
    scheduler.handler("report")(lambda ctx: days.append(ctx.slot.day))
    in_utc = Every(days=1, start=start, tz=PARIS)
    first_day = datetime(2040, month, 1, tzinfo=PARIS)
    with Simulation(scheduler, at=first_day) as simulation:
        scheduler.put_job("report", "report", in_utc)
        simulation.advance_to(in_utc.next(first_day) + timedelta(days=1, minutes=minutes_after_run))
        scheduler.put_job("report", "report", Every(days=1, start=start, tz=PARIS, local_time=True))
        simulation.advance_to(first_day + timedelta(days=3))
    assert days == [1, 2, 3]
