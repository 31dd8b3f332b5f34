"""Decide which slots of a job can be rerun. These functions do no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from leaselib._model import registry
from leaselib._model.metadata import DECODE_ERRORS, LostSlots
from leaselib._model.records import JobState
from leaselib._model.views import Run
from leaselib._util.clock import to_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, Schedule, parse_schedule


def schedule_of(state: JobState) -> Schedule | None:
    """Return the schedule in force, or None if it is unknown, custom or malformed."""
    with suppress(ConfigurationError, *DECODE_ERRORS):
        if (stored := registry.stored_definition_of(state.metadata)) is not None:
            return parse_schedule(stored.schedule)
        override = state.facts.override
        if override is not None and override.schedule is not None:
            return parse_schedule(override.schedule)
        text = registry.schedule_in_code(state.metadata)
        return None if text is None else parse_schedule(text)
    return None


def is_waiting_one_off(state: JobState) -> bool:
    """Return whether a job is a stored one-off whose run is still to come."""
    return state.facts.is_stored and state.facts.due_ms is not None and isinstance(schedule_of(state), At)


def missed_slot_ms(state: JobState, now_ms: int) -> int | None:
    """Return the slot of a one-off that can no longer start. It was missed unless it has a run."""
    skip = state.facts.last_skip
    if skip is not None and skip.reason == "missed":
        return skip.slot_ms
    if state.facts.is_stored or state.facts.has_deleted_runs:  # Its run may have been deleted.
        return None
    schedule = schedule_of(state)
    if isinstance(schedule, At) and now_ms > schedule.slot_ms + (state.facts.overdue_after_ms or 0):
        return schedule.slot_ms
    return None


def repaired_slots_ms(runs: Sequence[Run]) -> set[int]:
    """Return the slots that have been rerun successfully, and those of their unsuccessful reruns."""
    repaired = {run.rerun_of for run in runs if run.status == "success" and run.rerun_of is not None}
    return {to_ms(slot) for slot in repaired} | {to_ms(run.slot) for run in runs if run.rerun_of in repaired}


def lost_slots_ms(state: JobState) -> Iterator[int]:
    """Yield the lost slots, newest first. Leave out each range whose inner slots are unknown."""
    for lost in reversed(state.facts.lost):
        schedule = _schedule_of_lost(lost, state)
        slot_ms: int | None = lost.last_ms
        if schedule is not None and _follows(lost, schedule):
            while slot_ms is not None and slot_ms >= lost.first_ms:
                yield slot_ms
                slot_ms = schedule.latest_ms(slot_ms - 1)
        elif not _has_unknown_slots(lost, schedule):
            yield from dict.fromkeys((lost.last_ms, lost.first_ms))


def has_unknown_lost_slots(state: JobState) -> bool:
    """Return whether `lost_slots_ms` leaves out a range, because its schedule is unknown or custom."""
    return any(_has_unknown_slots(lost, _schedule_of_lost(lost, state)) for lost in state.facts.lost)


def is_lost(state: JobState, slot_ms: int) -> bool:
    """Return whether a slot is known to be lost. The two ends of a range always are."""
    return any(_contains(lost, slot_ms, _schedule_of_lost(lost, state)) for lost in state.facts.lost)


def forget_lost(state: JobState, slots_ms: list[int]) -> dict[str, object]:
    """Return the metadata changes that take slots off the job's list of lost slots."""
    entries = []
    for lost in state.facts.lost:
        schedule = _schedule_of_lost(lost, state)
        parts = [lost]
        for slot_ms in slots_ms:
            parts = [part for whole in parts for part in _without(whole, slot_ms, schedule)]
        entries += parts
    if entries == state.facts.lost:
        return {}
    return {"lost": [lost.to_json() for lost in entries]} if entries else {"lost": None, "lost_at": None}


def _schedule_of_lost(lost: LostSlots, state: JobState) -> Schedule | None:
    if lost.schedule is None:
        return schedule_of(state)
    with suppress(ConfigurationError):  # A custom schedule.
        return parse_schedule(lost.schedule)
    return None


def _follows(lost: LostSlots, schedule: Schedule) -> bool:
    return all(schedule.latest_ms(slot_ms) == slot_ms for slot_ms in (lost.first_ms, lost.last_ms))


def _has_unknown_slots(lost: LostSlots, schedule: Schedule | None) -> bool:
    has_inner_slots = lost.slot_count > len({lost.first_ms, lost.last_ms})
    return has_inner_slots and (schedule is None or not _follows(lost, schedule))


def _contains(lost: LostSlots, slot_ms: int, schedule: Schedule | None) -> bool:
    if slot_ms in (lost.first_ms, lost.last_ms):
        return True
    if schedule is None or not lost.first_ms < slot_ms < lost.last_ms:
        return False
    return _follows(lost, schedule) and schedule.latest_ms(slot_ms) == slot_ms


def _without(lost: LostSlots, slot_ms: int, schedule: Schedule | None) -> list[LostSlots]:
    """Return what remains of a range without one slot. It stays whole if its new ends would be unknown."""
    if not _contains(lost, slot_ms, schedule) or _has_unknown_slots(lost, schedule):
        return [lost]
    if schedule is None or not _follows(lost, schedule):
        other_ends = {lost.first_ms, lost.last_ms} - {slot_ms}
        return [LostSlots(end_ms, end_ms, lost.reason, 1) for end_ms in other_ends]
    later_count = schedule.count_ms(slot_ms + 1, lost.last_ms, max(1, lost.slot_count))
    parts = []
    if (previous_ms := schedule.latest_ms(slot_ms - 1)) is not None and previous_ms >= lost.first_ms:
        parts.append(lost._replace(last_ms=previous_ms, slot_count=max(1, lost.slot_count - later_count - 1)))
    if (next_ms := schedule.next_ms(slot_ms)) is not None and next_ms <= lost.last_ms:
        parts.append(lost._replace(first_ms=next_ms, slot_count=later_count))
    return parts
