"""Schedules as people would say them: `at 06:00 from Monday to Friday, by the clock of Europe/Paris`.

Pure. The words are made of the numbers that match, not of what was typed, so that they say what will happen.
"""

from __future__ import annotations

from collections.abc import Sequence

from leaselib.schedules._base import Schedule
from leaselib.schedules._cron import Cron
from leaselib.schedules._cron_search import EVERY_HOUR, Walls
from leaselib.schedules._every import Every

UNITS = {"d": "day", "h": "hour", "min": "minute", "s": "second", "ms": "millisecond"}
MONTHS = (
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
NTHS = ("first", "second", "third", "fourth", "fifth", "last")
MOST_TIMES = 6
"""So many times of day are listed; more are told by their pattern."""
_, EVERY_DAY, EVERY_MONTH, EVERY_WEEKDAY = EVERY_HOUR


def in_words(schedule: Schedule) -> str:
    """When it is due, as one says it; of a program's own schedule, its description."""
    if isinstance(schedule, Every):
        _, number, unit = schedule.describe().split()
        return f"every {UNITS[unit]}" if number == "1" else f"every {number} {UNITS[unit]}s"
    if not isinstance(schedule, Cron):
        return schedule.describe()
    walls = schedule._walls
    days, times = _days(walls), _times(walls)
    if days == "every day" and times.startswith("every") and times[-1].isalpha():
        return times  # it is so wherever one is
    return f"{times}, {days}, {'UTC' if str(schedule.tz) == 'UTC' else f'{schedule.tz} time'}"


def _times(walls: Walls) -> str:
    seconds, minutes, hours = (_numbers(mask) for mask in (walls.seconds, walls.minutes, walls.hours))
    if seconds == [0] and len(minutes) * len(hours) <= MOST_TIMES:
        return "at " + _listed([f"{hour:02}:{minute:02}" for hour in hours for minute in minutes])
    often = _often(minutes, "minute", "hour") if seconds == [0] else _often(seconds, "second", "minute")
    if seconds != [0] and len(minutes) < 60:
        often += f" in minute {_ranges(minutes, '{}', '{} to {}')}"
    if len(hours) == 24:
        return often
    return f"{often}, {_ranges(hours, '{0:02}:00 to {0:02}:59', '{:02}:00 to {:02}:59')}"


def _often(numbers: list[int], unit: str, whole: str) -> str:
    """How often within the next larger unit."""
    step = 60 // len(numbers)
    if numbers == list(range(0, 60, step)):
        return f"every {whole}" if step == 60 else f"every {unit}" if step == 1 else f"every {step} {unit}s"
    return f"every {whole} at {_ranges(numbers, ':{:02}', ':{:02} to :{:02}')}"


def _days(walls: Walls) -> str:
    by_month, by_week = walls.days != EVERY_DAY, walls.weekdays != EVERY_WEEKDAY
    parts = []
    if by_month:
        dates = [f"day {_ranges(found, '{}', '{} to {}')}"] if (found := _numbers(walls.days & ~1)) else []
        parts.append("on " + _listed([*dates, *(["the last day"] if walls.days & 1 else [])]) + " of the month")
    if by_week:
        parts.append(_weekdays(walls.weekdays))
    days = (", if it is " if walls.both else ", and also ").join(reversed(parts)) or "every day"
    return days if walls.months == EVERY_MONTH else f"{days} in {_ranges(_numbers(walls.months), '{}', '{} to {}', 1)}"


def _weekdays(mask: int) -> str:
    weeks = [mask >> 7 * week & 127 for week in range(6)]
    if len(set(weeks[:5])) == 1 and weeks[0]:
        days = [day % 7 for day in _numbers(weeks[0])]
        days = [*days[1:], 7] if days[0] == 0 and len(days) > 1 else days  # the weekend begins on Saturday
        names = (*WEEKDAYS, "Sunday")
        if len(days) > 2 and days == list(range(days[0], days[-1] + 1)):
            return f"from {names[days[0]]} to {names[days[-1]]}"
        return "on " + _listed([f"{names[day]}s" for day in days])
    found = [f"the {NTHS[week]} {WEEKDAYS[day]}" for week, days_ in enumerate(weeks) for day in _numbers(days_)]
    return f"on {_listed(found)} of the month"


def _numbers(mask: int) -> list[int]:
    return [number for number in range(mask.bit_length()) if mask >> number & 1]


def _ranges(numbers: list[int], one: str, several: str, months: int = 0) -> str:
    """The numbers, neighbours together."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and runs[-1][-1] == number - 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    runs = [part for run in runs for part in ([run] if len(run) > 2 or "to" in one else [[number] for number in run])]

    def name(number: int) -> object:
        return MONTHS[number - 1] if months else number

    return _listed([one.format(name(r[0])) if len(r) == 1 else several.format(name(r[0]), name(r[-1])) for r in runs])


def _listed(words: Sequence[str]) -> str:
    return " and ".join(part for part in (", ".join(words[:-1]), words[-1]) if part)
