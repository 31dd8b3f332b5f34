"""The rules for a job's own record: trimming, outcomes, due times, metadata updates and deletion.

*Trimming* deletes a job's oldest runs, to limit its history. A *purge* is an operator's deletion of a job's runs. The
*watermark* is the highest slot whose run was ever trimmed or purged. Its stored name is `floor_ms`, or `floor` on
Redis.

A deleted run must never start again. The job's record therefore has the watermark, and up to two ranges that contain
all deleted slots. The ranges matter only when the store's clock has run ahead and been set back: the watermark is then
in the future, and the slots outside the ranges may still start.

The ranges are stored as one flat, sorted list of their inclusive bounds. For example, `[100, 300, 9000, 9200]` stands
for the slots from 100 to 300 and from 9000 to 9200. The gap between them has no deleted run, and the watermark is 9200.
"""

from collections.abc import Mapping, Sequence

from leaselib._leases.enums import Outcome
from leaselib._leases.metadata import (
    LastSkip,
    MetadataChanges,
    last_local_time_of,
    last_skip_of,
    pause_of,
    request_change,
    run_requests_of,
    schedule_override_of,
)
from leaselib._leases.records import ClaimRequest, JobRecord, JobState, RunRecord
from leaselib._leases.rules.limits import (
    LATE_TOLERANCE_MS,
    MAX_KEPT_FAILURES,
    MIN_GAP_MS,
    MIN_TIME_MS,
    TRIM_BATCH,
    TRIM_MARGIN_MS,
    horizon_ms,
)
from leaselib._leases.run_input import RERUN_INPUT_PREFIX

_MAX_RANGES = 2


def trim_before_ms(request: ClaimRequest, now_ms: int) -> int:
    """Return the slot before which ended runs may be trimmed, because any claim for them would be too late."""
    return now_ms - request.keep_ms - LATE_TOLERANCE_MS - TRIM_MARGIN_MS


def trim_limit(request: ClaimRequest, job: JobRecord) -> int:
    """Return how many of the oldest ended runs are candidates for trimming if the claim starts a new run."""
    excess = job.ended - request.history_size
    if excess <= 0:
        return 0
    # Kept failures are among the candidates but are not trimmed. They must not fill the batch, or trimming would stop.
    return min(TRIM_BATCH + len(kept_failures(request, job)), excess)


def kept_failures(request: ClaimRequest, job: JobRecord) -> list[int]:
    """Return the slots of the unsuccessful runs that are not trimmed, however many runs have followed them."""
    if request.history_size == 0:
        return []
    return job.metadata.get("failures", [])[-request.history_size :]


def is_original_success(run: RunRecord) -> bool:
    """Return whether a run succeeded and is not a rerun. Trimming keeps the newest such run."""
    return run.status == "success" and not (run.run_input or "").startswith(RERUN_INPUT_PREFIX)


def trimmed_ranges(job: JobRecord) -> list[int]:
    """Return the bounds of the ranges that contain all deleted slots, as `[first, last, first, last]`."""
    bounds = job.metadata.get("ran", [])
    if job.floor_ms is None:
        return bounds
    # The watermark can be raised without an update of the ranges. It always ends the last range.
    if not bounds:
        return [MIN_TIME_MS, job.floor_ms]
    if bounds[-1] < job.floor_ms:
        return _extend_last_range(bounds, job.floor_ms)
    return bounds


def _extend_last_range(bounds: list[int], last_ms: int) -> list[int]:
    return [*bounds[:-1], last_ms]


def may_have_run(job: JobRecord, slot_ms: int, now_ms: int) -> bool:
    """Return whether a slot without a stored run may have had one that was deleted."""
    if job.floor_ms is None or slot_ms > job.floor_ms:
        return False
    if job.floor_ms <= horizon_ms(now_ms):
        return True
    bounds = trimmed_ranges(job)
    first_slots_ms = bounds[::2]
    last_slots_ms = bounds[1::2]
    ranges = zip(first_slots_ms, last_slots_ms, strict=True)
    return any(first_ms <= slot_ms <= last_ms for first_ms, last_ms in ranges)


def record_trimmed(job: JobRecord, slots: tuple[int, ...], *, purged: bool = False) -> JobRecord:
    """Return the job with the deleted slots added to its watermark and ranges."""
    if not slots:
        return job
    first_ms = min(slots)
    last_ms = max(slots)
    if not purged and job.floor_ms is not None and job.floor_ms < first_ms and last_ms <= job.floor_ms + MIN_GAP_MS:
        return job._replace(floor_ms=last_ms)  # This extends the last range without a metadata write.
    bounds = trimmed_ranges(job)
    if purged and not bounds:
        bounds = [MIN_TIME_MS, first_ms]  # If a purge is the job's first deletion, rule out all earlier slots too.
    for slot_ms in sorted(slots):
        bounds = _add_to_ranges(bounds, slot_ms)
    return job._replace(floor_ms=bounds[-1], metadata={**job.metadata, "ran": bounds})


def _add_to_ranges(bounds: list[int], slot_ms: int) -> list[int]:
    if bounds and bounds[-1] < slot_ms <= bounds[-1] + MIN_GAP_MS:
        return _extend_last_range(bounds, slot_ms)
    bounds = sorted((*bounds, slot_ms, slot_ms))
    if len(bounds) <= 2 * _MAX_RANGES:
        return bounds
    # There are three ranges, so one of the two gaps between them must be closed. In
    # `[100, 300, 5000, 5000, 9000, 9200]`, the older gap is `[300, 5000]` and the newer one is `[5000, 9000]`.
    oldest_ms = bounds[0]
    older_gap = bounds[1:3]
    newer_gap = bounds[3:5]
    newest_ms = bounds[-1]
    kept_gap = newer_gap if _gap_expiry_ms(*older_gap) <= _gap_expiry_ms(*newer_gap) else older_gap
    return [oldest_ms, *kept_gap, newest_ms]


def _gap_expiry_ms(start_ms: int, end_ms: int) -> int:
    """Return until when a gap between trimmed ranges is worth keeping.

    A gap may come from a clock that jumped forward, say from 10:00 to 12:00. If that clock is corrected before it shows
    14:00, it lands inside the gap, and the slots there must still be able to run.
    """
    width_ms = end_ms - start_ms
    return end_ms + width_ms


def record_start(job: JobRecord, request: ClaimRequest, now_ms: int) -> JobRecord:
    """Return the job with its metadata updated for the start of a new run."""
    if "removed" in job.metadata:  # This claim shows that some instance still has the job, so undo the removal.
        job = update_metadata(job, {"removed": None, "expires": None})
    if request.request_id is not None:  # Mark the request for this manual run as started, by giving it the slot.
        consumed = run_requests_of(job.metadata)[request.request_id]._replace(slot_ms=request.slot_ms)
        job = update_metadata(job, request_change(request.request_id, consumed))
    metadata = job.metadata
    if "skipped" in metadata:
        skip = current_skip(job, now_ms)
        if skip is None or skip.slot_ms == request.slot_ms:  # The clock was set back, or the slot runs after all.
            metadata = metadata.copy()
            del metadata["skipped"]
    if request.local is not None:
        previous = last_local_time_of(metadata)
        if previous is None or previous.slot_ms < request.slot_ms or previous.slot_ms > horizon_ms(now_ms):
            metadata = {**metadata, "local": [request.slot_ms, request.local]}
    if "keep" not in metadata or metadata["keep"] < request.keep_ms:
        metadata = {**metadata, "keep": request.keep_ms}
    return job if metadata is job.metadata else job._replace(metadata=metadata)


def current_skip(job: JobRecord, now_ms: int) -> LastSkip | None:
    """Return the last skipped slot, unless it is in the future because the store's clock was set back."""
    skip = last_skip_of(job.metadata)
    if skip is None or skip.slot_ms > horizon_ms(now_ms):
        return None
    return skip


def record_skip(
    job: JobRecord, request: ClaimRequest, outcome: Outcome, newest_ms: int | None, now_ms: int
) -> JobRecord:
    """Return the job with a refused slot recorded. `newest_ms` is the slot of its newest run.

    Nothing is recorded for a manual run, or for a job that has never run. If the same slot is refused again, the new
    reason replaces the old one. But `overlap` stays, because that reason makes the store refuse a catch-up of the slot.
    """
    has_never_run = job.fence == 0
    if has_never_run or request.reason == "manual":
        return job
    streak = 1
    previous = current_skip(job, now_ms)
    if previous is not None:
        if request.slot_ms < previous.slot_ms:
            return job
        if request.slot_ms == previous.slot_ms:
            if previous.reason in (outcome, "overlap"):
                return job
            streak = previous.streak
        elif newest_ms is None or newest_ms < previous.slot_ms:  # No run has started since the previous skip.
            streak += previous.streak
    return job._replace(metadata={**job.metadata, "skipped": [request.slot_ms, outcome, streak]})


def failures_to_read(job: JobRecord, run: RunRecord) -> list[int]:
    """Return the slots of the failed runs that the store must read and pass to `record_end`.

    A successful rerun clears the job's `failed` key, unless the work of a later slot has failed. The slots in
    `failures` cannot decide that, because a rerun has a new slot but does an older slot's work. So the runs are needed.
    """
    if "failed" not in job.metadata or run.status != "success" or run.rerun_of_ms is None:
        return []
    return [slot_ms for slot_ms in job.metadata.get("failures", []) if slot_ms > run.original_ms]


def record_end(job: JobRecord, run: RunRecord, failed_runs: Sequence[RunRecord] = ()) -> JobRecord:
    """Return the job with the outcome of a run that has just ended, given the stored runs of `failures_to_read`.

    A success ends the job's failed state, unless it is a rerun and a later slot has failed.
    """
    job = job._replace(ended=job.ended + 1)
    if run.status == "success":
        if "failed" not in job.metadata or any(other.original_ms > run.original_ms for other in failed_runs):
            return job
        return update_metadata(job, {"failed": None})
    failures = sorted([*job.metadata.get("failures", []), run.slot_ms])
    return update_metadata(job, {"failed": True, "failures": failures[-MAX_KEPT_FAILURES:]})


def record_due(job: JobRecord, request: ClaimRequest, now_ms: int) -> JobRecord:
    """Return the job with its due time moved past the claimed slot. A stored job expires after its last slot."""
    changes: MetadataChanges = {"due": request.next_slot_ms}
    if "retention" in job.metadata and request.is_one_off:
        changes["expires"] = now_ms + job.metadata["retention"]
    return update_metadata(job, changes)


def has_expected_values(job: JobRecord, expected: Mapping[str, object]) -> bool:
    """Return whether the job's metadata has these values. A value of None requires its key to be absent."""
    return all(job.metadata.get(key) == value for key, value in expected.items())


def update_metadata(job: JobRecord, changes: MetadataChanges) -> JobRecord:
    """Return the job with the changes merged into its metadata. A value of None removes its key."""
    metadata = {**job.metadata, **changes}
    if None in metadata.values():
        metadata = {key: value for key, value in metadata.items() if value is not None}
    return JobRecord(job.fence, job.floor_ms, job.ended, metadata)  # type: ignore[arg-type]


def with_changes(state: JobState, changes: MetadataChanges) -> JobState:
    """Return a copy of a job's state as it would be after a metadata update."""
    return state._replace(metadata=update_metadata(JobRecord(metadata=state.metadata), changes).metadata)


def purge(job: JobRecord, slots: tuple[int, ...], has_other_runs: bool, now_ms: int) -> JobRecord | None:
    """Return the job after a purge of `slots`, which include all its ended runs, or None if it can be deleted."""
    job = record_trimmed(job, slots, purged=True)._replace(ended=0)
    job = update_metadata(job, {"failed": None, "failures": None})
    # The record must stay while a late claim could repeat a purged slot. "keep" says how late a claim may be. The
    # earliest jobs lack that key, and without it no time is known to be safe.
    if has_other_runs or "keep" not in job.metadata or not forgettable(job, now_ms):
        return job
    return None


def is_listed(job: JobRecord, has_runs: bool, now_ms: int) -> bool:
    """Return whether `ListJobs` includes the job."""
    return "removed" not in job.metadata and (has_runs or not forgettable(job, now_ms))


def forgettable(job: JobRecord, now_ms: int) -> bool:
    """Return whether a job without runs has no definition and is no longer needed to refuse any claim."""
    if "since" in job.metadata:  # The job has a definition.
        return False
    relevant_times = [job.fence, job.floor_ms or 0]  # A fence is at least the start time of its attempt.
    pause = pause_of(job.metadata)
    if pause is not None:
        if pause.until_ms is None:
            return False
        relevant_times.append(pause.until_ms)
    override = schedule_override_of(job.metadata)
    if override is not None:
        if override.schedule is not None:
            return False
        relevant_times.append(override.since_ms)
    late_claim_window_ms = job.metadata.get("keep", 0) + LATE_TOLERANCE_MS + TRIM_MARGIN_MS
    return now_ms - max(relevant_times) > late_claim_window_ms


def has_expired(job: JobRecord, unfinished: Sequence[RunRecord], now_ms: int) -> bool:
    """Return whether a job and all its runs can be deleted without letting a late claim repeat one of them."""
    if "expires" not in job.metadata or now_ms < job.metadata["expires"]:
        return False
    if "version" in job.metadata:  # This is a stored job.
        return not unfinished  # Late claims carry the version, which no longer matches after the deletion.
    return forgettable(job, now_ms) and not any(run.live(now_ms) for run in unfinished)
