"""Batches in transit, and the delays and failures that a test can apply to them."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from leaselib._leases import requests
from leaselib._leases.records import ClaimRequest
from leaselib.errors import StoreError

REQUEST_KINDS = {
    ClaimRequest: "claim",
    requests.Heartbeat: "heartbeat",
    requests.Finish: "finish",
    requests.Release: "release",
    requests.GetRun: "get",
    requests.PreviewClaims: "preview",
    requests.ListRuns: "runs",
    requests.ListJobs: "jobs",
    requests.Purge: "purge",
    requests.Ping: "ping",
    requests.ScanExpired: "scan",
    requests.Cancel: "cancel",
    requests.UpdateJobMetadata: "update_metadata",
    requests.PutEntry: "put_entry",
    requests.ListEntries: "list_entries",
    requests.GetJobStates: "states",
    requests.FindJobs: "find_jobs",
    requests.DeleteExpiredJob: "delete_expired",
}


@dataclass(slots=True)
class SentRequest:
    """A logged request.

    Attributes:
        kind: A value of REQUEST_KINDS, or "probe" for a ping that writes.
        is_load: Whether it reads jobs in order to plan them. Registration reads them with the same request.
    """

    instance: str
    kind: str
    job: str
    token: str | None
    sent_ms: int
    body: Any
    is_load: bool = False


@dataclass(slots=True)
class SentBatch:
    """The requests of one round trip."""

    channel: str
    requests: list[SentRequest]
    timeout_ms: int

    @property
    def writes(self):
        """Whether a read-only store would refuse the batch."""
        return any(type(sent.body) not in requests.READ_REQUESTS and sent.kind != "ping" for sent in self.requests)


@dataclass(frozen=True)
class Delivery:
    """What the network does to a batch.

    Attributes:
        out_ms: The delay on the way to the store.
        back_ms: The delay on the way back.
        error: Replaces the responses.
        executed: Whether the store executes the requests despite the error.
        affects: Selects the requests that get the error.
    """

    out_ms: int = 0
    back_ms: int = 0
    error: StoreError | None = None
    executed: bool = False
    affects: Callable[[SentRequest], bool] = lambda request: True

    def error_of(self, request):
        """Return the error that replaces a request's response, or None."""
        return self.error if self.error is not None and self.affects(request) else None

    def failed_response(self, request, error, response):
        """Return the result of a failed request. A query for several jobs still succeeds for the unaffected ones."""
        if request.kind != "states" or error.job is None:
            return error
        return [
            _for_job(error, job) if job == error.job else state
            for job, state in zip(request.body.jobs, response, strict=True)
        ]

    def execute(self, store, request):
        """Pass a request to the store unless it is lost, and return what its sender receives."""
        error = self.error_of(request)
        response = None
        if error is None or self.executed or request.kind == "states":
            (response,) = store.execute([request.body], 1)
        return response if error is None else self.failed_response(request, error, response)


DELIVERED = Delivery()


def _for_job(error, job):
    return StoreError(str(error), transient=error.transient, job=job)


def transient_error(message):
    return StoreError(message, transient=True)


def lost_request(after_ms=0):
    """Return a delivery that fails before it reaches the store."""
    return Delivery(back_ms=after_ms, error=transient_error("connection refused"))


def lost_response(after_ms=0):
    """Return a delivery that fails after the store has executed it."""
    return Delivery(back_ms=after_ms, error=transient_error("timed out"), executed=True)
