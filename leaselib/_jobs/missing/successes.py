"""How successful runs change a job's list of missing work.

"The list" is three places in the job's record: the ranges of missing slots, the last skip and the failed runs. A
success takes its own slot off the list, or the slot that it reran. It can also make up for other slots, as with
`covers_missed`. `covering` finds those, and they are taken off the list too.

A rerun begins as a run request (see `_jobs.one_offs.run_requests`). The request stays in the record after its run has
ended, to show which slot that run was to repair. This module applies the outcome, and deletes such an *ended request*
unless a caller is waiting for it.

An instance passes its job's schedule as `custom_schedule`, because a custom one cannot be rebuilt from the record.
"""

from leaselib._jobs.missing import closing, ranges
from leaselib._jobs.missing.covering import cover, cover_all_before, done_until_ms, serves_single_call
from leaselib._jobs.missing.kinds import WorkKind, has_covers_missed
from leaselib._jobs.missing.known_runs import KnownRuns
from leaselib._jobs.one_offs import run_requests
from leaselib._leases import rules
from leaselib._leases.metadata import REPAIRED, MetadataChanges, removal
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import Schedule


def record_successes(state: JobState, runs: KnownRuns, custom_schedule: Schedule | None) -> MetadataChanges:
    """Return the changes that take the work of these runs off the list, and delete the requests that have ended."""
    changes = _unlist_own_slots(state, runs, custom_schedule)
    for key, request in run_requests.ended(state).items():
        if request.is_queued:  # A caller that waits removes its own request.
            changes |= removal([key])
    if runs.last_success is not None:
        changes |= _unlist_covered_slots(runs.last_success, before=state, after=with_changes(state, changes))
    return changes


def _unlist_covered_slots(success: RunRecord, *, before: JobState, after: JobState) -> MetadataChanges:
    """Return the changes that drop the other slots which a success has made up for.

    `before` and `after` are the job before and after its ended run requests were deleted. One rerun, the *single call*,
    repairs all slots of a function without `ctx`, and only its request shows that. So look for the request in `before`.
    """
    changes: MetadataChanges = {}
    if serves_single_call(before, success):
        changes = cover_all_before(after, done_until_ms(success))
    return changes | cover(with_changes(after, changes), success, covers_missed=has_covers_missed(before))


def _unlist_own_slots(state: JobState, runs: KnownRuns, custom_schedule: Schedule | None) -> MetadataChanges:
    """Return the changes that take the slots which were run or rerun successfully off the list."""
    repaired_slots = _slots_repaired_on_request(state, runs)
    changes = ranges.remove(state, repaired_slots, custom_schedule)

    skip = state.facts.last_skip
    if skip is not None and skip.slot_ms in repaired_slots and skip.reason != REPAIRED:
        changes["skipped"] = list(skip._replace(reason=REPAIRED))

    done_slots = repaired_slots | _slots_done_by_successes(runs)
    last_success_ms = rules.MIN_TIME_MS if runs.last_success is None else runs.last_success.slot_ms
    changes |= closing.close_failures(state, runs.by_slot, done_slots, extra_runs_before_ms=last_success_ms)
    return changes


def _slots_repaired_on_request(state: JobState, runs: KnownRuns) -> set[int]:
    """Return the slots that an ended request was to repair, and whose work is now done.

    Take the slots from the requests, because two kinds of run do not show which slot they repair. One is the extra run
    that repairs a job with `covers_missed`. The other is a dead run that was continued on request.

    If a request's run has been deleted, its outcome is unknown, so it does not count as a success.
    """
    done_slots = _slots_done_by_successes(runs)
    successful_runs = {run.slot_ms for run in runs.successes}
    repaired_slots = set()
    for run_ms, slot_ms in ended_reruns(state):
        has_run_succeeded = run_ms in successful_runs
        was_run_repaired = run_ms in done_slots  # It failed, and was rerun in turn.
        was_slot_done_anyway = slot_ms in done_slots
        if has_run_succeeded or was_run_repaired or was_slot_done_anyway:
            repaired_slots.add(slot_ms)
    return repaired_slots


def _slots_done_by_successes(runs: KnownRuns) -> set[int]:
    """Return for each success the slot that it reran, or else its own."""
    return {run.original_ms for run in runs.successes}


def ended_reruns(state: JobState) -> list[tuple[int, int]]:
    """Return for each ended request the slot of its run, and the slot that this run was to repair."""
    pairs = []
    for request in run_requests.ended(state).values():
        if request.rerun_of_ms is not None:
            assert request.slot_ms is not None
            pairs.append((request.slot_ms, request.rerun_of_ms))
    return pairs


def is_listed(state: JobState, run: RunRecord, custom_schedule: Schedule | None) -> bool:
    """Return whether a run's own slot is listed as missing, as when an instance gave it up before the run started."""
    if not any(entry.first_ms <= run.slot_ms <= entry.last_ms for entry in state.facts.missing_ranges):
        return False  # The usual case needs no schedule, which may be the user's code.
    return any(span.has(run.slot_ms) for span in ranges.spans_of(state, custom_schedule))


def record_late_success(
    state: JobState, run: RunRecord, custom_schedule: Schedule | None, kind: WorkKind
) -> MetadataChanges:
    """Return the changes for work that was listed as missing, but has been done after all.

    Either the handler succeeded after the store had ended its run as unsuccessful, or the slot `is_listed` but has run.
    """
    done_slots = {run.original_ms}
    changes = closing.close_failures(state, {run.slot_ms: run}, done_slots, extra_runs_before_ms=rules.MIN_TIME_MS)
    for key, request in run_requests.queued(state, run.slot_ms).items():  # They never expire, so any time will do.
        if request.rerun_of_ms == run.original_ms:
            changes |= removal([key])  # It would repeat the work.
    changes |= ranges.remove(state, done_slots, custom_schedule)
    success = run._replace(status="success")
    changes |= cover(with_changes(state, changes), success, covers_missed=kind == "covers-missed")

    after = with_changes(state, changes).facts
    has_missing_work = bool(after.failure_slots or after.missing_ranges)
    if kind == "no-context" and has_missing_work and done_until_ms(run) > (after.done_until_ms or 0):
        # A repair dismisses the slots before the last success of a function without `ctx`. The history may show this
        # run as unsuccessful, so save the time of the success in the record.
        changes["done_until"] = done_until_ms(run)
    return changes
