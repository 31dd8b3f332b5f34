"""Words for what stores tell: instants, durations, leases, reasons. For terminals, pages and messages alike.

Pure; any thread may call it. Names and errors come from a store that others can write to: `escape` makes them harmless
on a terminal, and readable anywhere.
"""

from __future__ import annotations

import math
from datetime import datetime, timedelta

SECOND = timedelta(seconds=1)
UNITS = ((120, 1, "s"), (7200, 60, "min"), (172_800, 3600, "h"), (math.inf, 86_400, "d"))
"""Durations under so many seconds are told in this unit, which has so many."""


def escape(text: str) -> str:
    """The text on one line, with an escape for all that doesn't print, also for what turns the direction of writing."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode("ascii") for c in text)


def format_iso(instant: datetime) -> str:
    """A UTC instant for programs: `2026-01-31T12:00:00.000Z`."""
    return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def format_time(instant: datetime, now: datetime) -> str:
    """A UTC instant for people; without its date if that is today's."""
    return format_iso(instant).replace(".000", "").removeprefix(f"{now.date()}T").replace("T", " ")


def format_duration(seconds: float) -> str:
    """A duration in its largest fitting unit: `2.4 s`, `45 s`, `12 min`, `5 h`, `3 d`."""
    if seconds < 9.95:
        return f"{max(seconds, 0.0):.1f} s"
    return next(f"{int(seconds // unit_s)} {unit}" for limit_s, unit_s, unit in UNITS if seconds < limit_s)
