"""Parse calendar fields, such as `hour=9, weekday="wed"`, into the values that each field matches.

The fields are first written as text, `hour=9 weekday=wed`. That text identifies the schedule and is stored.
A *column* is the text of one field, such as `mon-wed,fri`, and its *items* are the parts between the commas.
"""

import operator
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import islice
from typing import Any

from leaselib._util.formatting import short_repr
from leaselib._util.timeparse import WEEKDAYS
from leaselib._util.validation import explain
from leaselib.errors import ConfigurationError
from leaselib.schedules import _cron_parse as syntax
from leaselib.schedules._cron_fields import CronFields, NthWeekday

FieldValue = int | str | Iterable[int | str]

# From the finest to the coarsest. The order is part of the stored text.
FIELDS = {
    "second": syntax.SECOND,
    "minute": syntax.MINUTE,
    "hour": syntax.HOUR,
    "weekday": syntax.WEEKDAY,
    "week": syntax.Field("week", 1, 53),
    "day": syntax.DAY,
    "month": syntax.MONTH,
    "year": syntax.Field("year", 1970, 2199),
}
_WEEKDAY_NAMES = [name[:3].lower() for name in WEEKDAYS]
_WEEKDAY = "|".join(_WEEKDAY_NAMES)
_WEEKDAY_ITEM = re.compile(rf"\*|(?:{_WEEKDAY})(?:-(?:{_WEEKDAY})|#[1-5]|#last)?")  # *, fri, mon-fri, fri#2
_WEEKDAY_STEP = re.compile(rf"\b({_WEEKDAY})-({_WEEKDAY})/([1-7])\b")  # mon-fri/2
_LAST_WEEKDAY = re.compile(rf"({_WEEKDAY})#last")
_ORDINAL_WEEKDAY = re.compile(rf"\b(?:([1-5])(?:st|nd|rd|th)|(last)) ({_WEEKDAY})\b")  # 2nd fri, last fri


def format_fields(given: Mapping[str, object]) -> str:
    """Write the given fields as text, or raise ConfigurationError if a value is invalid."""
    columns = {name: _format_value(name, given[name]) for name in FIELDS if name in given}
    given_as = {name: name for name in columns}
    if "#" in columns.get("day", "") and "weekday" not in columns:  # APScheduler writes day="2nd fri".
        columns.update(weekday=columns["day"], day="*")
        given_as["weekday"] = "day"
    for name, column in columns.items():
        try:
            if name == "weekday":
                _parse_weekdays(column)
            else:
                _parse_values(name, column)
        except ValueError as error:
            raise _field_error(given_as[name], given[given_as[name]], explain(error)) from None
    return " ".join(f"{name}={columns[name]}" for name in FIELDS if name in columns)


def _format_value(name: str, value: Any) -> str:
    is_list = isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping)
    try:
        given = islice(value, syntax.MAX_LENGTH) if is_list else [value]  # An iterable may be huge.
        items = [_format_item(item) for item in given]
    except TypeError:
        raise _field_error(name, value) from None
    if isinstance(value, set | frozenset):
        items.sort()  # Set order differs by process.
    text = ",".join(items)
    syntax.check_length(name, text)
    text = syntax.abbreviate_names(" ".join(text.lower().split()))
    text = _ORDINAL_WEEKDAY.sub(lambda day: f"{day[3]}#{day[1] or day[2]}", text)
    text = re.sub(" ?([-,/]) ?", r"\1", text)  # Remove the spaces around separators.
    # Store `mon-fri/2` as a list, so that both spellings are the same schedule.
    text = _WEEKDAY_STEP.sub(_list_weekdays, text)
    if name == "weekday":  # Accept `*/1`. Unlike other steps, it does not depend on which day starts the week.
        text = ",".join("*" if item == "*/1" else item for item in text.split(","))
    if not re.fullmatch("[-a-z0-9*,/#]+", text):
        raise _field_error(name, value)
    return text


def _list_weekdays(step: re.Match[str]) -> str:
    """Write `mon-fri/2` as `mon,wed,fri`. Return the ambiguous `mon-mon/2` unchanged, so that parsing rejects it."""
    first, last = _WEEKDAY_NAMES.index(step[1]), _WEEKDAY_NAMES.index(step[2])
    days = range(first, first + (last - first) % 7 + 1, int(step[3]))
    return step[0] if first == last else ",".join(_WEEKDAY_NAMES[day % 7] for day in days)


def _format_item(item: Any) -> str:
    if isinstance(item, str):
        return item
    if isinstance(item, bool) or abs(operator.index(item)) > 10**9:
        raise TypeError  # The caller reports an invalid value. For a huge number, `str()` could raise ValueError.
    return str(operator.index(item))


def split_fields(text: str) -> dict[str, str]:
    """Reverse `format_fields`."""
    return {name: value for name, _, value in (field.partition("=") for field in text.split())}


@lru_cache(maxsize=4_096)
def parse_fields(text: str) -> CronFields:
    """Parse the result of `format_fields`. This does not check that the dates exist."""
    columns = _with_defaults(split_fields(text))

    def values(name: str) -> tuple[int, ...]:
        return _parse_values(name, columns[name])

    weekdays, nth_weekdays = _parse_weekdays(columns["weekday"])
    return CronFields(
        seconds=values("second"),
        minutes=values("minute"),
        hours=values("hour"),
        days=values("day"),
        last_day=not {"l", "last"}.isdisjoint(columns["day"].split(",")),
        months=values("month"),
        weekdays=weekdays,
        nth_weekdays=nth_weekdays,
        either_day=False,
        fixed_time=not columns["minute"].startswith("*") and not columns["hour"].startswith("*"),
        weeks=() if columns["week"] == "*" else values("week"),
        years=() if columns["year"] == "*" else values("year"),
    )


def _with_defaults(given: dict[str, str]) -> dict[str, str]:
    """Give the fields that are finer than all given ones their minimum. The others match any value.

    So `month=3` means 00:00:00 on 1 March. `weekday` and `week` get no minimum, or 1 March would also have to be a
    Sunday in week 1. But if `week` is given without a day or a time, the schedule is due on that week's Monday.
    """
    columns = dict.fromkeys(FIELDS, "*") | given
    for name, field in FIELDS.items():
        if name in given:
            break
        if name not in ("weekday", "week"):
            columns[name] = str(field.minimum)
    if "week" in given and given.keys().isdisjoint(("second", "minute", "hour", "weekday", "day")):
        columns["weekday"] = "mon"
    return columns


def _parse_values(name: str, column: str) -> tuple[int, ...]:
    """Return the values that a field other than `weekday` matches, or raise ValueError."""
    items = column.upper().split(",")
    if name == "day":
        items = [re.sub("-L(AST)?", "-31", item) for item in items if item not in ("L", "LAST")]
    return syntax.parse_items(FIELDS[name], items)


def _parse_weekdays(column: str) -> tuple[tuple[int, ...], tuple[NthWeekday, ...]]:
    """Return the plain weekdays and the nth weekdays, or raise ValueError."""
    items = column.split(",")
    if not all(_WEEKDAY_ITEM.fullmatch(item) for item in items):
        raise ValueError(column)
    # Cron text writes `fri#last` as `L5`.
    text = _LAST_WEEKDAY.sub(lambda day: f"L{_WEEKDAY_NAMES.index(day[1])}", column)
    return syntax.parse_weekdays(text.upper().split(","))


def _field_error(name: str, value: object, cause: str = "") -> ConfigurationError:
    advice = _weekday_advice(value) if name == "weekday" else _number_advice(name)
    return ConfigurationError(f"{name}={short_repr(value)} is invalid or ambiguous.{cause} {advice}")


def _weekday_advice(value: object) -> str:
    advice = "Use names, such as 'mon', 'mon-fri' or 'sat,sun', or else only days such as '2nd fri' or 'last fri'."
    text = value if isinstance(value, str) else ""
    if "/" in text:
        advice += " A step needs a range of names, as in 'mon-fri/2', because the first day of the week varies."
    has_weekday_number = re.search(r"(?<![/#\d])\d+\b", text)  # As in 1-5, but not in fri#2, */2 or 2nd.
    if not text or has_weekday_number:
        advice += " Numbers are not accepted, because 0 is Monday in APScheduler and Sunday in cron."
    return advice


def _number_advice(name: str) -> str:
    first, last = FIELDS[name].minimum, FIELDS[name].maximum
    if name == "week":  # A step would give an uneven gap after week 53.
        return f"Use values from {first} to {last}, such as 1 or a range '1-5'. For a fortnight, use every(weeks=2)."
    advice = f"Use values from {first} to {last}, such as {first}, a range '{first}-{first + 4}' or a step '*/2'."
    if name == "day":
        advice += " You can also use 'last'. A day such as '2nd fri' cannot be combined with dates or with weekday."
    return advice
