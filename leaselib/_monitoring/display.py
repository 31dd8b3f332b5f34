"""Run states as text, for the CLI and the dashboard."""

from __future__ import annotations

from datetime import datetime

from leaselib._model.views import Attempt, Run, Skip
from leaselib._util.formatting import SECOND, format_duration, format_time

SKIP_REASONS = {
    "overlap": "another run was still at work",
    "late": "it was asked for too late",
    "superseded": "a newer run had started",
    "paused": "the job was paused",
    "repeated": "the job had run for that local time, by other time zone data",
}
"""The reasons for which stores refuse slots, in words."""


def lease_state(run: Run, now: datetime) -> tuple[str | None, float]:
    """`live`, `expired` or `released`, None if the run ended; and the seconds until the lease ends (below 0: since)."""
    left = (run.lease_end - now) / SECOND
    if run.status != "running":
        return None, left
    return ("released" if run.released else "live" if left > 0 else "expired"), left


def format_state(run: Run, now: datetime) -> str:
    """The status; of a run that hasn't ended, how its lease is."""
    lease, left = lease_state(run, now)
    if lease is None:
        return run.status
    return f"running, {format_duration(left)} left" if lease == "live" else f"{lease} {format_duration(-left)} ago"


def format_skip(skip: Skip, now: datetime) -> str:
    """Why a slot didn't run."""
    again = f", {skip.count} in a row" if skip.count > 1 else ""
    return f"skipped slot {format_time(skip.slot, now)}{again}: {SKIP_REASONS.get(skip.reason, skip.reason)}"


def format_run_duration(run: Run | Attempt) -> str:
    """How long the (latest) attempt took, or a dash."""
    return "-" if run.ended_at is None else format_duration((run.ended_at - run.started_at) / SECOND)
