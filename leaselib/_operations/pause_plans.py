"""Decide how a pause or a resume changes a job's record."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Any

from leaselib._model.metadata import Pause
from leaselib._operations.updates import Change
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.timeparse import to_datetime
from leaselib.errors import ConfigurationError

BULK_KEY = "bulk_pause"
"""Marks a pause as part of a bulk pause. It holds the start, then the fields of the job's own pause if it had one."""

Metadata = Mapping[str, Any]


def plan_bulk_pause(metadata: Metadata, pause: Pause) -> Change | None:
    """Return the change that adds a job to a pause of all jobs, or None if it is paused for at least as long."""
    if _outlasts(active_pause(metadata, pause.since_ms), pause):
        return None
    own = own_pause(metadata, pause.since_ms)
    return _change(metadata, pause, [pause.since_ms, *(own or ())])


def plan_selected_pause(metadata: Metadata, pause: Pause) -> Change | None:
    """Return the change that gives a job a pause of its own, or None if it has one that lasts at least as long."""
    if _outlasts(own_pause(metadata, pause.since_ms), pause):
        return None
    current = active_pause(metadata, pause.since_ms)
    if current is not None and _outlasts(current, pause):  # A pause of all jobs, which may be ended early.
        return _change(metadata, current, [current.since_ms, *pause])
    return _change(metadata, pause, None)


def plan_resume(metadata: Metadata, ended: Pause, *, bulk_only: bool) -> Change | None:
    """Return the change that ends a job's pause, or None if there is nothing to end."""
    current = active_pause(metadata, ended.since_ms)
    own = own_pause(metadata, ended.since_ms) if bulk_only else None
    if current is None or current == own:
        return None
    return _change(metadata, own or ended, None)


def _change(metadata: Metadata, pause: Pause, bulk_marker: list[object] | None) -> Change:
    return Change({"paused": list(pause), BULK_KEY: bulk_marker}, {"paused": metadata.get("paused")})


def _outlasts(current: Pause | None, pause: Pause) -> bool:
    if current is None:
        return False
    return current.until_ms is None or (pause.until_ms is not None and pause.until_ms <= current.until_ms)


def active_pause(metadata: Metadata, now_ms: int) -> Pause | None:
    """Return the pause that is in force."""
    pause = Pause(*metadata["paused"]) if "paused" in metadata else None
    return pause if pause is not None and not pause.is_resume and pause.covers(now_ms) else None


def own_pause(metadata: Metadata, now_ms: int) -> Pause | None:
    """Return the active pause that the job would have without a bulk pause."""
    current = active_pause(metadata, now_ms)
    bulk_since_ms, *replaced = metadata.get(BULK_KEY, [None])
    if current is None or current.since_ms != bulk_since_ms:  # Older releases leave the marker behind.
        return current
    return active_pause({"paused": replaced}, now_ms) if replaced else None


def future_ms(until: datetime | timedelta | str, now_ms: int) -> int:
    """Return the end of a pause, or raise ConfigurationError if it is not in the future."""
    now = from_ms(now_ms)
    until = to_datetime("until", until, now)
    if to_ms(until) <= now_ms:
        raise ConfigurationError(f"until must be in the future, got {until}. The store's time is {now}.")
    return to_ms(until)
