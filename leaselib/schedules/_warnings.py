"""Recognize valid schedules that were probably meant differently."""

import calendar
import re
from collections.abc import Iterator

from leaselib.errors import ConfigurationError
from leaselib.schedules._at import At
from leaselib.schedules._base import Schedule
from leaselib.schedules._calendar import split_fields
from leaselib.schedules._cron import Cron
from leaselib.schedules._cron_fields import ALL_DAYS, ALL_WEEKDAYS, CronFields
from leaselib.schedules._cron_parse import parse
from leaselib.schedules._every import Every
from leaselib.schedules._explain import explain_schedule

_FRIDAY = 5
_DATE_COLUMNS = 3
_COMMON_YEAR = 2001
_TIME_FIELD_SIZES = {"second": 60, "minute": 60, "hour": 24}


def schedule_warnings(schedule: Schedule) -> list[str]:
    """Return a message for each likely mistake in a schedule. The schedule keeps its meaning."""
    if isinstance(schedule, (At, Every)):
        return list(schedule._warnings)
    if isinstance(schedule, Cron):
        return [*schedule._warnings, *_expression_warnings(schedule), *_short_month_warnings(schedule)]
    return []


def _expression_warnings(schedule: Cron) -> list[str]:
    if schedule.expression.startswith("@"):
        return []
    if schedule._has_calendar_fields:
        advice = _step_advice(split_fields(schedule.expression))
    else:
        advice = _advice(schedule.expression.split(), schedule._fields)
    return [f"Cron expression {schedule.expression!r} is due {explain_schedule(schedule)}. {text}" for text in advice]


def _short_month_warnings(schedule: Cron) -> list[str]:
    """Warn if some months have none of the days."""
    fields = schedule._fields
    if fields.last_day or fields.either_day:
        return []  # The last day or a weekday matches in every month.
    if len(fields.months) == 1:  # `0 0 29 2 *` asks for leap years, and `Cron` rejects dates that never exist.
        return []
    short = []
    for month in fields.months:
        _, length = calendar.monthrange(_COMMON_YEAR, month)
        if length < fields.days[0]:
            short.append(month)
    if not short:
        return []
    names = ", ".join(calendar.month_name[month] for month in short)
    last = "day='last'" if schedule._has_calendar_fields else "L"
    return [
        (
            f"Cron schedule {schedule.expression!r} skips the months that have no day {fields.days[0]} ({names}). Use "
            f"{last} for the last day of each month, or list the months that you mean."
        )
    ]


def _advice(columns: list[str], fields: CronFields) -> Iterator[str]:
    if _wants_both_days(fields):
        yield (
            "In cron text a date needs to match only one of the two day fields. To require both, use calendar fields, "
            "as in cron(hour=9, day='1-7', weekday='tue') for the first Tuesday."
        )
    if len(columns) == 6 and _has_seconds_last(columns):
        yield "With six fields, the first is the second and the last is the weekday. Move the seconds to the front."
        return
    units = list(_TIME_FIELD_SIZES)[6 - len(columns) :]
    if count := min(_count_forgotten_fields(columns), len(units)):
        once = " ".join(["0"] * count + columns[count:])
        yield f"The leading * matches every {units[0]}. Write {once!r} to run once, or */1 for the * to confirm it."
    yield from _step_advice(dict(zip(units, columns, strict=False)))


def _step_advice(columns: dict[str, str]) -> Iterator[str]:
    """Warn about a step such as `*/45`, whose gaps are 45 and 15 minutes. The keys are the names of the fields."""
    for unit, size in _TIME_FIELD_SIZES.items():
        column = columns.get(unit, "")
        step = re.fullmatch(r"\*/(\d+)", column)
        if step and size / 2 < int(step[1]) < size:
            yield f"The step {column} restarts at {unit} 0. For equal gaps, use every({unit}s={step[1]})."


def _count_forgotten_fields(columns: list[str]) -> int:
    """Count the leading stars that were probably meant as zeros, as in `* 6 * * *` for `0 6 * * *`.

    Before a range of times, such as `9-17`, the stars are deliberate.
    """
    for count, column in enumerate(columns):
        if column not in ("*", "?"):
            is_time_range = "-" in column and count < len(columns) - _DATE_COLUMNS
            return 0 if is_time_range else count
    return 0


def _wants_both_days(fields: CronFields) -> bool:
    """Return whether the day fields look like a filter, such as "the first Tuesday" or "the 1st, if a working day".

    A few separate dates plus a weekday, as in `1,15 * fri`, are a normal use of cron's rule.
    """
    if not fields.either_day or (fields.days, fields.weekdays) == (ALL_DAYS, ALL_WEEKDAYS):
        return False
    has_day_range = any({day + 1, day + 2} <= set(fields.days) for day in fields.days)
    has_working_week = len(fields.weekdays) >= 5
    is_friday_13th = (fields.days, fields.weekdays) == ((13,), (_FRIDAY,))
    return has_day_range or has_working_week or is_friday_13th


def _has_seconds_last(columns: list[str]) -> bool:
    """Return whether six fields were probably written for croniter, which expects the seconds last.

    For example, `0 6 * * * 0` means 06:00 daily in croniter, but minute 6 of every hour on Sundays here. In contrast,
    `0 0 6 * * 0` is an ordinary way to write 06:00 on Sundays, because it starts with second 0 and names an hour.
    """
    first, _, hour, *_, last = columns
    if first == "*" and last.isdecimal():  # As it stands, this is due every second, on one weekday.
        is_unusual = True
    else:
        ends_with_typical_seconds = last == "0" or last.startswith("*/")
        has_typical_start = first == "0" and hour != "*"
        is_unusual = ends_with_typical_seconds and not has_typical_start
    if not is_unusual:
        return False
    try:
        parse(" ".join([last, *columns[:-1]]))
    except ConfigurationError:
        return False
    return True
