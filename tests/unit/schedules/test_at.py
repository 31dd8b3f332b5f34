"""The schedule with a single slot."""

from datetime import UTC, date, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from leaselib import At, ConfigurationError
from leaselib.schedules import explain_schedule, parse_schedule

WHEN = datetime(2030, 1, 31, 9, tzinfo=UTC)


def test_at_has_exactly_one_slot() -> None:
    schedule = At(WHEN)
    before = WHEN - timedelta(milliseconds=1)
    assert schedule.next(before) == schedule.latest(WHEN) == schedule.when == WHEN
    assert schedule.latest(before) is None
    assert schedule.next_ms(schedule.slot_ms) is None
    assert [schedule.count_ms(0, schedule.slot_ms + offset, 5) for offset in (-1, 0, 1)] == [0, 1, 1]


@pytest.mark.parametrize(
    "schedule",
    [
        At(WHEN.astimezone(ZoneInfo("Asia/Tokyo"))),
        At(WHEN, tz="Asia/Tokyo"),
        At(WHEN.replace(microsecond=999)),
        At("2030-01-31T10:00+01:00"),
        At("2030-01-31 09:00:00 UTC"),
        At("2030-01-31 10:00", tz="Europe/Paris"),
        At(date(2030, 1, 31), tz="America/Anchorage"),
    ],
)
def test_equal_times_have_one_description(schedule: At) -> None:
    assert schedule.describe() == "at 2030-01-31T09:00:00Z"
    assert explain_schedule(schedule) == "once, at 2030-01-31 09:00:00 UTC"


@given(st.integers(-(6 * 10**13), 25 * 10**13))
def test_description_round_trips(slot_ms: int) -> None:
    schedule = At(datetime(1970, 1, 1, tzinfo=UTC) + timedelta(milliseconds=slot_ms))
    assert schedule.slot_ms == slot_ms
    assert parse_schedule(schedule.describe()) == schedule


@pytest.mark.parametrize("when", [WHEN.replace(tzinfo=None), WHEN.date(), "2030-01-31 09:00"])
def test_time_without_a_zone_is_refused(when: Any) -> None:
    with pytest.raises(ConfigurationError, match="has no time zone"):
        At(when)


@pytest.mark.parametrize(
    "when", [None, 5, timedelta(1), "soon", "2030-02-30T09:00Z", "2030-01-31+02:00", WHEN.replace(year=9999)]
)
def test_invalid_time_is_refused(when: Any) -> None:
    with pytest.raises(ConfigurationError, match="must be a datetime"):
        At(when, tz="UTC")


def test_count_stops_at_a_limit_of_zero() -> None:
    schedule = At(WHEN)
    assert schedule.count_ms(0, schedule.slot_ms, 0) == 0


@pytest.mark.parametrize("time", ["0001-01-03T00:00:00Z", "1969-12-31T23:59:59.999Z", "9998-12-31T23:59:59.999Z"])
def test_stored_time_is_read_as_the_constructor_reads_it(time: str) -> None:
    stored, given = parse_schedule(f"at {time}"), At(time)
    assert (stored, stored.describe(), stored.tz) == (given, given.describe(), given.tz)


@pytest.mark.parametrize("time", ["0001-01-02T23:59:59.999Z", "2030-02-30T09:00:00Z", "9999-01-01T00:00:00Z"])
def test_stored_time_is_refused_if_the_constructor_refuses_it(time: str) -> None:
    with pytest.raises(ConfigurationError):
        At(time)
    with pytest.raises(ConfigurationError, match="Cannot read the stored schedule"):
        parse_schedule(f"at {time}")
