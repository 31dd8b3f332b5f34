"""Decide which of a job's slots a pause skips, so that the planner, operator actions and monitoring agree.

A stored job can have two pauses: its own and its handler's. The store keeps only the last pause of each, which may have
ended. A pause *covers* the slots that it skips. They count as `paused`, and so need no rerun.
"""

from __future__ import annotations

from collections.abc import Iterable

from leaselib._job_rules.slots import latest_slot_ms
from leaselib._leases import rules
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import Pause
from leaselib.schedules import Schedule

CLAIM_TRANSIT_MS = 500
"""How long after the end of its jitter a healthy instance's claim may still be on its way to the store."""
MAX_COVERED_MS = 10_000
"""How long before a pause a slot may have come due and still be covered. An older slot is listed as lost instead.

Without this limit, a pause of two seconds could silently drop a daily run that has a jitter of minutes.
"""


def is_paused(facts: JobFacts, handler_pause: Pause | None, now_ms: int) -> bool:
    """Return whether a pause of the job or of its handler is in effect."""
    if handler_pause is not None and handler_pause.is_active(now_ms):
        return True
    own_pause = facts.pause
    return own_pause is not None and own_pause.is_active(now_ms)


def covered_from_ms(schedule: Schedule, since_ms: int, max_jitter_ms: int) -> int:
    """Return the time from which a pause that began at `since_ms` covers slots.

    That is normally `since_ms`. But jitter delays the start of a slot, so the pause can also stop a slot that came due
    just before it. In that case, return the time of that slot.
    """
    slot_ms = latest_slot_ms(schedule, since_ms)
    covered_ms = min(max_jitter_ms + CLAIM_TRANSIT_MS, MAX_COVERED_MS)
    if slot_ms is not None and since_ms - slot_ms <= covered_ms:
        return slot_ms
    return since_ms


def pause_end_ms(pauses: Iterable[Pause | None], now_ms: int) -> int:
    """Return the time before which pauses let no slot start. It is `MAX_TIME_MS` if one of them has no end."""
    end_ms = rules.MIN_TIME_MS
    for pause in filter(None, pauses):
        if pause.until_ms is None:
            return rules.MAX_TIME_MS
        # A resume is stored as a pause that ends at the time of the resume. If the store's clock has been set back,
        # that time can be in the future. Ignore such a resume, as the lease rules do, or it would act as a pause.
        is_void = pause.is_resume and pause.since_ms > rules.horizon_ms(now_ms)
        if not is_void:
            end_ms = max(end_ms, pause.until_ms)
    return end_ms


def next_run_ms(
    schedule: Schedule | None,
    slot_ms: int | None,
    pauses: Iterable[Pause | None],
    now_ms: int,
    *,
    last_slot_waits: bool,
) -> int | None:
    """Return when a job next runs. A stored job's last slot waits until the pauses end, and other slots are skipped."""
    end_ms = pause_end_ms(pauses, now_ms)
    if slot_ms is None or end_ms == rules.MAX_TIME_MS:
        return None
    if end_ms <= slot_ms:  # A slot exactly at the end of a pause runs.
        return slot_ms
    later_ms = None if schedule is None else schedule.next_ms(end_ms - 1)
    if later_ms is not None or not last_slot_waits:
        return later_ms
    return end_ms if end_ms > now_ms else slot_ms


def paused_periods(
    facts: JobFacts, handler_pause: Pause | None, schedule: Schedule, now_ms: int, max_jitter_ms: int
) -> list[range]:
    """Return the periods up to now whose slots a pause covers.

    A slot that was already waiting before a period gets no run either, because the planner continues after the last
    period. The exception is the last slot of a stored job's schedule, which runs after the pause.
    """
    periods = []
    if (pause := facts.pause) is not None:
        if facts.paused_from_ms is not None:  # A resume overwrites `pause`, but this key keeps the pause's start.
            start_ms = covered_from_ms(schedule, facts.paused_from_ms, max_jitter_ms)
        elif pause.is_resume:
            start_ms = rules.MIN_TIME_MS  # Older stored formats do not say when a resumed pause began.
        else:
            start_ms = covered_from_ms(schedule, pause.since_ms, max_jitter_ms)
        periods.append(range(start_ms, _end_so_far_ms(pause, now_ms)))
    # If no slot came due during a handler's pause, add no period, so that a slot that was already waiting can still run
    # afterwards. The store accepts that slot, because it does not enforce a handler's pause.
    if handler_pause is not None and (last_ms := _last_slot_during_ms(handler_pause, schedule, now_ms)) is not None:
        periods.append(range(covered_from_ms(schedule, handler_pause.since_ms, max_jitter_ms), last_ms + 1))
    return periods


def _last_slot_during_ms(pause: Pause, schedule: Schedule, now_ms: int) -> int | None:
    end_ms = _end_so_far_ms(pause, now_ms)
    if end_ms <= pause.since_ms:
        return None
    last_ms = latest_slot_ms(schedule, end_ms - 1)
    if last_ms is None or last_ms < pause.since_ms:
        return None
    return last_ms


def _end_so_far_ms(pause: Pause, now_ms: int) -> int:
    """Return the exclusive end of the part of a pause that is not in the future."""
    return min(pause_end_ms([pause], now_ms), now_ms + 1)
