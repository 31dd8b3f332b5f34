"""What `ctx.retry_later()` stores in a job's record. These functions do no I/O.

A *try* is one scheduled run of a stored one-off. A failed run is never started again. Instead, its instance gives the
job a new due time just before it reports the failure.

Suppose that a one-off for 09:00 fails, and its next try is due at 09:05. The job's definition still says 09:00, so
repeating the application's own `put_job` changes nothing. Like every run of a stored job, the run of 09:05 keeps a copy
of the definition. From that copy, `one_off_time_ms` can tell that the run does the work of 09:00.

Storing the try and ending the run are two requests. For the first one, the store does not check that the attempt still
holds its run. Three rules make that safe:

- Each update here replaces the job's version, and expects the old one. A delayed copy of an earlier update is refused.
- The next try cannot start before the run has ended, because a one-off waits for every unfinished run.
- The next try is withdrawn if the run is cancelled after all, or if its work gets done. A takeover can do that work, or
  the handler's transaction with `ctx.finish()` can commit late, after its connection broke.

The update that stores a try also copies the failed run's checkpoint to the record, so that the try continues from it.

`_engine.runtime.retry_blocks` remembers what the handler asks for, and `_engine.core.attempts.next_try` sends the
requests.
"""

import json
from enum import Enum, auto
from typing import NamedTuple

from leaselib._jobs.definitions.registry import StoredDefinition, definition_of_run
from leaselib._jobs.definitions.slots import schedule_of, schedule_of_run
from leaselib._jobs.one_offs import run_requests
from leaselib._leases import rules
from leaselib._leases.formats.entries import short_digest
from leaselib._leases.metadata import LAST_REQUEST_KEY, LaterTry, MetadataChanges, removal
from leaselib._leases.records import JobState, RunRecord
from leaselib.schedules import At, Schedule

MAX_DOUBLED_DELAY_MS = 86_400_000

_GUARDED_KEYS = ("version", "due", "failures", LAST_REQUEST_KEY)
"""An update expects these keys, which change with an edit, a start, an unsuccessful run and a request for a rerun."""


class Step(Enum):
    """What the job's record still needs before the run may end."""

    STORE_TRY = auto()
    WITHDRAW_TRY = auto()
    FENCE = auto()  # Only replace the version, so that a delayed update from an earlier attempt is refused.
    NOTHING = auto()


class RetryPolicy(NamedTuple):
    """The arguments of a `retry_later` block."""

    tries: int
    delay_ms: int

    def delay_after_ms(self, number: int) -> int:
        """Return the wait after the try with this number."""
        doublings = min(number - 1, MAX_DOUBLED_DELAY_MS.bit_length())
        return max(self.delay_ms, min(self.delay_ms << doublings, MAX_DOUBLED_DELAY_MS))


def last_stored_try(state: JobState) -> LaterTry | None:
    """Return the try that a one-off stored last, unless an edit has since moved the job to after the failed run."""
    later = state.facts.later_try
    if later is None or not state.facts.is_stored:
        return None
    schedule = schedule_of(state)
    return later if isinstance(schedule, At) and schedule.slot_ms <= later.failed_ms else None


def waiting_try(state: JobState) -> LaterTry | None:
    """Return the try that a job is waiting for. Such a job needs no attention, although its last run has failed."""
    later = last_stored_try(state)
    return later if later is not None and later.slot_ms == state.facts.due_ms else None


def is_between_tries(state: JobState) -> bool:
    """Return whether a job waits for a try, and the run that has stored that try has ended."""
    return not state.unfinished and waiting_try(state) is not None


def has_next_try(state: JobState, slot_ms: int) -> bool:
    """Return whether the job is waiting for a try that the run of this slot has stored."""
    later = waiting_try(state)
    return later is not None and later.failed_ms == slot_ms


def one_off_time_ms(run: RunRecord) -> int | None:
    """Return the time of the stored one-off whose work a run does. Only its first try has that time as its slot."""
    schedule = schedule_of_run(run)
    # An extra run before the one-off's time does not do the one-off's work.
    if isinstance(schedule, At) and schedule.slot_ms <= run.slot_ms:
        return schedule.slot_ms
    return None


def handler_slot_ms(run: RunRecord) -> int:
    """Return a run's `ctx.slot`. Each try of a stored one-off, and a rerun of a try, gets the one-off's time."""
    time_ms = None if run.is_extra else one_off_time_ms(run)
    return run.original_ms if time_ms is None else min(time_ms, run.original_ms)


def is_named_by(run: RunRecord, time_ms: int) -> bool:
    """Return whether an operator's time selects a run: it is the run's slot or, for a later try, the one-off's time."""
    return time_ms == run.slot_ms or (not run.was_requested and time_ms == one_off_time_ms(run))


def number_of(state: JobState, slot_ms: int) -> int:
    """Return which try the run of a slot is, starting at 1."""
    later = last_stored_try(state)
    return later.number if later is not None and later.slot_ms == slot_ms else 1


def number_for_handler(state: JobState, slot_ms: int) -> int:
    """Return the `ctx.try_number` of a running try. Unlike `number_of`, it outlasts a move or a deletion of the job."""
    later = state.facts.later_try
    if later is None or slot_ms not in (later.slot_ms, later.failed_ms):
        return 1
    # An earlier attempt of the run may have stored the next try already.
    return later.number if slot_ms == later.slot_ms else later.number - 1


def checkpoint_of_run(state: JobState, run: RunRecord) -> str | None:
    """Return the JSON text from which an unfinished run continues: its own checkpoint, or that of an earlier try."""
    later = state.facts.later_try
    is_try = later is not None and run.slot_ms in (later.slot_ms, later.failed_ms) and not run.was_requested
    if run.resume_checkpoint is not None or not is_try:
        return run.resume_checkpoint
    return checkpoint_for_try(state, definition_of_run(run))


def checkpoint_for_try(state: JobState, definition: StoredDefinition | None) -> str | None:
    """Return the checkpoint that was left for the last stored try, unless that try has another handler or arguments."""
    later, kept = state.facts.later_try, state.facts.try_checkpoint
    if later is None or kept is None or definition is None:
        return None
    return kept.text if kept.origin == _origin(later, definition) else None


def keeping_checkpoint(later: LaterTry, definition: StoredDefinition | None, text: str | None) -> MetadataChanges:
    """Return the change that leaves a try the checkpoint of the failed run, which had this definition."""
    return {"resume": None if text is None or definition is None else [_origin(later, definition), text]}


def _origin(later: LaterTry, definition: StoredDefinition) -> str:
    """Return a digest of the failed run's slot, handler and arguments.

    With it, no edit of the job needs to remove an outdated checkpoint. Neither does an instance that stores a try
    without knowing the key.
    """
    fields = definition.as_json()
    return short_digest(json.dumps([later.failed_ms, fields["handler"], fields["kwargs"]], sort_keys=True))


def earlier_attempt_may_have_stored_try(run: RunRecord) -> bool:
    """Return whether an earlier attempt of a run may have stored a try. One that was handed over has not."""
    return not run.was_requested and run.attempt - run.handovers > 1


def stored_run(state: JobState, slot_ms: int) -> RunRecord | None:
    """Return the run of a slot, if it is unfinished or the newest one."""
    return next((run for run in (*state.unfinished, state.newest) if run is not None and run.slot_ms == slot_ms), None)


def may_store(state: JobState, run: RunRecord, defined: Schedule) -> bool:
    """Return whether an attempt may store a next try. `defined` is the schedule with which the attempt started.

    The attempt must still hold its run, and the run must not be cancelled. The job must still be a one-off for the same
    time, and have no other slot due.
    """
    if not isinstance(defined, At):
        return False
    current = stored_run(state, run.slot_ms)
    if current is None or not rules.holds(current, run.token) or current.cancel_request is not None:
        return False
    schedule = schedule_of(state)
    has_same_time = state.facts.is_stored and isinstance(schedule, At) and schedule.slot_ms == defined.slot_ms
    # Allow a try if the due slot is this run's own, because that slot cannot start a second run. Release 1.0 made the
    # slot due anew if the job was deleted during the run and put again.
    return has_same_time and state.facts.due_ms in (None, run.slot_ms)


def next_step(
    state: JobState, run: RunRecord, defined: Schedule, policy: RetryPolicy | None, sent_version: str | None
) -> Step:
    """Return what an attempt must write before its run ends. The first case that applies decides.

    | case | step |
    | --- | --- |
    | The next try is stored, but the run was cancelled or may have done its work. | `WITHDRAW_TRY` |
    | The next try is stored. | `NOTHING` |
    | The attempt was cancelled or has lost its run, or the job has another time. | `NOTHING` |
    | The handler wants a try, and one remains. | `STORE_TRY` |
    | An earlier attempt's update may still arrive and be accepted. | `FENCE` |
    | Anything else | `NOTHING` |

    `policy` is None unless the handler wants a try. `sent_version` is the version in this attempt's last update.
    """
    if has_next_try(state, run.slot_ms):
        return Step.WITHDRAW_TRY if _rules_out_a_try(state, run, wants_try=policy is not None) else Step.NOTHING
    if not may_store(state, run, defined):
        return Step.NOTHING
    if policy is not None and number_of(state, run.slot_ms) < policy.tries:
        return Step.STORE_TRY
    is_fenced = state.facts.version == sent_version
    if earlier_attempt_may_have_stored_try(run) and not is_fenced:
        return Step.FENCE
    return Step.NOTHING


def _rules_out_a_try(state: JobState, run: RunRecord, *, wants_try: bool) -> bool:
    """Return whether the run was cancelled, or may have done its work, since its next try was planned."""
    current = stored_run(state, run.slot_ms)
    if current is None:
        return False
    if current.cancel_request is not None or current.was_cancelled or current.status == "success":
        return True
    # The attempt that holds the run wants no further try, as when a takeover has succeeded.
    return not wants_try and rules.holds(current, run.token)


def storing(state: JobState, run: RunRecord, policy: RetryPolicy, now_ms: int) -> MetadataChanges:
    """Return the changes that make a job due for the try after a failed run, which has its latest checkpoint."""
    number = number_of(state, run.slot_ms)
    later = LaterTry(run.slot_ms, max(now_ms, run.slot_ms) + policy.delay_after_ms(number), number + 1, policy.tries)
    changes = removal(run_requests.queued(state, now_ms))  # Queued reruns would repeat the try's work.
    changes |= {"due": later.slot_ms, "expires": None, "retry": list(later)}
    return changes | keeping_checkpoint(later, definition_of_run(run), checkpoint_of_run(state, run))


def withdrawal(state: JobState, now_ms: int) -> MetadataChanges:
    """Return the changes that finish a job instead of running its waiting try."""
    return {"due": None, "expires": now_ms + (state.facts.retention_ms or 0), "retry": None, "resume": None}


def try_guard(state: JobState) -> dict[str, object]:
    """Return the values that the update for any `Step` must expect. That update must also replace the version."""
    return state.facts.expected(*_GUARDED_KEYS)
