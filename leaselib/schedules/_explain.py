"""Explain a schedule in plain English: `at 06:00, from Monday to Friday, Europe/Paris time`.

The text is built from the parsed values rather than from the expression, so it says what will actually happen.
"""

from collections.abc import Callable, Sequence
from itertools import product

from leaselib._util.timeparse import MONTHS, WEEKDAYS
from leaselib.schedules._at import At
from leaselib.schedules._base import Schedule
from leaselib.schedules._bounds import Bounds
from leaselib.schedules._cron import Cron
from leaselib.schedules._cron_fields import ALL_DAYS, ALL_HOURS, ALL_MONTHS, ALL_WEEKDAYS, CronFields
from leaselib.schedules._every import Every
from leaselib.schedules._instants import explain_instant

_UNITS = {"d": "day", "h": "hour", "min": "minute", "s": "second", "ms": "millisecond"}
_OCCURRENCES = ("first", "second", "third", "fourth", "fifth", "last")
_MAX_LISTED_TIMES = 6


def explain_schedule(schedule: Schedule) -> str:
    """Return a plain English explanation of a schedule. For a custom schedule, return its `describe()` text."""
    if isinstance(schedule, At):
        return f"once, at {explain_instant(schedule.slot_ms)}"
    if isinstance(schedule, Every):
        return _explain_every(schedule)
    if isinstance(schedule, Cron):
        return _explain_cron(schedule) + schedule._bounds.explain()
    return schedule.describe()


def _explain_every(schedule: Every) -> str:
    count, unit = schedule._count_and_unit()
    interval = _every(count, _UNITS[unit])
    if schedule._local_days is None:
        return interval + schedule._bounds.explain()
    until = Bounds(end_ms=schedule._bounds.end_ms).explain()
    return f"{interval} at the same local time, from {schedule._local_days.format(0, ' ')}{until}"


def _explain_cron(schedule: Cron) -> str:
    fields = schedule._fields
    times = _explain_times(fields)
    if fields.matches_every_hour and _is_plain_interval(fields):
        return times
    zone = "UTC" if str(schedule.tz) == "UTC" else f"{schedule.tz} time"
    return f"{times}, {_explain_dates(fields)}, {zone}"


def _is_plain_interval(fields: CronFields) -> bool:
    if fields.seconds == (0,):
        return _even_step(fields.minutes) is not None
    return _even_step(fields.minutes) == 1 and _even_step(fields.seconds) is not None


def _even_step(values: tuple[int, ...]) -> int | None:
    """Return n if these minutes or seconds are 0, n, 2n and so on, with an equal gap back to 0."""
    step = 60 // len(values)
    return step if values == tuple(range(0, 60, step)) else None


def _explain_times(fields: CronFields) -> str:
    if fields.seconds != (0,) and len(fields.seconds) * len(fields.minutes) * len(fields.hours) <= _MAX_LISTED_TIMES:
        times = product(fields.hours, fields.minutes, fields.seconds)
        return "at " + _join([f"{hour:02}:{minute:02}:{second:02}" for hour, minute, second in times])
    if fields.seconds != (0,):
        text = _explain_frequency(fields.seconds, unit="second", period="minute")
        if len(fields.minutes) < 60:
            text += f" in minute {_list_ranges(fields.minutes)}"
    elif len(fields.minutes) * len(fields.hours) <= _MAX_LISTED_TIMES:
        return "at " + _join([f"{hour:02}:{minute:02}" for hour in fields.hours for minute in fields.minutes])
    else:
        text = _explain_frequency(fields.minutes, unit="minute", period="hour")
    if fields.hours == ALL_HOURS:
        return text
    windows = [f"{hours[0]:02}:00 to {hours[-1]:02}:59" for hours in _consecutive_groups(fields.hours)]
    return f"{text}, {_join(windows)}"


def _explain_frequency(values: tuple[int, ...], *, unit: str, period: str) -> str:
    step = _even_step(values)
    if step is None:
        return f"every {period} at {_list_ranges(values, ':{:02}'.format)}"
    return f"every {period}" if step == 60 else _every(step, unit)


def _explain_dates(fields: CronFields) -> str:
    conditions = []
    if fields.weekdays != ALL_WEEKDAYS:
        conditions.append(_explain_weekdays(fields))
    if fields.days != ALL_DAYS:
        conditions.append(_explain_days_of_month(fields))
    # If either day field is enough and only one is restricted, the unrestricted one matches every day.
    if not conditions or (fields.either_day and len(conditions) == 1):
        text = "every day"
    else:
        conjunction = ", and also " if fields.either_day else ", if it is "
        text = conjunction.join(conditions)
    if fields.months != ALL_MONTHS:
        # Without "but only", the months would seem to restrict only the second alternative.
        text += ", but only in " if fields.either_day and len(conditions) == 2 else " in "
        text += _list_ranges(fields.months, lambda month: MONTHS[month - 1])
    if fields.weeks:
        text += f", in {_list_or_step('ISO week', fields.weeks)}"
    if fields.years:
        text += f", in {_list_or_step('year', fields.years)}"
    return text


def _list_or_step(unit: str, values: tuple[int, ...]) -> str:
    if len(values) > _MAX_LISTED_TIMES:
        first, second, *_, last = values
        if second - first > 1 and values == tuple(range(first, last + 1, second - first)):
            return f"{unit} {first} to {last} in steps of {second - first}"
    return f"{unit} {_list_ranges(values)}"


def _explain_days_of_month(fields: CronFields) -> str:
    days = [f"day {_list_ranges(fields.days)}"] if fields.days else []
    if fields.last_day:
        days.append("the last day")
    return f"on {_join(days)} of the month"


def _explain_weekdays(fields: CronFields) -> str:
    if fields.nth_weekdays:
        names = [f"the {_OCCURRENCES[day.occurrence - 1]} {WEEKDAYS[day.weekday]}" for day in fields.nth_weekdays]
        return f"on {_join(names)} of the month"
    days = sorted(day or 7 for day in fields.weekdays)  # List Sunday last.
    if len(days) > 2 and len(_consecutive_groups(days)) == 1:
        return f"from {WEEKDAYS[days[0]]} to {WEEKDAYS[days[-1] % 7]}"
    return "on " + _join([f"{WEEKDAYS[day % 7]}s" for day in days])


def _every(count: int, unit: str) -> str:
    return f"every {unit}" if count == 1 else f"every {count} {unit}s"


def _list_ranges(values: Sequence[int], label: Callable[[int], str] = str) -> str:
    """List values, shortening three or more consecutive ones: `1, 2 and 5 to 9`."""
    parts = []
    for group in _consecutive_groups(values):
        if len(group) > 2:
            parts.append(f"{label(group[0])} to {label(group[-1])}")
        else:
            parts.extend(map(label, group))
    return _join(parts)


def _consecutive_groups(values: Sequence[int]) -> list[list[int]]:
    groups: list[list[int]] = []
    for value in values:
        if groups and groups[-1][-1] == value - 1:
            groups[-1].append(value)
        else:
            groups.append([value])
    return groups


def _join(parts: Sequence[str]) -> str:
    *leading, last = parts
    return f"{', '.join(leading)} and {last}" if leading else last
