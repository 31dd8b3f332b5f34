"""Take failed runs off a job's record once their slots are done or dismissed.

For example, the run of 09:00 fails, and so does its rerun at 09:20. The record then lists both runs. Closing the slot
09:00 removes both, and the job no longer counts as failed.

Two stored fields are involved. `failures` lists the failed runs. `failed` says only that the job's *latest* outcome is
a failure. So if 08:00 had failed too, it would stay in `failures` and need a rerun, but `failed` would still be
cleared, just as if 09:00 had succeeded at once.
"""

from collections.abc import Mapping
from typing import NamedTuple

from leaselib._jobs.missing import ranges
from leaselib._leases import rules
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import JobState, RunRecord


class _Failure(NamedTuple):
    """An entry of a job's list of failed runs.

    Attributes:
        run_ms: The slot of the failed run, which is what the list stores.
        original_ms: The slot whose work that run was to do.
        run: The run, or None if it has been deleted or the caller did not read it.
    """

    run_ms: int
    original_ms: int
    run: RunRecord | None

    @property
    def is_rerun(self) -> bool:
        return self.run_ms != self.original_ms


def close_failures(
    state: JobState, runs: Mapping[int, RunRecord], done_slots: set[int], *, extra_runs_before_ms: int
) -> MetadataChanges:
    """Return the changes that drop the failures of `done_slots`, and redundant failed reruns.

    Failed extra runs before `extra_runs_before_ms` are dropped too. They are not missing work.
    """
    closed_slots = set(done_slots)
    for extra_run in runs.values():
        if extra_run.slot_ms < extra_runs_before_ms and extra_run.is_extra:
            closed_slots.add(extra_run.slot_ms)

    listed = _listed_failures(state, runs)
    still_open = [failure for failure in listed if failure.original_ms not in closed_slots]
    kept = _without_redundant_reruns(state, still_open)
    if kept == listed:
        return {}

    changes: MetadataChanges = {"failures": [failure.run_ms for failure in kept] or None}
    is_last_failure_closed = listed[-1].original_ms in closed_slots
    last_done_ms = max(done_slots, default=rules.MIN_TIME_MS)
    has_later_failure = any(failure.original_ms >= last_done_ms for failure in kept)
    if is_last_failure_closed and not has_later_failure:
        changes["failed"] = None  # Older failures may remain, but none is the latest outcome.
    return changes


def _listed_failures(state: JobState, runs: Mapping[int, RunRecord]) -> list[_Failure]:
    """Match the job's list of failed runs with the runs that the caller has read."""
    listed = []
    for run_ms in state.facts.failure_slots:
        run = runs.get(run_ms)
        # Only the run itself shows whether it was a rerun. If the run is unavailable, treat it as a scheduled run, so
        # that its entry is not dropped as a redundant rerun.
        original_ms = run_ms if run is None else run.original_ms
        listed.append(_Failure(run_ms, original_ms, run))
    return listed


def _without_redundant_reruns(state: JobState, failures: list[_Failure]) -> list[_Failure]:
    """Omit a failed rerun if an earlier uncancelled failure, or a range of missing slots, already lists its slot.

    The list of failures has a size limit, so repeated reruns of one slot could otherwise push other slots off it. But
    always keep the newest failed rerun, and a cancelled rerun that is the last failure of its slot.
    """
    newest_rerun_ms = max((failure.run_ms for failure in failures if failure.is_rerun), default=None)
    last_try_of = {failure.original_ms: failure for failure in failures}
    kept = []
    listed_by_kept_failure: set[int] = set()
    for failure in failures:
        slot_ms, run = failure.original_ms, failure.run
        if run is None or slot_ms == run.slot_ms:
            is_needed = True  # It is not known to be a rerun.
        elif failure.run_ms == newest_rerun_ms:
            # The newest failed rerun may have the job's latest error. It also tells the next repair after which slot to
            # begin. See `Review.slot_of_last_failed_rerun_ms`.
            is_needed = True
        elif run.was_cancelled and failure == last_try_of[slot_ms]:
            is_needed = True  # It shows that the slot was cancelled, so that repairs omit the slot.
        else:
            is_needed = slot_ms not in listed_by_kept_failure and not ranges.contains(state, slot_ms)
        if not is_needed:
            continue
        kept.append(failure)
        if run is not None and not run.was_cancelled:
            listed_by_kept_failure.add(slot_ms)
    return kept
