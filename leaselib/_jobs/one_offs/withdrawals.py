"""Mark the unfinished run of a stored one-off that a user withdraws or moves. These functions do no I/O.

The rule is: once `cancel` or `delete_job` has returned, no new call of that one-off begins, whether by a takeover, a
later try or a repair. Without its definition, a job gets no try and no repair. But an unfinished run has a copy of the
definition, so the job's record names that run under the key `withdrawn`:

- A call in progress continues, unless it was cancelled. If it fails, its run counts as cancelled, and alerts nobody.
- A backup takes a dead run over as the lease rules say, but ends it as cancelled instead of calling its handler.
- Putting a deleted job back with its old time removes the mark, because the run is then wanted again.
- The run's handler cannot put or reschedule its own job, so a one-off that keeps putting its next time ends.

A new time withdraws nothing, so the run is completed. The key `moved` only says that the new time replaces the run's
later tries, so that a failed try needs no alert.

A handler that deletes or moves its own job marks nothing, because its run still has work to do. One that cancels
its own run is marked as `self_withdrawn` too, and may still put its job.
"""

from contextvars import ContextVar

from leaselib._jobs.definitions.slots import is_waiting_one_off, schedule_of_run
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import CANCELLED_PREFIX, JobState, RunRecord
from leaselib.schedules import At

WITHDRAWN = CANCELLED_PREFIX + "the deletion of its job"
"""The error of a withdrawn run."""

IGNORED_EDIT = "Its handler's change of the job is ignored, because a user has cancelled or deleted it during the run."

CallingRun = tuple[str, int]
calling_run: ContextVar[CallingRun | None] = ContextVar("leaselib_calling_run", default=None)
"""The job and slot whose handler is executing in this context.

The run's record would show the job's arguments to error reporters, which list a context's variables.
"""


def mark_deletion(state: JobState) -> MetadataChanges:
    """Return the changes that withdraw the unfinished run of a job that is being deleted."""
    slot_ms = _slot_to_mark_ms(state)
    return {} if slot_ms is None else _mark_by_user(state, slot_ms)


def mark_cancellation(state: JobState, slot_ms: int) -> MetadataChanges:
    """Return the changes that withdraw a one-off's cancelled run. Its handler cannot undo a user's withdrawal."""
    if calling_run.get() != (state.job, slot_ms):
        return _mark_by_user(state, slot_ms)
    return {} if state.facts.withdrawn_ms == slot_ms else {"withdrawn": slot_ms, "self_withdrawn": slot_ms}


def _mark_by_user(state: JobState, slot_ms: int) -> MetadataChanges:
    changes: MetadataChanges = {"withdrawn": slot_ms}
    if state.facts.self_withdrawn_ms is not None:
        changes["self_withdrawn"] = None
    return changes


def mark_move(state: JobState) -> MetadataChanges:
    """Return the changes that mark the unfinished run of a one-off that gets a new time. The last move counts."""
    return {"moved": _slot_to_mark_ms(state)} if state.unfinished else {}


def _slot_to_mark_ms(state: JobState) -> int | None:
    """Return the slot of a one-off's unfinished run, unless the caller is that run's handler."""
    if not state.unfinished:
        return None
    run = state.unfinished[-1]
    is_own_handler = calling_run.get() == (run.job, run.slot_ms)
    return run.slot_ms if isinstance(schedule_of_run(run), At) and not is_own_handler else None


def is_withdrawn(state: JobState, run: RunRecord) -> bool:
    """Return whether a user has cancelled a one-off's run, or deleted its job, while the run was unfinished."""
    return state.facts.withdrawn_ms == run.slot_ms


def is_caller_withdrawn(state: JobState, caller: CallingRun | None) -> bool:
    """Return whether a call comes from the handler of this job's run, and someone else has withdrawn that run."""
    slot_ms = state.facts.withdrawn_ms
    return caller == (state.job, slot_ms) and state.facts.self_withdrawn_ms != slot_ms


def was_moved(state: JobState, run: RunRecord) -> bool:
    """Return whether a one-off waits for a new time that a user has given it during this run."""
    return state.facts.moved_ms == run.slot_ms and is_waiting_one_off(state)


def with_cancellation(state: JobState, failure: RunRecord) -> RunRecord:
    """Return an unsuccessful run as a cancelled one if it was withdrawn.

    The run itself may not show that. A failure that is already on its way to the store overwrites a cancellation.
    """
    if failure.was_cancelled or not is_withdrawn(state, failure):
        return failure
    return failure._replace(status="failed", error=f"{CANCELLED_PREFIX}a user, as it ended with: {failure.error}")
