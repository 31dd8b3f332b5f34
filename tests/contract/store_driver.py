"""Shorthand for driving a store through the lease protocol in tests."""

import itertools
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime, timedelta
from typing import Any, Literal

from leaselib._leases.enums import IndexName
from leaselib._leases.metadata import JobMetadata
from leaselib._leases.records import ClaimRequest, ClaimResponse
from leaselib._leases.requests import FindJobs, GetJobStates, UpdateJobMetadata
from leaselib._leases.views import Run
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from tests.support.stores.store_registry import StoreUnderTest

JOB = "job"
TRIM_AGE_S = 70
"""How long a run is kept beyond its allowed lateness: the late tolerance plus the trim margin."""


def ms(milliseconds: int) -> timedelta:
    return timedelta(milliseconds=milliseconds)


@contextmanager
def fail_on_malformed_data() -> Iterator[None]:
    """Fail the test if the store rejects data that it wrote itself."""
    try:
        yield
    except StoreError as error:
        if "malformed" in str(error):
            raise AssertionError(str(error)) from error
        raise


class StoreDriver:
    """Sends lease operations to a store. Slots are given in seconds after `base`, the start of the test."""

    def __init__(self, sut: StoreUnderTest) -> None:
        self.store = sut.store
        self.clock = sut.clock
        self.connect = sut.connect
        self.base = self.store.now()
        self._tokens = (f"token-{n}" for n in itertools.count(1))

    def slot(self, seconds: float = 0.0) -> datetime:
        return self.base + ms(round(seconds * 1000))

    def slot_ms(self, seconds: float = 0.0) -> int:
        return to_ms(self.slot(seconds))

    def set_now(self, instant: datetime) -> None:
        """Move the store's clock to a time. A server's clock keeps running from there."""
        delta = (instant - self.store.now()) / timedelta(seconds=1)
        if delta >= 0:
            self.clock.advance(delta)
        else:
            self.clock.step(delta)

    def expire(self, response: ClaimResponse) -> None:
        """Advance the clock to the end of the run's current lease."""
        self.set_now(self.run_of(response).lease_end)

    def token(self) -> str:
        """Return an unused token."""
        return next(self._tokens)

    def claim(
        self, at: float = 0.0, *, token: str | None = None, job: str = JOB, runner: str = "runner-1", **options: Any
    ) -> ClaimResponse:
        """Claim a slot, by default with a new token."""
        token = self.token() if token is None else token
        with fail_on_malformed_data():
            response = self.store.claim(job, self.slot(at), token, runner, **options)
        assert response.token == token, "a response must carry the token of its claim"
        return response

    def send_claim(self, at: float = 0.0, *, job: str = JOB, **fields: Any) -> ClaimResponse:
        """Claim a slot with fields of `ClaimRequest` that `Store.claim` does not offer."""
        request = ClaimRequest(
            job=job,
            slot_ms=self.slot_ms(at),
            token=self.token(),
            runner="runner-1",
            lease_ms=30_000,
            max_attempts=3,
            overlap="skip",
            max_late_ms=60_000,
            keep_ms=60_000,
            history_size=100,
            reason="scheduled",
            takeover_of=None,
        )
        return self.store.send_request(request._replace(**fields))

    def update(self, job: str = JOB, /, **changes: Any) -> None:
        """Merge values into a job's metadata."""
        assert self.store.send_request(UpdateJobMetadata.of(job, changes))

    def metadata(self, job: str = JOB) -> JobMetadata:
        (state,) = self.store.send_request(GetJobStates((job,)))
        assert not isinstance(state, StoreError), state
        return state.metadata

    def index(self, index_name: IndexName, **options: Any) -> dict[str, int]:
        """Return the time of each job in an index, in the order of the index."""
        found = self.store.send_request(FindJobs(index_name, **options))
        return {job: time_ms for time_ms, job in found.jobs}

    def win(self, at: float = 0.0, **options: Any) -> ClaimResponse:
        """Claim a slot and assert that the claim wins."""
        response = self.claim(at, **options)
        assert response.outcome == "won", response
        return response

    def resend(self, response: ClaimResponse, **options: Any) -> ClaimResponse:
        """Send a claim again with the same token."""
        run = reported_run(response)
        return self.store.claim(run.job, run.slot, response.token, run.runner, **{"lease": run.lease, **options})

    def heartbeat(self, response: ClaimResponse, lease: float = 30.0, checkpoint: str | None = None) -> bool:
        return self.store.heartbeat(
            reported_run(response).job, reported_run(response).slot, response.token, lease, checkpoint
        )

    def finish(
        self, response: ClaimResponse, status: Literal["success", "failed"] = "success", error: str | None = None
    ) -> bool:
        return self.store.finish(reported_run(response).job, reported_run(response).slot, response.token, status, error)

    def release(self, response: ClaimResponse, checkpoint: str | None = None) -> bool:
        return self.store.release(reported_run(response).job, reported_run(response).slot, response.token, checkpoint)

    def complete(self, at: float = 0.0, **options: Any) -> ClaimResponse:
        """Win a slot and finish its run successfully."""
        response = self.win(at, **options)
        assert self.finish(response)
        return response

    def run(self, at: float = 0.0, job: str = JOB) -> Run:
        """Read the run of a slot, which must exist."""
        with fail_on_malformed_data():
            run = self.store.get(job, self.slot(at))
        assert run is not None, f"no run of {job!r} at {at}"
        return run

    def run_of(self, response: ClaimResponse) -> Run:
        """Read the current state of the run that a response refers to."""
        with fail_on_malformed_data():
            run = self.store.get(reported_run(response).job, reported_run(response).slot)
        assert run is not None, f"no run of {response}"
        return run

    def runs(self, job: str = JOB) -> list[Run]:
        with fail_on_malformed_data():
            return self.store.runs(job, limit=10_000)

    def slots(self, job: str = JOB) -> list[float]:
        """Return the slots of the stored runs in seconds after `base`, oldest first."""
        return sorted((run.slot - self.base) / timedelta(seconds=1) for run in self.runs(job))

    @contextmanager
    def assert_unchanged(self, *jobs: str) -> Iterator[None]:
        """Assert that the block does not change any run of these jobs."""
        names = jobs or (JOB,)
        before = {job: self.runs(job) for job in names}
        yield
        assert {job: self.runs(job) for job in names} == before, "the stored runs changed"


def reported_run(response: ClaimResponse) -> Run:
    """Return the run in a claim response, which must have one."""
    run = response.run
    assert run is not None, response
    return run
