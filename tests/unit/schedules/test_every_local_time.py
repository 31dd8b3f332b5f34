"""Intervals of whole days that keep their local time."""

import pickle
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from leaselib import ConfigurationError, Cron, Every, Scheduler
from leaselib._util.clock import to_ms
from leaselib.schedules import explain_schedule, parse_schedule

PARIS = ZoneInfo("Europe/Paris")
PAYROLL = Every(weeks=2, start="2040-01-02 09:00", end="2040-12-31 23:59", tz=PARIS, local_time=True)
DAY_MS = 86_400_000
# A zone and a local time that it skips or repeats.
CLOCK_CHANGES = [
    ("Europe/Paris", datetime(2040, 3, 25, 2, 30)),
    ("Europe/Paris", datetime(2040, 10, 28, 2, 30)),
    ("America/Santiago", datetime(2023, 9, 3, 0, 0)),
    ("Australia/Lord_Howe", datetime(2030, 10, 6, 2, 15)),
    ("Pacific/Auckland", datetime(2030, 4, 7, 2, 0)),
]


def test_runs_keep_their_weekday_and_time_all_year() -> None:
    slots = [PAYROLL.next(datetime(2000, 1, 1, tzinfo=UTC))]
    while PAYROLL.next_ms(to_ms(slots[-1])) is not None:
        slots.append(PAYROLL.next(slots[-1]))
    assert slots == [(datetime(2040, 1, 2, 9, tzinfo=PARIS) + timedelta(weeks=2 * n)) for n in range(27)]
    assert PAYROLL.count_ms(0, 10**15, 100) == 27
    assert PAYROLL.latest(slots[0] - timedelta(milliseconds=1)) is None
    assert PAYROLL.tz is PARIS


@pytest.mark.slow
@seed(1)
@settings(max_examples=150)
@given(st.sampled_from(CLOCK_CHANGES), st.integers(0, 2), st.integers(-3 * 96, 3 * 96), st.integers(-1, 1))
def test_daily_interval_agrees_with_cron(change: Any, days_before: int, quarters: int, nudge_ms: int) -> None:
    zone, local = change
    every = Every(days=1, start=local - timedelta(days=days_before), tz=zone, local_time=True)
    cron = Cron(hour=local.hour, minute=local.minute, tz=zone, start=every.start)
    at_ms = to_ms(local.replace(tzinfo=UTC)) + quarters * 900_000 + nudge_ms
    slot_ms = every.next_ms(at_ms)
    assert slot_ms is not None
    assert slot_ms == cron.next_ms(at_ms)
    assert every.local(slot_ms) == cron.local(slot_ms)
    assert every.latest_ms(at_ms) == cron.latest_ms(at_ms)
    assert every.count_ms(at_ms, at_ms + 2 * DAY_MS, 9) == cron.count_ms(at_ms, at_ms + 2 * DAY_MS, 9)
    assert parse_schedule(every.describe()) == every


def test_decorator_uses_the_schedulers_zone() -> None:
    scheduler = Scheduler("memory://", tz="Europe/Paris")
    scheduler.every(weeks=2, start="2040-01-02 09:00", end="2040-12-31 23:59", local_time=True)(print)
    assert scheduler.jobs["print"].schedule == PAYROLL


def test_description_differs_from_that_of_elapsed_time() -> None:
    assert PAYROLL.describe() == "every 14 d from 2040-01-02T09:00:00 Europe/Paris until 2040-12-31T22:59:00Z"
    assert explain_schedule(PAYROLL).startswith("every 14 days at the same local time, from 2040-01-02 09:00:00 Europe")
    assert parse_schedule(PAYROLL.describe()) == pickle.loads(pickle.dumps(PAYROLL)) == PAYROLL
    assert Every(weeks=2, start=PAYROLL.start, end=PAYROLL.end, tz=PARIS, local_time=True) == PAYROLL
    assert Every(weeks=2, start=PAYROLL.start, end=PAYROLL.end, tz=PARIS) != PAYROLL


@pytest.mark.parametrize("days", [1, 999_999_999])
def test_slots_end_before_the_year_9999(days: int) -> None:
    every = Every(days=days, start="2040-01-02 23:00:00.250", tz="Pacific/Kiritimati", local_time=True)
    last_ms = every.latest_ms(10**18)
    assert last_ms is not None
    assert every.next_ms(last_ms) is None
    assert parse_schedule(every.describe()) == every


@pytest.mark.parametrize(
    "arguments",
    [
        {"days": 1, "tz": PARIS},
        {"days": 1, "start": "2040-01-02 09:00Z"},
        {"hours": 36, "start": "2040-01-02", "tz": PARIS},
    ],
)
def test_start_zone_and_whole_days_are_required(arguments: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError, match="local_time=True requires start, tz and an interval of whole days"):
        Every(**arguments, local_time=True)


def test_slots_in_utc_need_no_local_time() -> None:
    schedule = Every(days=1, start="2040-01-02 09:00", tz="UTC", local_time=True)
    assert schedule.local(to_ms(schedule.start)) is None
