"""Parse times as people type them and as leaselib prints them: `18:00`, `9am`, `in 2h`, `2026-12-24 08:00:00Z`.

General-purpose date parsers guess when text is ambiguous. This one refuses it and gives the cause.

In this module, a *clock* is a time of day, and `typed` is text that has been normalized.
"""

import re
from datetime import UTC, date, datetime, time, timedelta, timezone, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from leaselib._util.formatting import short_repr
from leaselib._util.parsing import ParseError, is_number, normalize, parse_duration
from leaselib._util.validation import MAX_DURATION_MS, clean_text, explain
from leaselib.errors import ConfigurationError

MONTHS = "January February March April May June July August September October November December".split()  # noqa: SIM905
WEEKDAYS = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday")
_DAYS_FROM_TODAY = {"today": 0, "tomorrow": 1}
_MAX_OFFSET = timedelta(hours=14)
_FLAGS = re.ASCII | re.IGNORECASE

_RELATIVE = re.compile(r"(?:in |\+ ?)(.+)|(.+) from now", _FLAGS)  # in 2h, +2h, 2h from now
# 9am to 5pm, or 09:00-11:00, whose end would otherwise be read as a UTC offset.
_CLOCK_RANGE = re.compile(
    r"(?<![\dT:+-])\d\d?(?::\d\d| ?[ap]m)(?:-| - | ?\N{EN DASH} ?| to )\d\d?(?::\d\d)?(?: ?[ap]m)?$", _FLAGS
)
_WEEKDAY = re.compile(rf"({'|'.join(f'{name}|{name[:3]}' for name in WEEKDAYS)}),? ", _FLAGS)
_DATES = [
    re.compile(pattern + r"(?:$|T|,? (?:at )?)", _FLAGS)
    for pattern in (
        r"(?P<year>\d{4})[-/.](?P<month>\d\d?)[-/.](?P<day>\d\d?)",  # 2026-12-24
        r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)",  # 20261224
        r"(?P<day>\d\d?)\.(?P<month>\d\d?)\.(?P<year>\d{4})",  # 24.12.2026
        r"(?P<day>\d\d?)(?:st|nd|rd|th)?[ -](?P<month>[a-z]{3,9})[ -](?P<year>\d{4})",  # 24th Dec 2026
        r"(?P<month>[a-z]{3,9})\.? (?P<day>\d\d?)(?:st|nd|rd|th)?,? (?P<year>\d{4})",  # Dec 24, 2026
        r"(?P<first>\d\d?)[-/](?P<second>\d\d?)[-/](?P<year>\d{4})",  # 24/12/2026 or 12/24/2026
        r"(?P<word>today|tomorrow)",
    )
]
_COMPACT_CLOCK = re.compile(r"(?<=\dT)(\d\d)(\d\d)?(\d\d)?(?![\d:])", _FLAGS)  # The end of 20261224T0800
# 18:00, 18:00:30.5Z or 9 a.m. Europe/Paris
_CLOCK = re.compile(
    r"(?P<hour>\d\d?)(?::(?P<minute>\d\d)(?::(?P<second>\d\d)(?:[.,](?P<fraction>\d+))?)?)?"
    r"(?: ?(?P<am_or_pm>[ap])\.?m\.?(?![a-z]))? ?(?P<zone>[a-z+-].*)?",
    _FLAGS,
)
_OFFSET = re.compile(r"(?:UTC|GMT)?([+-])(\d\d?)(?::?([0-5]\d))?", _FLAGS)  # +01:00, -0500, UTC+2


def parse_time(text: str, now: datetime, *, upcoming: bool = True, zone: str = "") -> datetime:
    """Parse a duration from now, a time of day, or a date with an optional time. Return it in UTC.

    Times are in the default zone unless they include an offset or a zone, as in `18:00Z` or `9am Europe/Paris`.

    Args:
        text: The text to parse.
        now: The current time.
        upcoming: Whether a time of day means its next occurrence. Otherwise it means today, as in `format_time`.
        zone: The name of the default zone. If it is empty, this machine's zone is the default.

    Raises:
        ConfigurationError: The text is not a time, or is ambiguous.
    """
    try:
        typed = _prepare(text)
        if dated := _parse_date_and_clock(typed, now, zone):
            return _to_utc(*dated, zone)
        return _parse_time_of_day(typed, now, zone, upcoming=upcoming) or _parse_relative(typed, now)
    except (ValueError, OverflowError, OSError) as error:
        soon = now.date() + timedelta(days=2)  # Many commands refuse a time in the past.
        default = f"in {zone:.100}" if zone else "local to this machine"
        raise ConfigurationError(
            f"Cannot parse {text!r:.100} as a time or duration.{explain(error)} Examples: '{soon} 08:00', 18:00, "
            f"9am, 2h, 30min. Times are {default}; write 18:00Z for UTC."
        ) from None


def parse_datetime(text: str) -> datetime:
    """Parse a date with an optional time, independently of the current time and this machine's zone.

    Returns:
        A naive datetime, unless the text includes an offset or a zone.

    Raises:
        ParseError: The text has no date, or is ambiguous.
    """
    dated = _parse_date_and_clock(_prepare(text), None)
    if dated is None:
        raise ParseError
    local, zone = dated
    if not zone:
        return local
    if _parse_zone(zone) is None:
        raise ParseError(f"{zone!r} is ambiguous; use an offset such as +01:00 or a name such as Europe/Paris.")
    try:
        return _to_utc(local, zone)
    except OverflowError:
        raise ParseError from None


def is_date_only(text: str) -> bool:
    """Return whether text that `parse_datetime` accepts has no time of day."""
    typed = _prepare(text)
    date_match = _match_date(typed)
    return date_match is not None and date_match.end() == len(typed)


def to_datetime(what: str, value: object, now: datetime, *, upcoming: bool = True) -> datetime:
    """Convert an aware datetime, a timedelta from now or text for `parse_time`, or raise ConfigurationError."""
    if isinstance(value, str):
        value = parse_time(value, now, upcoming=upcoming)
    elif isinstance(value, timedelta) and abs(value) <= timedelta(milliseconds=MAX_DURATION_MS):
        value = now + value
    if not isinstance(value, datetime) or value.utcoffset() is None or value.year >= date.max.year:
        raise ConfigurationError(
            f"{what} must be an aware datetime before the year {date.max.year}, a timedelta, or text such as "
            f"'2h' or 'tomorrow 08:00Z', got {short_repr(value)}."
        )
    return value


def _parse_relative(typed: str, now: datetime) -> datetime:
    if relative := _RELATIVE.fullmatch(typed):
        typed = relative[1] or relative[2]
    if is_number(typed):
        raise ParseError("A number alone could be a time of day or a duration; add minutes or a unit.")
    duration = parse_duration(typed)
    if not timedelta() < duration <= timedelta(milliseconds=MAX_DURATION_MS):
        raise ParseError("A duration must be positive and at most 100 years.")
    later = (now + duration).astimezone(UTC)
    return later if duration.microseconds else later.replace(microsecond=0)


def _prepare(text: str) -> str:
    """Normalize the text, and write ISO 8601's compact `T0800` as `T08:00:00`."""
    typed = normalize(clean_text(text))
    if _CLOCK_RANGE.search(typed):
        raise ParseError("It looks like a range. Give one time, and write a negative offset as in 18:00 UTC-05:00.")
    return _date_first(_COMPACT_CLOCK.sub(lambda match: ":".join(match.groups("00")), typed))


def _date_first(typed: str) -> str:
    """Move a date in front of its time of day, so that `9 am tomorrow` becomes `tomorrow 9 am`."""
    typed = re.sub("^at ", "", typed, flags=_FLAGS)
    if _match_date(typed):
        return typed
    for gap in re.finditer(",? (?:on )?", typed, _FLAGS):
        clock, rest = typed[: gap.start()], typed[gap.end() :]
        if (date_match := _match_date(rest)) and _parse_clock(clock):
            day, zone = rest[: date_match.end()].rstrip(", "), rest[date_match.end() :]
            return f"{day} {clock} {zone}".rstrip()
    return typed


def _match_date(typed: str) -> re.Match[str] | None:
    """Match the date at the start of the text, after an optional weekday."""
    weekday = _WEEKDAY.match(typed)
    start = weekday.end() if weekday else 0
    return next(filter(None, (pattern.match(typed, start) for pattern in _DATES)), None)


def _parse_date_and_clock(typed: str, now: datetime | None, default_zone: str = "") -> tuple[datetime, str] | None:
    """Return a naive datetime and the text of its zone, or None if the text does not start with a date."""
    weekday = _WEEKDAY.match(typed)
    date_match = _match_date(typed)
    if date_match is None:
        if weekday:
            raise ParseError("A weekday needs a date.")
        return None

    rest = typed[date_match.end() :]
    parsed_clock = _parse_clock(rest or "00:00")
    if parsed_clock is None:
        raise ParseError(f"Expected a time of day after the date, got {rest!r}.")
    clock, zone = parsed_clock
    word = date_match.groupdict().get("word")
    if word is None:
        day = _parse_date(date_match.groupdict())
    elif now is None:
        raise ParseError(f"{word!r} changes its meaning every day; give a date.")
    elif not rest:
        raise ParseError("Add a time of day, as in 'tomorrow 9am'.")
    else:
        day = now.astimezone(_choose_zone(zone, default_zone)).date() + timedelta(days=_DAYS_FROM_TODAY[word.lower()])
    actual_weekday = WEEKDAYS[day.isoweekday() % 7]
    if weekday and not actual_weekday.startswith(weekday[1].title()):
        raise ParseError(f"{day} is a {actual_weekday}.")
    return datetime.combine(day, clock), zone


def _parse_time_of_day(typed: str, now: datetime, default_zone: str, *, upcoming: bool) -> datetime | None:
    parsed_clock = _parse_clock(typed)
    if parsed_clock is None:
        return None
    clock, zone_text = parsed_clock
    zone = _choose_zone(zone_text, default_zone)
    local = datetime.combine(now.astimezone(zone), clock)
    if upcoming and max(_possible_instants(local, zone)) <= now:
        local += timedelta(days=1)
    return _to_utc(local, zone_text, default_zone)


def _parse_date(fields: dict[str, str]) -> date:
    if "first" in fields:
        month, day = sorted((int(fields["first"]), int(fields["second"])))
        could_be_swapped = month != day and day <= len(MONTHS)
        if could_be_swapped:
            raise ParseError("The order of day and month is ambiguous; write the year first, as in YYYY-MM-DD.")
    else:
        month, day = _parse_month(fields["month"].lower()), int(fields["day"])
    try:
        return date(int(fields["year"]), month, day)
    except ValueError:
        raise ParseError("That date does not exist.") from None


def _parse_month(text: str) -> int:
    if text.isdigit():
        return int(text)
    for number, name in enumerate(MONTHS, start=1):
        if name.lower().startswith(text):
            return number
    raise ParseError(f"The month {text!r} is unknown.")


def _parse_clock(text: str) -> tuple[time, str] | None:
    """Return a time of day and the text of its zone, or None if the text is not a time of day."""
    match = _CLOCK.fullmatch(re.sub(r"^noon\b", "12:00", text, flags=_FLAGS))
    if match is None:
        return None
    if not match["minute"] and not match["am_or_pm"]:
        return None  # A bare number is not a time of day.
    hour = int(match["hour"])
    if match["am_or_pm"]:
        if not 1 <= hour <= 12:
            raise ParseError("With am or pm, the hour must be from 1 to 12.")
        hour %= 12  # 12 am is midnight, and 12 pm is noon.
        if match["am_or_pm"].lower() == "p":
            hour += 12
    minute = int(match["minute"] or 0)
    second = int(match["second"] or 0)
    microsecond = int((match["fraction"] or "")[:6].ljust(6, "0"))
    try:
        return time(hour, minute, second, microsecond), match["zone"] or ""
    except ValueError:
        raise ParseError("That time of day does not exist.") from None


def _parse_zone(text: str) -> tzinfo | None:
    """Parse UTC, an offset or a name such as `Europe/Paris`. Return None, which means the default zone, otherwise.

    The text is then empty, or an abbreviation such as `CET`. Abbreviations are ambiguous, so `_to_utc` accepts one only
    if it names the default zone.
    """
    if text.upper() in ("Z", "UTC", "GMT"):
        return UTC
    if match := _OFFSET.fullmatch(text):
        offset = timedelta(hours=int(match[2]), minutes=int(match[3] or 0))
        if offset > _MAX_OFFSET:
            raise ParseError(f"No time zone has the offset {text}.")
        return timezone(-offset if match[1] == "-" else offset)
    return load_zone(text) if "/" in text else None


def load_zone(name: str) -> tzinfo:
    """Return the zone with a name such as `Europe/Paris`, or raise ParseError."""
    if name == "UTC":  # This one needs no time zone data.
        return UTC
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        raise ParseError(f"The time zone {name!r:.100} is unknown.") from None


def _choose_zone(text: str, default_zone: str) -> tzinfo | None:
    """Return the zone that a text names, or else the default. None stands for this machine's zone."""
    return _parse_zone(text) or (load_zone(default_zone) if default_zone else None)


def _possible_instants(local: datetime, zone: tzinfo | None) -> set[datetime]:
    """Return a local time in UTC. There are two results if a clock change skips or repeats it."""
    return {local.replace(tzinfo=zone, fold=fold).astimezone(UTC) for fold in (0, 1)}


def _to_utc(local: datetime, zone_text: str, default_zone: str = "") -> datetime:
    zone = _choose_zone(zone_text, default_zone)
    instants = [
        instant for instant in _possible_instants(local, zone) if instant.astimezone(zone).replace(tzinfo=None) == local
    ]
    if not instants:
        raise ParseError(f"A daylight saving time change skips {local:%Y-%m-%d %H:%M}.")
    is_abbreviation = zone_text != "" and _parse_zone(zone_text) is None
    if is_abbreviation:
        instants = [one for one in instants if str(one.astimezone(zone).tzname()).lower() == zone_text.lower()]
        if not instants:
            default = f"the time of {default_zone}" if default_zone else "this machine's time zone"
            raise ParseError(
                f"{zone_text!r} is not {default} at that time, and abbreviations are ambiguous; use an "
                f"offset such as +01:00 or a name such as Europe/Paris."
            )
    if len(instants) > 1:
        raise ParseError(f"A daylight saving time change repeats {local:%Y-%m-%d %H:%M}; add an offset such as +01:00.")
    return instants[0]
