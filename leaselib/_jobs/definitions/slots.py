"""The schedule in a job's record, and checked access to its slots."""

import operator
from datetime import datetime
from functools import lru_cache

from leaselib._jobs.definitions import registry
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.records import JobState, RunRecord
from leaselib._util.clock import from_ms, to_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, Schedule, parse_schedule

JUST_BEGUN_MS = 10_000
"""A new recurring job still runs its very first slot if that is at most this old."""


@lru_cache(maxsize=256)
def read_schedule(text: str | None) -> Schedule | None:
    """Parse a built-in schedule. Return None for a custom schedule, which only its application knows."""
    try:
        return None if text is None else parse_schedule(text)
    except ConfigurationError:
        return None


def schedule_text_of(state: JobState) -> str | None:
    """Return the description of the current schedule, or None if it is unknown or malformed."""
    try:
        stored = registry.stored_definition_of(state.metadata)
    except DECODE_ERRORS:
        return None
    if stored is not None:
        return stored.schedule
    return state.facts.override_schedule or registry.schedule_in_code(state.metadata)


def schedule_of(state: JobState) -> Schedule | None:
    """Return the current schedule, or None if it is unknown, custom or malformed."""
    return read_schedule(schedule_text_of(state))


def schedule_of_run(run: RunRecord) -> Schedule | None:
    """Return the schedule that a stored job had when a run started. Later edits of the job do not change it."""
    definition = registry.definition_of_run(run)
    return None if definition is None else read_schedule(definition.schedule)


def is_waiting_one_off(state: JobState) -> bool:
    """Return whether a job is a stored one-off whose run is still to come."""
    return state.facts.is_stored and state.facts.due_ms is not None and isinstance(schedule_of(state), At)


def is_waiting_one_off_in_code(state: JobState) -> bool:
    """Return whether a job's code has a single time, and that time or an operator's has yet to be started or lost."""
    due_ms = state.facts.due_ms
    if state.facts.is_stored or due_ms is None or (state.newest is not None and state.newest.slot_ms >= due_ms):
        return False
    in_code = read_schedule(registry.schedule_in_code(state.metadata))
    return isinstance(in_code, At) and isinstance(schedule_of(state), At)


def has_slot(schedule: Schedule, time_ms: int) -> bool:
    """Return whether a time is one of a schedule's slots."""
    return latest_slot_ms(schedule, time_ms) == time_ms


def has_slot_after(schedule: Schedule, time: datetime) -> bool:
    """Return whether the schedule has a slot after a time. Return False if a custom schedule raises."""
    try:
        return schedule.next_ms(to_ms(time)) is not None
    except Exception:  # noqa: BLE001  The planner reports that error.
        return False


def next_slot_ms(schedule: Schedule, after_ms: int) -> int | None:
    """Return the next slot. Reject a result that would corrupt the timetable or repeat a slot forever."""
    slot_ms = schedule.next_ms(after_ms)
    if slot_ms is None:
        return None
    if slot_ms <= after_ms:
        raise ValueError(f"Schedule.next_ms({after_ms}) must return a later time, got {slot_ms}.")
    return operator.index(slot_ms)


def latest_slot_ms(schedule: Schedule, at_ms: int) -> int | None:
    """Return the last slot at or before a time. Reject a result that is not an integer."""
    slot_ms = schedule.latest_ms(at_ms)
    return None if slot_ms is None else operator.index(slot_ms)


def slots_from(schedule: Schedule, slot_ms: int | None, count: int) -> tuple[datetime, ...]:
    """Return up to `count` consecutive slots, beginning with the given one."""
    slots: list[datetime] = []
    while slot_ms is not None and len(slots) < count:
        slots.append(from_ms(slot_ms))
        slot_ms = next_slot_ms(schedule, slot_ms)
    return tuple(slots)


def only_moves_the_start(state: JobState, new_due_ms: int | None, now_ms: int) -> bool:
    """Return whether a new schedule merely moves the very first slot by a moment, so that no work is lost.

    That happens if a form that stores `Every(start=now)` is saved twice.
    """
    due_ms = state.facts.due_ms
    if due_ms is None or new_due_ms is None or abs(new_due_ms - due_ms) > JUST_BEGUN_MS:
        return False
    schedule = schedule_of(state)
    return schedule is not None and schedule.latest_ms(due_ms - 1) is None and schedule.latest_ms(now_ms) == due_ms
