"""Decide which of the failed runs in a job's record are *open*, meaning that their work is still missing.

A failure can stay in the record after its work has been done, as when a job with `covers_missed` has since succeeded.
A missed one-off has no run, but counts as a failure too. See `missed_last_slot_ms`.
"""

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import is_waiting_one_off, is_waiting_one_off_in_code, schedule_of
from leaselib._jobs.missing import discards
from leaselib._jobs.missing.covering import times_under_covers_missed
from leaselib._jobs.missing.kinds import has_covers_missed, is_one_off, is_repaired_by_one_run
from leaselib._jobs.pauses.effects import was_delayed
from leaselib._leases.records import IMPORT_RUNNER, JobState, RunRecord
from leaselib.schedules import At


def counts_as_failed(state: JobState) -> bool:
    """Return whether a run has failed, and no success, dismissal, discard or later try has cleared that state since.

    A stored job also counts as failed if its last slot was lost, as when a one-off is missed.
    """
    return (state.facts.has_failed and not discards.closes_all_failures(state)) or has_unrecorded_failure(state)


def kept_failure_slots(state: JobState) -> list[int]:
    """Return the slots of the unsuccessful runs that the record keeps, oldest first."""
    if has_unrecorded_failure(state):
        assert state.newest is not None
        return [*state.facts.failure_slots, state.newest.slot_ms]
    return state.facts.failure_slots


def has_unrecorded_failure(state: JobState) -> bool:
    """Return whether the newest run failed under an old version of leaselib, which did not write `failures`.

    The job's registration then adds the run to `failures`. See `edits.record_failure_of_old_release`.
    """
    newest = state.newest
    # Those versions stored neither a job's definition nor the schedule that `leaselib import` adds. If the record has
    # either, it was written by a newer version, which records its failures.
    records_outcomes = state.facts.is_defined or registry.IMPORTED_SCHEDULE_KEY in state.metadata
    if newest is None or records_outcomes or newest.rerun_of_ms is not None:
        return False
    if newest.runner == IMPORT_RUNNER:  # An import lists its open failures too, but adds no schedule for a one-off.
        return False
    return newest.status in ("failed", "interrupted") and newest.slot_ms not in state.facts.failure_slots


def may_have_open_failures(state: JobState) -> bool:
    """Return False if the record alone shows that the job has no failed slots."""
    return _may_keep_open_failures(state) or bool(state.facts.failed_ranges)


def _may_keep_open_failures(state: JobState) -> bool:
    if not kept_failure_slots(state):
        return False
    if is_waiting_one_off(state) or is_waiting_one_off_in_code(state) or (state.unfinished and is_one_off(state)):
        return False  # Another try of the same work is waiting or running.
    if counts_as_failed(state):
        return True
    # A run has succeeded since. That leaves the failures open only if each slot needs its own call.
    return not is_repaired_by_one_run(state)


def find_open_failures(state: JobState, failures: list[RunRecord], last_success: RunRecord | None) -> list[RunRecord]:
    """Return the failures whose work is still missing."""
    if not _may_keep_open_failures(state):
        return []
    slot_failures = _failures_of_slots(failures)
    if has_covers_missed(state):  # One success makes up for all failures, so at most the last one is open.
        covered = times_under_covers_missed(state, last_success)
        if slot_failures and slot_failures[-1].slot_ms in covered:
            return []
        return slot_failures[-1:]
    schedule = schedule_of(state)
    if isinstance(schedule, At) and last_success is not None and last_success.slot_ms >= schedule.slot_ms:
        # The one-off has succeeded. It can still have later failures, if it was then stored again for a past time.
        return [run for run in slot_failures if run.original_ms > last_success.slot_ms]
    return slot_failures


def _failures_of_slots(failures: list[RunRecord]) -> list[RunRecord]:
    """Return the failures that have left the work of a scheduled slot undone."""
    extra_runs = {run.slot_ms for run in failures if run.is_extra}
    slot_failures = []
    for run in failures:
        if run.original_ms in extra_runs:
            continue  # Neither an extra run nor its rerun does the work of a slot.
        if run.was_cancelled and run.rerun_of_ms is not None:
            continue  # A cancelled rerun leaves its slot as it was.
        slot_failures.append(run)
    return slot_failures


def awaits_its_time(state: JobState, now_ms: int) -> bool:
    """Return whether a job is a one-off that will run anyway, so that a rerun would do its work twice."""
    if is_waiting_one_off_in_code(state):
        return missed_last_slot_ms(state, now_ms) is None  # Unlike a stored one, it does not run however late it is.
    return is_waiting_one_off(state)


def missed_last_slot_ms(state: JobState, now_ms: int) -> int | None:
    """Return a schedule's last slot, such as a one-off's time, if it is missed or overdue and no run has followed."""
    facts = state.facts
    skip, schedule = facts.last_skip, schedule_of(state)
    if facts.due_ms is None and skip is not None and skip.reason == "missed":
        slot_ms = skip.slot_ms  # An instance has given it up, and no slot has become due since.
    elif facts.is_stored or facts.has_deleted_runs:
        return None  # The lack of a run proves nothing here, because the run may have been deleted.
    elif isinstance(schedule, At) and now_ms > schedule.slot_ms + (facts.overdue_after_ms or 0):
        # The one-off is overdue. It may not be listed as lost, as when the job was first registered after its time.
        slot_ms = schedule.slot_ms
        if was_delayed(facts, slot_ms, now_ms) and (facts.due_ms is not None or facts.delay is not None):
            return None  # It waits for the end of a pause, or for an instance after that.
    else:
        return None
    if state.newest is not None and state.newest.slot_ms >= slot_ms:
        return None
    return slot_ms
