"""Calendar fields, and the bounds of recurring schedules."""

from datetime import UTC, date, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leaselib import ConfigurationError, Cron, Every, Schedule
from leaselib._util.clock import from_ms, to_ms
from leaselib.schedules import parse_schedule
from leaselib.schedules._base import END_MS, MIN_MS
from leaselib.schedules._typed import parse_typed_schedule

NEW_YEAR = datetime(2026, 1, 1, tzinfo=UTC)
NAMES = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")


@pytest.mark.parametrize(
    ("fields", "first", "second"),
    [
        ({"hour": 9, "day": "2-8", "weekday": "wed"}, "2026-01-07 09:00:00", "2026-02-04 09:00:00"),
        ({"second": "*/20"}, "2026-01-01 00:00:20", "2026-01-01 00:00:40"),
        ({"minute": 5}, "2026-01-01 00:05:00", "2026-01-01 01:05:00"),
        ({"day": 1, "minute": 5}, "2026-01-01 00:05:00", "2026-01-01 01:05:00"),
        ({"hour": range(6, 20, 12)}, "2026-01-01 06:00:00", "2026-01-01 18:00:00"),
        ({"weekday": ["Saturday", "SUN"]}, "2026-01-03 00:00:00", "2026-01-04 00:00:00"),
        ({"weekday": "mon - sun"}, "2026-01-02 00:00:00", "2026-01-03 00:00:00"),
        ({"day": "last"}, "2026-01-31 00:00:00", "2026-02-28 00:00:00"),
        ({"day": "2nd fri"}, "2026-01-09 00:00:00", "2026-02-13 00:00:00"),
        ({"weekday": "last Friday"}, "2026-01-30 00:00:00", "2026-02-27 00:00:00"),
        ({"month": "june"}, "2026-06-01 00:00:00", "2027-06-01 00:00:00"),
        ({"week": "*/2"}, "2026-01-12 00:00:00", "2026-01-26 00:00:00"),
        ({"week": 53, "weekday": "fri"}, "2027-01-01 00:00:00", "2032-12-31 00:00:00"),
        ({"year": "2030,2199"}, "2030-01-01 00:00:00", "2199-01-01 00:00:00"),
        ({"hour": 2, "month": 3, "day": 29, "tz": "Europe/Paris"}, "2026-03-29 01:00:00", "2027-03-29 00:00:00"),
    ],
    ids=str,
)
def test_fields_select_these_slots(fields: dict[str, Any], first: str, second: str) -> None:
    schedule = Cron(**fields)
    slot = schedule.next(NEW_YEAR)
    assert [f"{at:%Y-%m-%d %H:%M:%S}" for at in (slot, schedule.next(slot))] == [first, second]
    assert parse_schedule(schedule.describe()) == schedule


@pytest.mark.slow
@settings(max_examples=40, deadline=None, derandomize=True)
@given(
    st.fixed_dictionaries(
        {},
        optional={
            "weekday": st.sets(st.sampled_from(NAMES), min_size=1),
            "week": st.sets(st.integers(1, 53) | st.sampled_from([1, 52, 53]), min_size=1),
            "day": st.sets(st.integers(1, 31), min_size=1),
            "month": st.sets(st.integers(1, 12), min_size=1),
            "year": st.sets(st.integers(2024, 2030), min_size=1),
        },
    )
)
def test_slots_are_the_dates_on_which_all_fields_match(fields: dict[str, Any]) -> None:
    def matches(day: datetime) -> bool:
        values = {"weekday": NAMES[day.weekday()], "week": day.isocalendar().week}
        return all((values.get(name) or getattr(day, name)) in allowed for name, allowed in fields.items())

    expected = [to_ms(day) for n in range(1_100) if matches(day := NEW_YEAR + timedelta(days=n))]
    try:
        schedule = Cron(hour=0, **fields)
    except ConfigurationError:
        assert expected == []
        return
    assert schedule.count_ms(to_ms(NEW_YEAR), to_ms(NEW_YEAR + timedelta(days=1_099)), 2_000) == len(expected)
    assert [schedule.next_ms(slot_ms) for slot_ms in expected[:-1]] == expected[1:]
    assert [schedule.latest_ms(slot_ms - 1) for slot_ms in expected[1:]] == expected[:-1]


def test_single_year_is_found_from_any_time() -> None:
    schedule = Cron(year=2026, tz="Europe/London")
    assert schedule.next_ms(MIN_MS) == schedule.latest_ms(END_MS - 1) == to_ms(NEW_YEAR)
    assert schedule.next_ms(to_ms(NEW_YEAR)) is schedule.latest_ms(to_ms(NEW_YEAR) - 1) is None


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({}, "calendar fields"),
        ({"expression": "@daily", "hour": 9}, "not both"),
        *[({"weekday": day}, "Use names") for day in (0, "1-5", "mon-5", "*/2", "L5", "mon,2nd fri", "mon-mon")],
        *[({"hour": hour}, "from 0 to 23") for hour in (24, -1, 1.5, True, "", [], "9 17", "9 day=1", b"9", [None])],
        ({"week": 54}, "from 1 to 53"),
        ({"year": 26}, "from 1970 to 2199"),
        ({"day": "2nd fri", "weekday": "mon"}, "from 1 to 31"),
        ({"month": 2, "day": 30}, "never matches"),
        ({"month": 6, "week": 1}, "never matches"),
        ({"year": 2026, "month": 2, "day": 29}, "never matches"),
        ({"minute": range(10**9)}, "too long"),
        ({"expression": "0," * 500_000 + "0 * * * *"}, "too long"),
        ({"day_of_week": "mon"}, "Use weekday"),
        ({"hours": 9}, r"use cron\(hour=5\)"),
        ({"hour": 9, "start": date(2026, 1, 1)}, "has no time zone"),
        ({"hour": 9, "start": NEW_YEAR, "end": NEW_YEAR - timedelta(1)}, "is before start"),
        ({"hour": 9, "start": NEW_YEAR, "end": NEW_YEAR + timedelta(hours=8)}, "no slot between"),
    ],
)
def test_invalid_arguments_are_refused(arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        Cron(**arguments)


@pytest.mark.slow
@settings(max_examples=100, deadline=None, derandomize=True)
@given(st.sampled_from(["hour", "weekday", "day", "week"]), st.from_regex(r"(mon|last|2nd|[-,/#* =l0-3]){1,6}"))
def test_any_field_text_is_refused_or_round_trips(name: str, text: str) -> None:
    try:
        schedule = Cron(**{name: text})
    except ConfigurationError:
        return
    assert parse_schedule(schedule.describe()) == schedule


@pytest.mark.parametrize(
    ("schedule", "text"),
    [
        (Cron(day="2-8", weekday="Wednesday", hour=9), "cron hour=9 weekday=wed day=2-8 UTC"),
        (Cron(weekday={"tue", "fri"}, tz="Asia/Tokyo"), "cron weekday=fri,tue Asia/Tokyo"),
        (Cron(day="last fri"), "cron weekday=fri#last day=* UTC"),
        (Cron("@daily", "Asia/Tokyo", end="2027-01-01"), "cron '@daily' Asia/Tokyo until 2026-12-31T15:00:00Z"),
        (Every(60, start=NEW_YEAR), "every 1 min from 2026-01-01T00:00:00Z"),
        (Every(timedelta(days=999_999_999, milliseconds=1)), "every 86399999913600001 ms"),
    ],
    ids=str,
)
def test_stored_text_is_stable(schedule: Schedule, text: str) -> None:
    assert schedule.describe() == text
    assert parse_schedule(text) == schedule


@pytest.mark.slow
@settings(max_examples=150, deadline=None, derandomize=True)
@given(st.sampled_from([None, 1, 700, 7_000]), st.integers(0, 20_000), st.integers(5_000, 20_000), st.data())
def test_bounds_are_inclusive_and_start_sets_the_phase(
    interval_ms: int | None, start_ms: int, length_ms: int, data: st.DataObject
) -> None:
    end_ms = start_ms + length_ms
    bounds: dict[str, Any] = {"start": from_ms(start_ms), "end": from_ms(end_ms)}
    if interval_ms is None:
        schedule: Schedule = Cron(second="*/5", **bounds)
        slots = [at_ms for at_ms in range(0, end_ms + 1, 5_000) if at_ms >= start_ms]
    else:
        schedule = Every(interval_ms / 1_000, **bounds)
        slots = list(range(start_ms, end_ms + 1, interval_ms))
    times = st.integers(-9_000, 50_000) | st.sampled_from([start_ms - 1, start_ms, end_ms, slots[0], slots[-1]])
    at_ms, last_ms = data.draw(times), data.draw(times)

    assert schedule.next_ms(at_ms) == min((slot for slot in slots if slot > at_ms), default=None)
    assert schedule.latest_ms(at_ms) == max((slot for slot in slots if slot <= at_ms), default=None)
    assert schedule.count_ms(at_ms, last_ms, 10**6) == sum(at_ms <= slot <= last_ms for slot in slots)
    assert parse_schedule(schedule.describe()) == parse_typed_schedule(schedule.describe()) == schedule


@pytest.mark.parametrize(
    ("weekday", "stored"),
    [("mon-fri/2", "mon,wed,fri"), ("Monday - Sunday/3", "mon,thu,sun"), ("tues,fri-mon/2", "tue,fri,sun")],
)
def test_weekday_step_is_stored_as_a_list(weekday: str, stored: str) -> None:
    assert Cron(weekday=weekday).describe() == f"cron weekday={stored} UTC"


@pytest.mark.parametrize(
    ("field", "value", "blames_numbers"),
    [
        ("weekday", "*/2", False),
        ("weekday", "Mon-Mon/2", False),
        ("weekday", "2nd fri,sat", False),
        ("weekday", "1-5/2", True),
        ("weekday", 0, True),
        ("day", "1st mon,15", False),
        ("month", "January - Smarch", False),
    ],
)
def test_error_quotes_the_given_field(field: str, value: object, blames_numbers: bool) -> None:
    with pytest.raises(ConfigurationError) as raised:
        Cron(**{field: value})
    assert str(raised.value).startswith(f"{field}={value!r} is invalid")
    assert ("Numbers are not accepted" in str(raised.value)) == blames_numbers


def test_number_that_is_too_long_to_print_is_refused() -> None:
    with pytest.raises(ConfigurationError, match="hour=a very large number is invalid"):
        Cron(hour=10**5000)


@pytest.mark.parametrize(
    ("time", "local"),
    [
        ("2040-10-28T00:30+00:00", "2040-10-28T02:30:00 Europe/Paris"),
        pytest.param("2040-10-28T01:30+00:00", None, id="second pass of a repeated hour"),
        pytest.param("2039-06-01T00:30+00:00", None, id="before the first slot"),
    ],
)
def test_local_time_that_identifies_a_slot(time: str, local: str | None) -> None:
    schedule = Cron(minute="*/30", hour=2, year=2040, tz="Europe/Paris")
    assert schedule.local(to_ms(datetime.fromisoformat(time))) == local


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("5 fortnights", "The unit 'fortnights' is unknown"),
        ("0 6 1", "fields"),
        pytest.param("1" * 201, "ron expression", id="too long for an interval"),
        ("every 5 min from 9am", "Cannot read the stored schedule"),
    ],
)
def test_typed_schedule_is_refused_as_what_it_resembles(text: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        parse_typed_schedule(text)


@pytest.mark.parametrize("weekday", ["*/1", "* / 1", ["*/1"]], ids=str)
def test_weekday_step_of_one_is_stored_as_every_day(weekday):
    assert Cron(hour=9, weekday=weekday).describe() == "cron hour=9 weekday=* UTC"
