"""Delete the jobs whose retention has ended.

A finished stored job is kept for as long as it has missing work, or for `GRACE_MS` if an operator has cancelled all of
that work. It is also kept while it has work in doubt. If a job is deleted with missing work, a warning names that work.
The retention of a named one-off that was started early counts from its original time, for which a put may still come.

A job leaves the store in two steps. First, its record gets an `expires` time, normally in one of these ways:

- The last slot of a stored job starts or is given up. Its retention starts then, and an edit restarts it.
- A job's definition is deleted, as by `delete_job` (`registry.deletion`). Its record and runs remain for now, so that
  the store can still refuse late claims.
- A job in code is *hidden*, because it seems to be gone from the code (`registry.hiding`). It keeps its definition in
  case its program returns, and expires after `DROPPED_JOB_RETENTION_MS`.

In the last two cases, the record's key "removed" says when that happened. Once a job has *expired*, this module asks
the store to delete its record and runs. The store refuses if the job is running, or if a late claim could repeat a run.
"""

from collections.abc import Iterator, Sequence
from itertools import batched

from leaselib._engine.runtime.housekeeping.scan import BATCH_SIZE, Scan
from leaselib._jobs.definitions.registry import DROPPED_JOB_RETENTION_MS, deletion, handler_name_of
from leaselib._jobs.definitions.slots import schedule_of
from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.review import Review
from leaselib._jobs.one_offs import run_requests
from leaselib._jobs.one_offs.generated_names import was_enqueued
from leaselib._leases import rules
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import JobState
from leaselib._leases.requests import DeleteExpiredJob, FindJobs
from leaselib._monitoring.definitions import DefinedJob
from leaselib._operations.repair.job_plan import plan_job
from leaselib._operations.reviews import SEARCHED_RUNS, read_reviews
from leaselib._operations.selection import Selection
from leaselib._util.logs import get_logger

MAX_DELETIONS = 100_000
GRACE_MS = 30 * 86_400_000
"""How long a finished stored job outlives its retention if its only missing work was cancelled."""
RECHECK_MS = 86_400_000
"""How often an expired job with missing work is examined, because it may have been repaired or dismissed."""
_JOBS_PER_REVIEW = 25
_WITH_MISSING_WORK = Selection(state="missing")

_log = get_logger("leaselib.store")


def delete_expired_jobs(scan: Scan) -> None:
    """Delete expired jobs for as long as the scan may continue."""
    expired = scan.store.indexed_jobs(FindJobs("expires", max_ms=scan.now_ms), MAX_DELETIONS)
    for names in batched(expired, BATCH_SIZE):
        if not scan.should_continue():
            return
        _delete_batch(scan, names)


def _delete_batch(scan: Scan, names: Sequence[str]) -> None:
    """Delete expired jobs, except those with a queued rerun, and stored jobs with work missing or in doubt."""
    with_queued_rerun = set()
    spared_until: dict[str, int] = {}
    to_review = []
    for state in scan.store.job_states(names, 1).values():
        if not isinstance(state, JobState):
            continue  # An unreadable record shows no reason to keep the job.
        if run_requests.queued(state, scan.now_ms):
            with_queued_rerun.add(state.job)
        if state.facts.is_stored and doubt.of_job(state):
            spared_until[state.job] = scan.now_ms + RECHECK_MS
        elif (kept_until_ms := _end_of_early_start_ms(state)) > scan.now_ms:
            spared_until[state.job] = kept_until_ms
        elif _WITH_MISSING_WORK.matches(state) and not _is_deleted_stored_job(state):
            to_review.append(state)

    missing_work: dict[str, str] = {}
    for review in _read_reviews(scan, to_review):
        description = _describe_missing_work(scan, review)
        if not description:
            continue
        missing_work[review.state.job] = description
        if review.state.facts.is_stored:
            is_all_cancelled = review.cancelled_slots().issuperset(review.work(scan.now_ms).end_slots)
            kept_until_ms = _end_of_grace_ms(review, scan.now_ms) if is_all_cancelled else rules.MAX_TIME_MS
            if kept_until_ms > scan.now_ms:
                spared_until[review.state.job] = min(kept_until_ms, scan.now_ms + RECHECK_MS)
    _postpone(scan, spared_until)

    kept = with_queued_rerun | spared_until.keys()
    refused = _delete(scan, [name for name in names if name not in kept], missing_work)
    _prepare_deletion(scan, refused)


def _end_of_early_start_ms(state: JobState) -> int:
    """Return when a one-off would have expired if `run_now` had not started it early, or 0 for any other job."""
    facts = state.facts
    if facts.early_start is None or not facts.is_stored or was_enqueued(state):
        return 0
    return facts.early_start.original_ms + (facts.retention_ms or 0)


def _read_reviews(scan: Scan, states: list[JobState]) -> Iterator[Review]:
    for batch in batched(states, _JOBS_PER_REVIEW):
        yield from read_reviews(scan.store._bind(), batch, SEARCHED_RUNS)


def _is_deleted_stored_job(state: JobState) -> bool:
    """Return whether `delete_job` has deleted a job's definition, and so has already named its missing work."""
    return not state.facts.is_defined and state.newest is not None and handler_name_of(state.newest) is not None


def _describe_missing_work(scan: Scan, review: Review) -> str:
    """Name a job's failed and lost slots. The text is empty if there are none, or if they need no rerun."""
    plan = plan_job(review, scan.fleet, scan.now_ms)
    if plan is not None and plan.rule == "succeeded-since":
        return ""
    return review.describe_missing_work(scan.now_ms)


def _end_of_grace_ms(review: Review, now_ms: int) -> int:
    """Return when a stored job whose missing work was cancelled is deleted.

    The grace follows the job's retention, which normally counts from when its last slot started or was lost.
    `_postpone` overwrites `expires`, so estimate that moment as the latest of the times that are still known.
    """
    facts, schedule = review.state.facts, schedule_of(review.state)
    start_times = (rules.first_start_ms(run) for run in review.failures if not run.was_requested)
    last_slot_ms = None if schedule is None else schedule.latest_ms(now_ms)
    times = [facts.since_ms, facts.lost_at_ms, last_slot_ms, *start_times]
    return max(filter(None, times), default=0) + (facts.retention_ms or 0) + GRACE_MS


def _postpone(scan: Scan, expiry_by_job: dict[str, int]) -> None:
    updates: list[tuple[DefinedJob, MetadataChanges]] = []
    for job in scan.read(expiry_by_job):
        if job.state.facts.expires_ms is not None:  # Otherwise the job has meanwhile been made due again.
            updates.append((job, {"expires": expiry_by_job[job.state.job]}))
    scan.update(updates)


def _delete(scan: Scan, names: list[str], missing_work: dict[str, str]) -> list[str]:
    """Delete jobs and name their missing work. Return the names of those that may remain."""
    refused = []
    responses = scan.store.send_batch([DeleteExpiredJob(name) for name in names])
    for name, response in zip(names, responses, strict=True):
        is_deleted = response is True
        may_be_deleted = response is not False  # After an error, the outcome is unknown.
        if not is_deleted:
            refused.append(name)
        if may_be_deleted and name in missing_work:
            verb = "was" if is_deleted else "may have been"
            _log.warning(
                "Job %r has expired, and %s deleted with its missing work: %s.", name, verb, missing_work[name]
            )
    return refused


def _prepare_deletion(scan: Scan, refused: list[str]) -> None:
    """Clear the definitions and overrides that keep expired jobs in the store, so that a later scan can delete them.

    The store does not delete a job in code that has a definition or a schedule override, because a late claim could
    revive it. Remove both once the job has been gone for `DROPPED_JOB_RETENTION_MS`. For a hidden job, that time has
    passed when it expires. A job whose definition was deleted expires sooner, so check when it was removed.
    """
    updates: list[tuple[DefinedJob, MetadataChanges]] = []
    for job in scan.read(refused):
        facts = job.state.facts
        removed_for_ms = scan.now_ms - job.state.metadata.get("removed", scan.now_ms)
        has_old_override = facts.override_schedule is not None and removed_for_ms >= DROPPED_JOB_RETENTION_MS
        # `facts.is_dropped` means that the job is hidden. `job.dropped` confirms that no running instance has it.
        if job.dropped and facts.is_dropped:
            updates.append((job, {**deletion(job.state.metadata, scan.now_ms), "schedule": None}))
        elif has_old_override and not facts.is_defined:
            updates.append((job, {"schedule": None}))
    scan.update(updates)
