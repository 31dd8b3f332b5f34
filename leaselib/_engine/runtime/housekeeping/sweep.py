"""Index the failed slots that an earlier release has left. `_monitoring.sweep` decides when that is necessary."""

from leaselib._engine.runtime.housekeeping.scan import Scan, Walk
from leaselib._jobs.missing import edits, kinds
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.records import JobState
from leaselib._leases.requests import Change, GetJobStates, IndexedJob, PutEntry
from leaselib._monitoring.sweep import ENTRY_NAME, pending_sweep
from leaselib._operations.reviews import read_review
from leaselib._operations.updates import update_jobs
from leaselib.errors import StoreError


def continue_sweep(scan: Scan) -> None:
    """Read the next jobs of a pending sweep, and save its progress."""
    sweep = pending_sweep(scan.fleet, scan.entries)
    if sweep is None:
        return
    walk = Walk(scan, "all", IndexedJob(0, sweep.after))
    for names in walk:
        if not _copy_failed_slots(scan, names):
            break
    progress = sweep._replace(after=walk.position.job, finished=walk.finished)
    scan.store.send_request(PutEntry(EntryKind.OVERDUE_SCAN, ENTRY_NAME, progress.encode()))


def _copy_failed_slots(scan: Scan, names: list[str]) -> bool:
    """Copy the failed slots of some jobs to their ranges. Return False if the next scan must try these jobs again."""

    def needs_copying(state: JobState) -> bool:
        return edits.may_need_copying(state) and kinds.of_job(state, scan.fleet) == "each-slot"

    def plan(state: JobState, _now_ms: int) -> Change | None:
        if not needs_copying(state) or not scan.should_continue():
            return None
        return edits.copy_failed_slots(state, read_review(scan.store._bind(), state))

    records = scan.store.send_request(GetJobStates(tuple(names)))
    plans = {state.job: plan for state in records if isinstance(state, JobState) and needs_copying(state)}
    results = update_jobs(scan.store._bind(), plans)
    return not any(isinstance(result, StoreError) for result in results.values())
