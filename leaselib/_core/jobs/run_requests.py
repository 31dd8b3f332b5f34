"""Turns the run requests in a job's record into claims, and deletes the queued ones that have served their purpose."""

from __future__ import annotations

from functools import partial

from leaselib._core.claims.manual import RequestedClaim, queue_request
from leaselib._core.io.outbox import Query
from leaselib._core.jobs.planned_job import PlannedJob
from leaselib._core.shard import ShardState
from leaselib._model.metadata import REQUEST_KEY_PREFIX, LostSlots, RunRequest
from leaselib._model.records import JobState, Record
from leaselib._model.requests import GetRun, UpdateJobMetadata

MAX_QUEUED_REQUESTS = 500
"""No more queued run requests of a source are taken on while this many wait for a worker."""
RERUN_SUPERSEDED = "The slot's rerun was interrupted, and a newer run of the job started before it could continue."


class RunRequests:
    """Serves the run requests of one shard's jobs. The poll finds a job again for as long as it has one."""

    def __init__(self, shard: ShardState) -> None:
        self._shard = shard

    def apply(self, job: PlannedJob, state: JobState, now_ms: int) -> None:
        """Queue a claim for each pending request that has none yet.

        A pause holds queued requests, but not those for which a caller is waiting.
        """
        shard = self._shard
        store_ms = shard.store_ms(now_ms)
        requests = sorted(state.facts.run_requests.items(), key=lambda item: item[1].deadline_ms)
        if requests and state.newest is not None:  # It may have started in this very millisecond.
            job.last_manual_slot_ms = max(state.newest.slot_ms, job.last_manual_slot_ms or 0)
        for request_id, request in requests:
            if request.is_queued and request.slot_ms is not None:
                self._follow_run(job, state, request_id, request, request.slot_ms)
            elif state.facts.is_void(request_id):
                self._withdraw(job, request_id, now_ms)
                self._delete(job, request_id, request)
            elif request.is_queued and job.is_paused(shard, state, store_ms):
                self._withdraw(job, request_id, now_ms)
            elif request.is_pending(store_ms) and request_id not in job.run_requests:
                waiting = shard.instance.dispatcher.count(job.source, RequestedClaim, now_ms)
                if not request.is_queued or waiting < MAX_QUEUED_REQUESTS:
                    queue_request(shard, job, request_id, request, now_ms)

    def _withdraw(self, job: PlannedJob, request_id: str, now_ms: int) -> None:
        claim = job.run_requests.get(request_id)
        if claim is not None and claim.reservation is None:
            self._shard.withdraw(job.run_requests.pop(request_id), now_ms)

    def _follow_run(self, job: PlannedJob, state: JobState, request_id: str, request: RunRequest, slot_ms: int) -> None:
        """Keep a queued request until its run has ended, because no caller is there to see that it was superseded."""
        if slot_ms in state.facts.failure_slots:
            on_run = partial(self._on_unsuccessful_run, job, state, request_id, request)
            self._shard.outbox.send(Query(GetRun(job.name, slot_ms), on_run))
        elif all(run.slot_ms != slot_ms for run in state.unfinished):
            self._delete(job, request_id, request)

    def _on_unsuccessful_run(
        self, job: PlannedJob, state: JobState, request_id: str, request: RunRequest, run: Record | None, now_ms: int
    ) -> None:
        """List the slot of a superseded rerun as lost. The lease rules do not let the run itself continue."""
        slot_ms = request.rerun_of_ms
        if slot_ms is None or run is None or (run.status, run.error) != ("interrupted", "superseded"):
            self._delete(job, request_id, request)
            return
        shard = self._shard
        key = REQUEST_KEY_PREFIX + request_id
        changes = state.facts.add_lost([LostSlots(slot_ms, slot_ms, "missed", 1)], shard.store_ms(now_ms))
        expected = state.facts.expected(key, "lost_at", "last_request")
        update = UpdateJobMetadata.of(job.name, changes | {key: None}, expected)
        shard.outbox.send(Query(update, partial(self._on_listed, job, slot_ms), uses_metadata_table=True))

    def _on_listed(self, job: PlannedJob, slot_ms: int, updated: bool, now_ms: int) -> None:
        if updated:
            fields = job.event_fields()
            self._shard.effects.emit(
                "skip", **fields, slot_ms=slot_ms, reason="missed", error=RERUN_SUPERSEDED, count=1
            )

    def _delete(self, job: PlannedJob, request_id: str, request: RunRequest) -> None:
        key = REQUEST_KEY_PREFIX + request_id
        update = UpdateJobMetadata.of(job.name, {key: None}, {key: request.to_json()})
        self._shard.outbox.send(Query(update, lambda updated, now_ms: None, uses_metadata_table=True))
