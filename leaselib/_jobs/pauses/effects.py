"""Decide what a pause does to a job's slots, so that the planner, operator actions and monitoring agree.

A job's own pause and its handler's *cover* recurring slots, which are skipped as `paused`, and so need no rerun. The
store keeps only the last pause of each kind, which may have ended.

A pause of all jobs *delays* slots instead, as a downtime does. So does any pause of a one-off. The store itself keeps
the last slot of a stored job due, and `_jobs.missing.delays` does that for all other delayed slots.
"""

from collections.abc import Iterable

from leaselib._jobs.definitions.slots import latest_slot_ms
from leaselib._leases import rules
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import RESTORE_ACTOR, Pause
from leaselib.schedules import Schedule

CLAIM_TRANSIT_MS = 500
"""How long after the end of its jitter a healthy instance's claim may still be on its way to the store."""
MAX_COVERED_MS = 10_000
"""How long before a pause a slot may have come due and still be covered. An older slot is listed as lost instead.

Without this limit, a pause of two seconds could silently drop a daily run that has a jitter of minutes.
"""
UNSAVED_DELAY_MS = 1_500
"""If the record does not say from when a pause delays slots, include this time before it, for the default jitter."""


def is_paused(facts: JobFacts, handler_pause: Pause | None, now_ms: int) -> bool:
    """Return whether a pause of the job or of its handler is in effect."""
    if handler_pause is not None and handler_pause.is_active(now_ms):
        return True
    own_pause = facts.pause
    return own_pause is not None and own_pause.is_active(now_ms)


def delaying_pause(facts: JobFacts, now_ms: int, *, is_one_off: bool) -> Pause | None:
    """Return the pause in a job's record if it delays slots. It may have ended."""
    return facts.last_bulk_pause or (facts.pause if is_one_off and _waits_for_own_pause(facts, now_ms) else None)


def covering_pause(facts: JobFacts, now_ms: int, *, is_one_off: bool) -> Pause | None:
    """Return a job's last own pause, unless that delays its slot."""
    return None if is_one_off and _waits_for_own_pause(facts, now_ms) else facts.last_own_pause


def _waits_for_own_pause(facts: JobFacts, now_ms: int) -> bool:
    """Return whether a one-off is in code, and its last own pause delays it."""
    pause = facts.last_own_pause
    if pause is None or facts.is_stored:
        return False
    if pause.is_active(now_ms):
        return True
    if pause.is_resume and pause.actor == RESTORE_ACTOR:
        return False  # The slot may have run before the restore.
    was_skipped_by_2_1 = facts.is_defined and facts.due_ms is None and facts.delay is None
    return not was_skipped_by_2_1


def was_delayed(facts: JobFacts, slot_ms: int, now_ms: int) -> bool:
    """Return whether the slot of a one-off in code waits for a pause, or has done so."""
    pause = delaying_pause(facts, now_ms, is_one_off=True)
    return (pause is not None and pause.covers(slot_ms)) or slot_ms < facts.delayed_until_ms


def delayed_from_ms(facts: JobFacts, now_ms: int, *, is_one_off: bool) -> int | None:
    """Return the time from which slots are delayed, even if the job's due time has passed them."""
    pause = delaying_pause(facts, now_ms, is_one_off=is_one_off)
    if facts.delay is not None:
        since_ms, from_ms = facts.delay
        # Release 2.1.0 left the key behind when it ended or replaced a pause.
        if is_one_off or facts.delayed_until_ms >= since_ms or (pause is not None and pause.since_ms == since_ms):
            return from_ms
    # A pause that ran out under release 2.1.0 has skipped its slots for good.
    return pause.since_ms - UNSAVED_DELAY_MS if pause is not None and pause.is_active(now_ms) else None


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
    """Return when a job next runs. With `last_slot_waits`, its last slot waits until the pauses end."""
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
    facts: JobFacts,
    handler_pause: Pause | None,
    schedule: Schedule,
    now_ms: int,
    max_jitter_ms: int,
    *,
    is_one_off: bool = False,
) -> list[range]:
    """Return the periods up to now whose slots a pause covers. `handler_pause` must exclude the global pause.

    A slot that was already waiting before a period gets no run either, because the planner continues after the last
    period. The exception is the last slot of a stored job's schedule, which runs after the pause.
    """
    periods = []
    if (pause := covering_pause(facts, now_ms, is_one_off=is_one_off)) is not None:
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
