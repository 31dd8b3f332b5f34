"""When and how long, as people type it: `18:00`, `2026-12-24 08:00`, `2h`, `5min`."""

from __future__ import annotations

import re
from datetime import datetime, time, timedelta, timezone

from leaselib._util.validation import MAX_DURATION_MS
from leaselib.errors import ConfigurationError

_PART = r"(\d+(?:\.\d+)?) ?([a-z]+) ?"
_UNITS = {"seconds": 1, "minutes": 60, "hours": 3600, "days": 86_400, "weeks": 604_800, "milliseconds": 0.001}
"""Each may be cut short: `s`, `min`. `m` are minutes, and `ms` is no plural of that."""


def parse_duration(text: str) -> timedelta | None:
    """How long `2h`, `5 min` and `1h30min` are; None if it is no duration."""
    typed = text.strip().lower()
    if not re.fullmatch(f"(?:{_PART})+", typed):
        return None
    seconds = 0.0
    for number, word in re.findall(_PART, typed):
        short = "milli" if word == "ms" else word.removesuffix("s")
        unit = next((unit for unit in _UNITS if unit.startswith(short)), None)
        if unit is None:
            return None
        seconds += float(number) * _UNITS[unit]
    return timedelta(seconds=seconds) if 0 < seconds * 1000 <= MAX_DURATION_MS else None


def parse_time(text: str, now: datetime) -> datetime:
    """The time that is meant: so long from now, the next time that clocks show it, or with a date that one.

    It is this machine's local time, unless a zone stands behind it: `18:00Z`, `18:00+01:00`.

    Raises:
        ConfigurationError: it can't be read; says what to write.
    """
    long = parse_duration(text)
    typed = re.sub(r"(?<!\d)(\d:)", r"0\1", text.strip()).replace("Z", "+00:00")
    try:
        if long is not None:
            return (now + long).replace(microsecond=0)
        if re.match(r"\d\d:", typed):
            clock = time.fromisoformat(typed)
            today = now.astimezone(clock.tzinfo)
            found = (datetime.combine(today + timedelta(days=n), clock).astimezone(timezone.utc) for n in range(3))
            return next(instant for instant in found if instant > now)
        return datetime.fromisoformat(typed).astimezone(timezone.utc)
    except (ValueError, OverflowError, OSError):
        raise ConfigurationError(
            f"{text!r:.100} is no time that can come: write '2026-12-24 08:00', 18:00 or, for so long from now, 2h or "
            f"30min. Times are this machine's local ones; 18:00Z is one in UTC"
        ) from None
