"""Sends each operation to a real store and to the reference, and asserts that they agree.

A server's clock cannot be frozen. The reference therefore uses the time that the store reported or recorded.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, get_args

from leaselib._leases.enums import IndexName
from leaselib._leases.records import ClaimRequest, ClaimResponse
from leaselib._leases.requests import Cancel, DeleteExpiredJob, FindJobs, Finish, Heartbeat, Purge, UpdateJobMetadata
from leaselib._leases.views import Run
from leaselib._util.clock import from_ms, to_ms
from tests.search.random_operations.reference import Reference
from tests.support.stores.store_registry import StoreUnderTest

TOLERANCE = timedelta(milliseconds=1)
"""The rounding difference between two readings of a server's clock."""
HANDLERS = ("send", "se*nd")
WHOLE_INDEXES = [
    FindJobs(name, handler, count_limit=100)
    for name in get_args(IndexName)
    for handler in (HANDLERS if name == "due" else [""])
]


def options_of(request: ClaimRequest) -> dict[str, Any]:
    """Return the keyword arguments from which `Store.claim` builds this request."""
    return {
        "runner": request.runner,
        "lease": request.lease_ms / 1000,
        "max_attempts": request.max_attempts,
        "overlap": request.overlap,
        "max_late": request.max_late_ms / 1000,
        "keep": request.keep_ms / 1000,
        "history_size": request.history_size,
        "reason": request.reason,
        "takeover_of": request.takeover_of,
        "local": request.local,
        "schedule": request.schedule,
    }


class SideBySide:
    """One namespace of a real store, paired with a reference store."""

    def __init__(self, sut: StoreUnderTest, namespace: str, jobs: Sequence[str]) -> None:
        self.store = sut.connect(namespace)
        self.jobs = list(jobs)
        self.reference = Reference(self.store.ping().epoch, namespace)

    def claim(self, request: ClaimRequest) -> ClaimResponse:
        before = self.store.now()
        if request == ClaimRequest(*request[: ClaimRequest._fields.index("overridden")]):
            response = self.store.claim(request.job, from_ms(request.slot_ms), request.token, **options_of(request))
        else:  # Only the scheduler sends the remaining fields.
            response = self.store.send_request(request)
        self._assert_during_call(before, response.now)
        expected = self.reference.claim(request, response.now_ms)
        assert response == expected
        return response

    def heartbeat(self, job: str, slot_ms: int, token: str, lease_ms: int, checkpoint: str | None) -> bool | str:
        slot = from_ms(slot_ms)
        now = self.store.now()
        response = self.store.send_request(Heartbeat(job, slot_ms, token, lease_ms, checkpoint))
        accepted = response.cancel_request or response.renewed
        run = self.store.get(job, slot)
        if accepted and run is not None:
            before = now
            now = run.lease_end - timedelta(milliseconds=lease_ms)
            self._assert_during_call(before, now)
        assert accepted == self.reference.heartbeat(job, slot_ms, token, lease_ms, checkpoint, to_ms(now))
        return accepted

    def finish(
        self,
        job: str,
        slot_ms: int,
        token: str,
        status: Literal["success", "failed"],
        error: str | None,
        payload: str | None = None,
    ) -> bool:
        before = self.store.now()
        previous = self.store.get(job, from_ms(slot_ms))
        accepted = self.store.send_request(Finish(job, slot_ms, token, status, error, payload))
        now = self._changed_at(before, previous, self.store.get(job, from_ms(slot_ms)))
        assert accepted == self.reference.finish(job, slot_ms, token, status, error, to_ms(now), payload)
        return accepted

    def cancel(self, job: str, slot_ms: int, error: str) -> None:
        before = self.store.now()
        previous = self.store.get(job, from_ms(slot_ms))
        accepted = self.store.send_request(Cancel(job, slot_ms, error))
        run = self.store.get(job, from_ms(slot_ms))
        now = before
        if previous is not None and run is not None and previous.status == "running":
            now = min(run.ended_at or before, self.store.now())
            self._assert_during_call(before, now)
        assert accepted == self.reference.cancel(job, slot_ms, error, to_ms(now))

    def update_metadata(self, job: str, changes: dict[str, Any], expected: dict[str, Any] | None = None) -> None:
        now_ms = to_ms(self.store.now())
        updated = self.store.send_request(UpdateJobMetadata.of(job, changes, expected))
        assert updated == self.reference.update_metadata(job, changes, now_ms, expected)

    def delete_expired(self, job: str) -> bool:
        before_ms = to_ms(self.store.now())
        deleted = self.store.send_request(DeleteExpiredJob(job))
        now_ms = to_ms(self.store.now()) if deleted else before_ms  # The job may have expired during the call.
        assert deleted == self.reference.delete_expired(job, now_ms)
        return deleted

    def find(self, queries: Sequence[FindJobs]) -> None:
        """Assert that index queries agree. A lease may expire during the call."""
        before_ms = to_ms(self.store.now())
        responses = self.store.send_requests(queries)
        times_ms = self._times_since(before_ms)
        for query, found in zip(queries, responses, strict=True):
            assert any(found == self.reference.find(query, now_ms) for now_ms in times_ms), query

    def release(self, job: str, slot_ms: int, token: str, checkpoint: str | None) -> bool:
        before = self.store.now()
        previous = self.store.get(job, from_ms(slot_ms))
        accepted = self.store.release(job, from_ms(slot_ms), token, checkpoint)
        now = self._changed_at(before, previous, self.store.get(job, from_ms(slot_ms)))
        assert accepted == self.reference.release(job, slot_ms, token, checkpoint, to_ms(now))
        return accepted

    def purge(self, job: str, force: bool) -> int:
        now_ms = to_ms(self.store.now())
        removed = self.store.send_request(Purge(job, force))
        if not self.store.job_states([job], 0)[job].metadata:
            now_ms = to_ms(self.store.now())  # The job may have become forgettable during the call.
        assert removed == self.reference.purge(job, force, now_ms)
        return removed

    def compare(self) -> None:
        """Assert that every query returns the same data as the reference."""
        for job in self.jobs:
            expected = [record.to_run() for record in reversed(self.reference.runs_of(job))]
            assert self.store.runs(job, limit=1000) == expected
        unfinished = [record.to_run() for record in self.reference.unfinished(self.jobs)]
        assert self.store.unfinished(self.jobs) == unfinished
        self._compare_job_list()
        self._compare_statuses()
        for job, state in self.store.job_states(self.jobs, 0).items():
            metadata = self.reference.state(job).metadata
            assert state.metadata == metadata, f"{state.metadata} != {metadata}"
            assert state.unfinished == self.reference.state(job).unfinished  # Only the stored form shows a lapse.
        self.find(WHOLE_INDEXES)

    def _compare_job_list(self) -> None:
        """Assert that the same jobs are listed. A job may become forgettable during the call."""
        before_ms = to_ms(self.store.now())
        listed = self.store.jobs()
        times_ms = self._times_since(before_ms)
        assert any(listed == self.reference.jobs(now_ms) for now_ms in times_ms), f"wrong jobs: {listed}"

    def _compare_statuses(self) -> None:
        """Assert that the statuses agree. A pause may end during the call."""
        before_ms = to_ms(self.store.now())
        statuses = self.store.status(self.jobs)
        times_ms = self._times_since(before_ms)
        for job, status in zip(self.jobs, statuses, strict=True):
            state = self.reference.state(job)
            assert any(status == state.to_status(now_ms) for now_ms in times_ms), f"wrong status: {status} for {state}"

    def _times_since(self, before_ms: int) -> range:
        """Return each millisecond at which the store may have executed a call that has just returned."""
        first_ms, last_ms = sorted((before_ms, to_ms(self.store.now())))  # Two readings can be rounded differently.
        return range(first_ms, last_ms + 1)

    def _changed_at(self, before: datetime, previous: Run | None, run: Run | None) -> datetime:
        """Infer the time of a finish or release from the stored run. It is irrelevant if nothing changed."""
        if run is None or run == previous:
            return before
        now = run.lease_end if run.ended_at is None else run.ended_at
        self._assert_during_call(before, now)
        return now

    def _assert_during_call(self, before: datetime, now: datetime) -> None:
        assert before - TOLERANCE <= now <= self.store.now() + TOLERANCE
