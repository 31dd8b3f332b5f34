"""Keep a stored one-off that `run_now` has started early from running again at its original time. This does no I/O.

Suppose that a site puts a reminder for Friday whenever its booking is saved, and that staff send it on Monday. That
moves the job to Monday, so the next save would seem to give it a new time. The job's record therefore has both times
under the key `early`, and a put for Friday counts as a put for Monday.

The exception is a put by the job's own handler. A job that puts itself for "the next Friday" must continue.
"""

from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.definitions.slots import read_schedule, schedule_of
from leaselib._jobs.one_offs.withdrawals import CallingRun
from leaselib._leases.metadata import EarlyStart, MetadataChanges
from leaselib._leases.records import JobState
from leaselib.schedules import At


def mark(state: JobState, moved_ms: int) -> MetadataChanges:
    """Return the changes that remember a one-off's time when it is moved to now. A second move keeps the first time."""
    schedule, earlier = schedule_of(state), state.facts.early_start
    assert isinstance(schedule, At)
    if schedule.slot_ms == moved_ms:
        return {}
    is_second_move = earlier is not None and earlier.moved_ms == schedule.slot_ms
    original_ms = earlier.original_ms if earlier is not None and is_second_move else schedule.slot_ms
    return {"early": list(EarlyStart(original_ms, moved_ms))}


def unmark(state: JobState, time_ms: int) -> MetadataChanges:
    """Return the changes that forget an early start if the one-off really gets its original time again."""
    early = state.facts.early_start
    return {"early": None} if early is not None and early.is_from(time_ms) else {}


def moved_time(state: JobState, definition: StoredDefinition, caller: CallingRun | None) -> At | None:
    """Return the time to which an early start has moved a definition's time, or None if the put is not affected."""
    early = state.facts.early_start
    if early is None:
        return None
    wanted, current = read_schedule(definition.schedule), schedule_of(state)
    if not isinstance(wanted, At) or not early.is_from(wanted.slot_ms):
        return None
    if isinstance(current, At) and early.is_from(current.slot_ms) and current.slot_ms != early.moved_ms:
        return None  # Release 2.1.0 left the key behind when it gave the job its original time again.
    is_own_next_time = caller is not None and caller[0] == state.job and caller[1] < wanted.slot_ms
    return None if is_own_next_time else At._of_slot(early.moved_ms)
