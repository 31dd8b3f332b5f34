"""Drop the missing work that a success *covers*: the work of other slots, which it has done besides its own.

| job | a success covers | see |
| --- | --- | --- |
| without `ctx` | all earlier slots, but only once a repair has been requested (see below) | `serves_single_call` |
| with `covers_missed` | all earlier slots, unless the success is a rerun | `times_under_covers_missed` |
| one-off | its earlier tries, but not the slots from a time when it recurred | `_cover_earlier_tries` |
| one-off in code that was moved | also its time in code | `_cover_time_in_code` |
| any other | nothing | |

All calls of a function without `ctx` are alike, so a repair requests one rerun for all its slots: the *single call*.
This module recognizes such a job by the run request for that call, so until a repair its successes cover nothing. In
contrast, the success of a one-off or of a job with `covers_missed` covers other slots without any repair.
"""

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import read_schedule, schedule_of
from leaselib._jobs.missing import ranges
from leaselib._jobs.missing.kinds import is_repaired_by_one_run
from leaselib._jobs.one_offs import later_tries, run_requests
from leaselib._leases import rules
from leaselib._leases.metadata import MetadataChanges, removal
from leaselib._leases.records import IMPORT_RUNNER, JobState, RunRecord
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import At


def cover(state: JobState, run: RunRecord | None, *, covers_missed: bool) -> MetadataChanges:
    """Return the changes that drop the lost slots and queued reruns whose work a run has done besides its own."""
    if run is None or run.status != "success":
        return {}
    if serves_single_call(state, run):
        return cover_all_before(state, done_until_ms(run))
    if covers_missed:
        covered = times_under_covers_missed(state, run)
        return _drop_covered(state, covered, lost_times=covered)
    facts = state.facts
    if not (facts.missing_ranges or facts.failure_slots or facts.run_requests):
        return {}  # Nothing is listed or requested, so do not spend time on decoding the schedule.
    changes = _cover_earlier_tries(state, run)
    return changes | _cover_time_in_code(with_changes(state, changes), run)


# Functions without `ctx`


def serves_single_call(state: JobState, run: RunRecord) -> bool:
    """Return whether a run has succeeded after the slot for which a single call was requested.

    The run need not be the requested rerun, because all calls of the function do the same work.
    """
    if run.status != "success":
        return False
    return any(slot_ms < done_until_ms(run) for slot_ms in run_requests.single_call_slots(state))


def done_until_ms(success: RunRecord) -> int:
    """Return the time before which a function without `ctx` has done the work of all slots, given a success."""
    was_imported = success.runner == IMPORT_RUNNER  # Its start is that of the import, which has done no work.
    if success.attempt == 1 or was_imported:
        return success.slot_ms
    # A later attempt calls the function again, so it also does the work of the slots that were lost before its start.
    return max(success.slot_ms, success.start_of_attempt_ms(success.attempt))


def cover_all_before(state: JobState, until_ms: int) -> MetadataChanges:
    """Return the changes that drop all missing work before a time."""
    covered = range(rules.MIN_TIME_MS, until_ms)
    changes = _drop_covered(state, covered, lost_times=covered)
    if state.facts.has_failed and not with_changes(state, changes).facts.failure_slots:
        changes["failed"] = None
    return changes


# Jobs with `covers_missed`


def times_under_covers_missed(state: JobState, success: RunRecord | None) -> range:
    """Return the times of the slots whose work a success has done, given that its job has `covers_missed`."""
    if success is None:
        return range(0)
    if success.rerun_of_ms is not None:
        # `covers_missed` does not apply to a rerun. But if the job is also a one-off, its earlier tries are covered.
        return _times_of_earlier_tries(state, success)
    return range(rules.MIN_TIME_MS, success.slot_ms)


# One-offs


def _cover_earlier_tries(state: JobState, success: RunRecord) -> MetadataChanges:
    covered = _times_of_earlier_tries(state, success)
    if not covered:
        return {}
    # A one-off loses only the slot of its current try. Any other lost slots are from a time when the job recurred.
    try_ms = covered.start
    later = later_tries.last_stored_try(state)
    if later is not None and later.slot_ms in covered:
        try_ms = later.slot_ms
    return _drop_covered(state, covered, lost_times=range(try_ms, try_ms + 1))


def _times_of_earlier_tries(state: JobState, success: RunRecord) -> range:
    """Return the period from a one-off's scheduled time to its success. It is empty for a recurring job."""
    schedule = schedule_of(state)
    if not isinstance(schedule, At):
        return range(0)
    return range(schedule.slot_ms, success.slot_ms)


def _cover_time_in_code(state: JobState, success: RunRecord) -> MetadataChanges:
    """Drop the slot from which a one-off in code was moved, once it has succeeded for its new time."""
    moved_to, in_code = schedule_of(state), read_schedule(registry.schedule_in_code(state.metadata))
    if not isinstance(moved_to, At) or not isinstance(in_code, At):
        return {}
    is_for_new_time = success.slot_ms >= moved_to.slot_ms and success.rerun_of_ms in (None, moved_to.slot_ms)
    if in_code.slot_ms >= moved_to.slot_ms or not is_for_new_time:
        return {}
    covered = range(in_code.slot_ms, in_code.slot_ms + 1)
    return _drop_covered(state, covered, lost_times=covered)


# All kinds of job


def _drop_covered(state: JobState, covered: range, lost_times: range) -> MetadataChanges:
    """Return the changes that drop the ranges that end in `lost_times`, and the reruns and failures in `covered`."""
    kept = [entry for entry in state.facts.missing_ranges if entry.last_ms not in lost_times]
    changes = ranges.replace(state.facts, kept)
    changes |= _drop_queued_reruns(with_changes(state, changes), covered)
    changes |= _drop_failures(state, covered)
    return changes


def _drop_queued_reruns(state: JobState, covered: range) -> MetadataChanges:
    changes: MetadataChanges = {}
    for key, request in run_requests.queued(state, covered.stop).items():  # They never expire, so any time will do.
        slot_ms = request.rerun_of_ms
        if slot_ms is None or slot_ms not in covered:
            continue
        if not ranges.contains(state, slot_ms):  # A slot that stays listed keeps its rerun.
            changes |= removal([key])
    return changes


def _drop_failures(state: JobState, covered: range) -> MetadataChanges:
    if is_repaired_by_one_run(state):
        # Keep the failures for their tracebacks. `failed_runs.find_open_failures` does not count them as missing work.
        return {}
    remaining = [slot_ms for slot_ms in state.facts.failure_slots if slot_ms not in covered]
    if remaining == state.facts.failure_slots:
        return {}
    return {"failures": remaining or None}
