"""Take *discarded* runs, whose exceptions match their handler's `discard_on`, off a job's missing work.

The store lists such a run under `failures` like any other, but the run's payload marks it as discarded. The mark is
stored together with the outcome, so every review applies it, even if the instance dies before it updates the record.

A discard dismisses the run's own slot. For a one-off, that includes the earlier tries. Other slots stay missing.
"""

from leaselib._jobs.missing import ranges
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.missing.known_runs import KnownRuns
from leaselib._leases import rules
from leaselib._leases.metadata import REPAIRED, MetadataChanges
from leaselib._leases.records import JobState, RunRecord
from leaselib.schedules import Schedule


def is_newest_listed(state: JobState) -> bool:
    """Return whether the job's newest run was discarded, but is still listed as a failure."""
    newest = state.newest
    return newest is not None and newest.slot_ms in state.facts.failure_slots and newest.was_discarded


def closes_all_failures(state: JobState) -> bool:
    """Return whether the record and the newest run alone show that a discard leaves the job without a failure."""
    if not is_newest_listed(state):
        return False
    assert state.newest is not None
    return len(state.facts.failure_slots) == 1 or _ends_one_off(state, state.newest)


def record_discards(state: JobState, runs: KnownRuns, custom_schedule: Schedule | None) -> MetadataChanges:
    """Return the changes that drop the listed runs which were discarded, and the earlier failures of the same work."""
    listed = {run_ms: runs.by_slot.get(run_ms) for run_ms in state.facts.failure_slots}
    discarded = [run for run in listed.values() if run is not None and run.was_discarded]
    if not discarded:
        return {}
    # A rerun that has failed after the discard makes its slot missing again, so close each slot only up to a time.
    closed_until_ms = {run.original_ms: run.slot_ms for run in discarded}
    all_until_ms = max((run.slot_ms for run in discarded if _ends_one_off(state, run)), default=rules.MIN_TIME_MS)
    kept = []
    closed_slots = set(closed_until_ms)
    for run_ms, run in listed.items():
        slot_ms = run_ms if run is None else run.original_ms
        if run_ms > closed_until_ms.get(slot_ms, all_until_ms):
            kept.append(run_ms)
            closed_slots.discard(slot_ms)

    changes = ranges.remove(state, closed_slots, custom_schedule)
    changes["failures"] = kept or None
    success_ms = rules.MIN_TIME_MS if runs.last_success is None else runs.last_success.slot_ms
    if not any(run_ms > success_ms for run_ms in kept):  # A discard does not end the state of an earlier failure.
        changes["failed"] = None
    skip = state.facts.last_skip
    if skip is not None and skip.slot_ms in closed_slots:
        changes["skipped"] = list(skip._replace(reason=REPAIRED))
    return changes


def _ends_one_off(state: JobState, run: RunRecord) -> bool:
    return is_one_off(state) and not run.is_extra
