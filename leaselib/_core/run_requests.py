"""Turns the run requests in a job's record into manual claims, and retries those that the store refuses."""

from __future__ import annotations

from leaselib._core.outbox import Query
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim, ScheduledJob
from leaselib._model.metadata import JobMetadata, run_requests_of
from leaselib._model.requests import FindJobs, FoundJobs
from leaselib.errors import StoreError

MAX_REQUESTED_JOBS = 1_000
RETRY_MS = 250
"""The delay before a refused request is claimed again, typically while an earlier request's run is in the way."""
_RETRIED_OUTCOMES = ("overlap", "running", "finished", "superseded", "early", "late", "busy")


def poll_run_requests(shard: Shard) -> None:
    """Ask the store which jobs have run requests, and load those that this instance may have."""

    def load_jobs(found: FoundJobs, now_ms: int) -> None:
        for _, name in found.jobs:
            shard.load_job(name)

    shard.outbox.send(Query(FindJobs("requested", limit=MAX_REQUESTED_JOBS), load_jobs, uses_metadata_table=True))


def queue_run_requests(shard: Shard, job: ScheduledJob, metadata: JobMetadata, now_ms: int) -> None:
    """Queue a claim for each pending request that has none yet, oldest first."""
    if job.stored is not None and job.stored.version is None:
        return
    store_ms = shard.store_ms(now_ms)
    requests = sorted(run_requests_of(metadata).items(), key=lambda item: item[1].deadline_ms)
    for request_id, request in requests:
        if request.is_pending(store_ms) and request_id not in job.run_requests:
            job.run_requests[request_id] = PendingClaim(
                job=job,
                slot_ms=store_ms,
                reason="manual",
                request_id=request_id,
                request_deadline_ms=request.deadline_ms,
                rerun_of_ms=request.rerun_of_ms,
            )
            shard.outbox.ready_claims.append(job.run_requests[request_id])


def on_request_outcome(shard: Shard, claim: PendingClaim, outcome: str | StoreError, now_ms: int) -> None:
    """Retry the claim for a request, or forget it. If the request is still pending, the next poll finds it again."""
    if outcome in _RETRIED_OUTCOMES and not claim.withdrawn and not shard.stopping:
        claim.token = None
        claim.yielded = False
        shard.outbox.claim_at(claim, now_ms + RETRY_MS)
    elif claim.request_id is not None:
        claim.job.run_requests.pop(claim.request_id, None)
