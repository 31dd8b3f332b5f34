"""Format times, durations and untrusted text for terminals, web pages and log messages."""

import unicodedata
from datetime import datetime

_LARGE_UNITS_S = {"d": 86_400, "h": 3600, "min": 60}


def is_displayable(char: str) -> bool:
    """Return whether a character is printable, or a space of any width."""
    return char.isprintable() or unicodedata.category(char) == "Zs"


def escape(text: str) -> str:
    """Escape unprintable characters, so that text from a store cannot add lines or control a terminal."""
    if text.isprintable():
        return text
    return "".join(char if is_displayable(char) else char.encode("unicode_escape").decode("ascii") for char in text)


def escape_surrogates(text: str) -> str:
    """Escape lone surrogates, which UTF-8 cannot encode. Python uses them for the invalid bytes of a file name."""
    return text.encode(errors="backslashreplace").decode()


def format_iso(instant: datetime) -> str:
    """Format a UTC time for programs: `2026-01-31T12:00:00.000Z`."""
    return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def format_time(instant: datetime, now: datetime) -> str:
    """Format a UTC time for people: `2026-01-31 12:00:00Z`, or `12:00:00Z` if it is today."""
    text = format_iso(instant).replace(".000", "").replace("T", " ")
    return text.removeprefix(f"{now.date()} ")


def format_duration(seconds: float) -> str:
    """Format a duration in the largest unit that it contains at least twice: `2.4 s`, `90 s`, `12 min`, `3 d`."""
    for unit, unit_s in _LARGE_UNITS_S.items():
        if seconds >= 2 * unit_s:
            return f"{int(seconds // unit_s)} {unit}"
    if seconds < 9.95:  # A value such as 9.96 would be rounded to "10.0 s".
        return f"{max(seconds, 0.0):.1f} s"
    return f"{int(seconds)} s"


def short_repr(value: object) -> str:
    """Format a rejected argument for an error message, in at most 100 characters."""
    try:
        return f"{value!r:.100}"
    except ValueError:  # Python refuses to format an integer of thousands of digits, also inside a list.
        return "a very large number"
