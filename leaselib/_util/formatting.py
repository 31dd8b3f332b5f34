"""Words for what stores tell: instants, durations, leases, reasons. For terminals, pages and messages alike.

Pure; any thread may call it. Names and errors come from a store that others can write to: `escape` makes them harmless
on a terminal, and readable anywhere.
"""

from __future__ import annotations

import math
from datetime import datetime, timedelta

from leaselib._model.records import Attempt, Run, Skip

SECOND = timedelta(seconds=1)
UNITS = ((120, 1, "s"), (7200, 60, "min"), (172_800, 3600, "h"), (math.inf, 86_400, "d"))
"""Durations under so many seconds are told in this unit, which has so many."""
WHY = {
    "overlap": "another run was still at work",
    "late": "it was asked for too late",
    "superseded": "a newer run had started",
    "paused": "the job was paused",
    "repeated": "the job had run for that local time, by other time zone data",
}
"""The reasons for which stores refuse slots, in words."""


def escape(text: str) -> str:
    """The text on one line, with an escape for all that doesn't print, also for what turns the direction of writing."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode("ascii") for c in text)


def iso(instant: datetime) -> str:
    """A UTC instant for programs: `2026-01-31T12:00:00.000Z`."""
    return instant.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def instant_words(instant: datetime, now: datetime) -> str:
    """A UTC instant for people; without its date if that is today's."""
    return iso(instant).replace(".000", "").removeprefix(f"{now.date()}T").replace("T", " ")


def duration_words(seconds: float) -> str:
    """A duration in its largest fitting unit: `2.4 s`, `45 s`, `12 min`, `5 h`, `3 d`."""
    if seconds < 9.95:
        return f"{max(seconds, 0.0):.1f} s"
    return next(f"{int(seconds // unit_s)} {unit}" for limit_s, unit_s, unit in UNITS if seconds < limit_s)


def lease_of(run: Run, now: datetime) -> tuple[str | None, float]:
    """`live`, `expired` or `released`, None if the run ended; and the seconds until the lease ends (below 0: since)."""
    left = (run.lease_end - now) / SECOND
    if run.status != "running":
        return None, left
    return ("released" if run.released else "live" if left > 0 else "expired"), left


def state_words(run: Run, now: datetime) -> str:
    """The status; of a run that hasn't ended, how its lease is."""
    lease, left = lease_of(run, now)
    if lease is None:
        return run.status
    return f"running, {duration_words(left)} left" if lease == "live" else f"{lease} {duration_words(-left)} ago"


def skip_words(skip: Skip, now: datetime) -> str:
    """Why a slot didn't run."""
    again = f", {skip.count} in a row" if skip.count > 1 else ""
    return f"skipped slot {instant_words(skip.slot, now)}{again}: {WHY.get(skip.reason, skip.reason)}"


def took_words(run: Run | Attempt) -> str:
    """How long the (latest) attempt took, or a dash."""
    return "-" if run.ended_at is None else duration_words((run.ended_at - run.started_at) / SECOND)
