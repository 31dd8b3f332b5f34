"""Parse times and durations as people type them: `18:00`, `2026-12-24 08:00`, `2h`, `5min`."""

from __future__ import annotations

import re
from datetime import datetime, time, timedelta, timezone

from leaselib._util.validation import MAX_DURATION_MS
from leaselib.errors import ConfigurationError

_PART = r"(\d+(?:\.\d+)?) ?([a-z]+) ?"
_UNITS = {"seconds": 1, "minutes": 60, "hours": 3600, "days": 86_400, "weeks": 604_800, "milliseconds": 0.001}
"""Seconds per unit. Any prefix names a unit; `m` means minutes and `ms` milliseconds."""


def parse_duration(text: str) -> timedelta | None:
    """Parse text such as `2h`, `5 min` or `1h30min`. Return None if it is not a duration."""
    typed = text.strip().lower()
    if not re.fullmatch(f"(?:{_PART})+", typed):
        return None
    seconds = 0.0
    for number, word in re.findall(_PART, typed):
        prefix = "milli" if word == "ms" else word.removesuffix("s")
        unit = next((unit for unit in _UNITS if unit.startswith(prefix)), None)
        if unit is None:
            return None
        seconds += float(number) * _UNITS[unit]
    return timedelta(seconds=seconds) if 0 < seconds * 1000 <= MAX_DURATION_MS else None


def parse_time(text: str, now: datetime) -> datetime:
    """Parse a duration from now, the next occurrence of a time of day, or a date and time.

    Times are local to this machine unless they include an offset, as in `18:00Z` or `18:00+01:00`.

    Raises:
        ConfigurationError: The text cannot be parsed.
    """
    duration = parse_duration(text)
    typed = re.sub(r"(?<!\d)(\d:)", r"0\1", text.strip()).replace("Z", "+00:00")
    try:
        if duration is not None:
            return (now + duration).replace(microsecond=0)
        if re.match(r"\d\d:", typed):
            clock = time.fromisoformat(typed)
            today = now.astimezone(clock.tzinfo)
            candidates = (datetime.combine(today + timedelta(days=n), clock).astimezone(timezone.utc) for n in range(3))
            return next(instant for instant in candidates if instant > now)
        return datetime.fromisoformat(typed).astimezone(timezone.utc)
    except (ValueError, OverflowError, OSError):
        raise ConfigurationError(
            f"Cannot parse {text!r:.100} as a time or duration. Examples: '2026-12-24 08:00', 18:00, 2h, 30min. "
            f"Times are local to this machine; write 18:00Z for UTC."
        ) from None
