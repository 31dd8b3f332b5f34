"""Read an English explanation back, and check that it describes exactly the schedule's slots."""

import calendar
import re
from datetime import UTC, date, datetime, timedelta
from itertools import product
from typing import Any

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from leaselib import ConfigurationError, Cron
from leaselib._util.clock import to_ms
from leaselib.schedules import explain_schedule, parse_schedule
from tests.unit.schedules.cron_fields import field

FIRST_DAY = date(2027, 12, 1)
DAYS = 420
WEEKDAYS = list(calendar.day_name)
ORDINALS = ["first", "second", "third", "fourth", "fifth"]


def numbers(text: str, names: list[str] | None = None) -> set[int]:
    """Read a list such as `1, 3 and 5 to 9`."""
    if names:
        text = re.sub("[A-Z][a-z]+y|[A-Z][a-z]+", lambda name: str(names.index(name[0])), text)
    items = re.findall(r"(\d+)(?: to :?(\d+))?(?: in steps of (\d+))?", text)
    return {n for first, last, step in items for n in range(int(first), int(last or first) + 1, int(step or 1))}


def read_times(text: str) -> set[int]:
    """Return the seconds since midnight."""
    if text.startswith("at "):
        times = re.findall(r"(\d\d):(\d\d)(?::(\d\d))?", text)
        return {int(hour) * 3_600 + int(minute) * 60 + int(second or 0) for hour, minute, second in times}
    match = re.fullmatch(
        r"every (?:(\d+) )?(second|minute|hour)s?(?: at (.*?))?(?: in minute (.*?))?(, \d\d:.*)?", text
    )
    assert match, text
    step, unit, offsets, in_minutes, windows = match.groups()
    every_step = set(range(0, 60, int(step or 1)))
    seconds, minutes = {
        "second": (every_step, set(range(60))),
        "minute": (numbers(offsets or "0"), every_step),
        "hour": ({0}, numbers(offsets or "0")),
    }[unit]
    hours = numbers(re.sub(r":\d\d", "", windows)) if windows else range(24)
    minutes = numbers(in_minutes) if in_minutes else minutes
    return {hour * 3_600 + minute * 60 + second for hour, minute, second in product(hours, minutes, seconds)}


def is_described(text: str, day: date) -> bool:
    text, _, years = text.partition(", in year ")
    text, _, weeks = text.partition(", in ISO week ")
    if ", and also " in text and ", but only in " not in text:
        assert " in " not in text, "The months must apply to both alternatives."
    text, _, months = text.replace(", but only", "").partition(" in ")
    combine = any if ", and also " in text else all
    return (
        combine(matches_day(part, day) for part in re.split(", and also |, if it is ", text))
        and (not months or day.month in numbers(months, list(calendar.month_name)))
        and (not weeks or day.isocalendar().week in numbers(weeks))
        and (not years or day.year in numbers(years))
    )


def matches_day(text: str, day: date) -> bool:
    days_left = calendar.monthrange(day.year, day.month)[1] - day.day
    if text == "every day":
        return True
    if not text.endswith("of the month"):
        return day.weekday() in numbers(text, WEEKDAYS)
    weekday = WEEKDAYS[day.weekday()]
    return (
        day.day in numbers(text)
        or f"the {ORDINALS[(day.day - 1) // 7]} {weekday}" in text
        or (days_left < 7 and f"the last {weekday}" in text)
        or (days_left == 0 and "the last day" in text)
    )


SIXTY = st.just("0") | field(0, 59)
DAY = field(1, 31) | st.sampled_from(["1-31", "L", "1,L", "25-L"])
WEEKDAY = field(0, 6) | st.sampled_from(["0-6", "1-7", "fri-mon", "5#2", "L0", "1#1,3#5"])
EXPRESSIONS = st.tuples(SIXTY, SIXTY, field(0, 23), DAY, field(1, 12), WEEKDAY).map(
    lambda columns: {"expression": " ".join(columns)}
)
CALENDAR_FIELDS = st.fixed_dictionaries(
    {"hour": field(0, 23)},
    optional={
        "minute": SIXTY,
        "day": DAY,
        "weekday": st.sampled_from(["sun", "sat-tue", "mon-fri", "2nd fri", "last sun,1st mon"]),
        "week": field(1, 53),
        "month": field(1, 12),
        "year": st.sampled_from(["*/2", "2028", "2027-2040/3", "2020-2027"]),
    },
)


@pytest.mark.slow
@settings(max_examples=100, deadline=None, derandomize=True)
@given(EXPRESSIONS | CALENDAR_FIELDS, st.lists(st.integers(0, 86_399), min_size=20, max_size=20))
def test_explanation_describes_exactly_the_slots(arguments: dict[str, Any], probes: list[int]) -> None:
    try:
        schedule = Cron(**arguments)
    except ConfigurationError:
        assume(False)
    assert parse_schedule(schedule.describe()) == schedule
    text = explain_schedule(schedule).removesuffix(", UTC")
    time_text, *rest = re.split(", (?=every day|on |from )", text, maxsplit=1)
    times = sorted(read_times(time_text))
    days = [FIRST_DAY + timedelta(days=n) for n in range(DAYS)]
    midnights = [
        to_ms(datetime(day.year, day.month, day.day, tzinfo=UTC))
        for day in days
        if not rest or is_described(rest[0], day)
    ]

    at_ms = to_ms(datetime(FIRST_DAY.year, FIRST_DAY.month, FIRST_DAY.day, tzinfo=UTC))
    end_ms = at_ms + DAYS * 86_400_000
    for midnight_ms in midnights:
        assert schedule.next_ms(at_ms - 1) == midnight_ms + times[0] * 1_000, text
        at_ms = midnight_ms + 86_400_000
    assert (schedule.next_ms(at_ms - 1) or end_ms) >= end_ms, text
    for midnight_ms, probe in product(midnights[:1], [*probes, *times[:20]]):
        if later := [second for second in times if second > probe]:
            assert schedule.next_ms(midnight_ms + probe * 1_000) == midnight_ms + later[0] * 1_000, text
