"""Requests and claims that are waiting to be sent to the store."""

from __future__ import annotations

import abc
import heapq
import itertools
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar, cast

from leaselib._core.state import PendingClaim
from leaselib._core.timing import Timing
from leaselib._model.requests import AnyRequest, Release, Request
from leaselib.errors import StoreError

T = TypeVar("T")


class PendingRequest(abc.ABC, Generic[T]):
    """A request that is built at the moment of sending, and that handles its own response of type T."""

    uses_metadata_table = False
    """A sharded store keeps that table on one shard, so a failure says nothing about the shard of the jobs."""

    timeout_ms: int | None = None
    """How long a batch with this request may take. None selects the default."""

    @abc.abstractmethod
    def build(self, now_ms: int) -> AnyRequest | None:
        """Return the request to send, or None if it is no longer needed."""

    @abc.abstractmethod
    def on_response(self, response: T, sent_ms: int, now_ms: int) -> None:
        """Handle the store's response."""

    @abc.abstractmethod
    def on_error(self, error: StoreError, now_ms: int) -> None:
        """Handle a failure. The store may have executed the request nevertheless."""


class Query(PendingRequest[T]):
    """A request that is sent once. The callbacks receive the response or the error, and the current time."""

    def __init__(
        self,
        request: Request[T],
        on_response: Callable[[T, int], None],
        on_error: Callable[[StoreError, int], None] | None = None,
        *,
        uses_metadata_table: bool = False,
    ) -> None:
        self.uses_metadata_table = uses_metadata_table
        self._request = request
        self._on_response = on_response
        self._on_error = on_error

    def build(self, now_ms: int) -> AnyRequest | None:
        return cast("AnyRequest", self._request)

    def on_response(self, response: T, sent_ms: int, now_ms: int) -> None:
        self._on_response(response, now_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        if self._on_error is not None:
            self._on_error(error, now_ms)


@dataclass(slots=True, eq=False)
class Channel:
    """The queue and the backoff state of one store connection. It has at most one batch in flight.

    A channel is healthy, down or recovering. It is recovering once a probe has succeeded, until a real request does.
    """

    name: str
    queue: list[PendingRequest[Any]] = field(default_factory=list)
    in_flight: bool = False
    retry_at_ms: int | None = None
    """When to probe the store again. Set while the channel is down."""
    backoff_ms: int | None = None
    """Set while the channel is down or recovering."""
    last_response_ms: int | None = None

    @property
    def is_down(self) -> bool:
        """Whether the last batch failed as a whole."""
        return self.retry_at_ms is not None

    @property
    def is_healthy(self) -> bool:
        """Whether the channel is neither down nor recovering."""
        return self.backoff_ms is None

    def next_send_ms(self, now_ms: int) -> int:
        """Return the earliest time at which the backoff allows a batch."""
        return now_ms if self.retry_at_ms is None else max(now_ms, self.retry_at_ms)

    def skip_backoff(self, now_ms: int) -> None:
        """Allow the next retry immediately."""
        if self.retry_at_ms is not None:
            self.retry_at_ms = min(self.retry_at_ms, now_ms)

    def take_queue(self) -> list[PendingRequest[Any]]:
        """Remove and return all queued requests."""
        queued = self.queue
        self.queue = []
        return queued


@dataclass(slots=True, eq=False)
class Batch:
    """The requests of one round trip. `pending[i]` handles the response to `requests[i]`."""

    channel: Channel
    sent_ms: int
    timing: Timing
    requests: list[AnyRequest] = field(default_factory=list)
    pending: list[PendingRequest[Any]] = field(default_factory=list)

    @property
    def timeout_ms(self) -> int:
        """The shortest timeout of any request in the batch."""
        default_ms = self.timing.request_timeout_ms
        shortest_ms = min([pending.timeout_ms or default_ms for pending in self.pending])
        return min(shortest_ms, self.timing.max_batch_timeout_ms)

    def add(self, pending: PendingRequest[Any]) -> None:
        """Build the request and append it, unless it is no longer needed."""
        request = pending.build(self.sent_ms)
        if request is not None:
            self.requests.append(request)
            self.pending.append(pending)


class TimerQueue(Generic[T]):
    """Items ordered by due time, and by insertion among equal times."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, T]] = []
        self._sequence = itertools.count()

    def __len__(self) -> int:
        return len(self._heap)

    def push(self, item: T, due_ms: int) -> None:
        """Add an item."""
        heapq.heappush(self._heap, (due_ms, next(self._sequence), item))

    def due_ms(self) -> int | None:
        """Return the earliest due time, or None if the queue is empty."""
        return self._heap[0][0] if self._heap else None

    def pop_due(self, time_ms: int) -> T | None:
        """Remove and return the first item if it is due."""
        if self._heap and self._heap[0][0] <= time_ms:
            return heapq.heappop(self._heap)[2]
        return None

    def peek(self, limit: int, is_obsolete: Callable[[T], bool]) -> list[T]:
        """Return the first items without removing them. Obsolete items among them are discarded."""
        entries: list[tuple[int, int, T]] = []
        while self._heap and len(entries) < limit:
            entry = heapq.heappop(self._heap)
            if not is_obsolete(entry[2]):
                entries.append(entry)
        for entry in entries:
            heapq.heappush(self._heap, entry)
        return [item for _, _, item in entries]

    def pop_all(self) -> list[T]:
        """Remove and return all items."""
        items = [item for _, _, item in sorted(self._heap)]
        self._heap.clear()
        return items

    def discard_if(self, predicate: Callable[[T], bool]) -> None:
        """Remove the items that match."""
        self._heap = [entry for entry in self._heap if not predicate(entry[2])]
        heapq.heapify(self._heap)


class Outbox:
    """Everything that waits for the main channel.

    Attributes:
        ready_claims: Claims that are due and need a worker.
        claim_timers: Claims that become ready later. An entry is stale if the claim's `due_ms` has changed since.
        delayed: Other requests that are sent later.
        draining: Whether the instance is stopping.
    """

    def __init__(self, channel: Channel, timing: Timing) -> None:
        self._channel = channel
        self._timing = timing
        self.ready_claims: deque[PendingClaim] = deque()
        self.claim_timers: TimerQueue[PendingClaim] = TimerQueue()
        self.delayed: TimerQueue[PendingRequest[Any]] = TimerQueue()
        self.draining = False

    def send(self, pending: PendingRequest[Any]) -> None:
        """Queue a request for the next batch."""
        self._channel.queue.append(pending)

    def retry(self, pending: PendingRequest[Any], error: StoreError, now_ms: int) -> None:
        """Resend a failed request. The channel backs off after an outage, but an error of one job needs a delay."""
        if error.job is None:
            self.send(pending)
        else:
            self.delayed.push(pending, now_ms + self._timing.request_retry_ms)

    def tick(self, now_ms: int) -> None:
        """Queue the delayed requests that are due."""
        while (pending := self.delayed.pop_due(now_ms)) is not None:
            self.send(pending)

    def claim_at(self, claim: PendingClaim, due_ms: int) -> None:
        """Set or replace a claim's timer."""
        claim.due_ms = due_ms
        self.claim_timers.push(claim, due_ms)

    def withdraw(self, claim: PendingClaim, now_ms: int) -> None:
        """Give up a claim, and release its run if the claim may have won."""
        claim.withdrawn = True
        if claim.unconfirmed and claim.token is not None:
            claim.unconfirmed = False
            self.send(AbandonedClaim(self, claim, claim.token, now_ms))

    def drain(self) -> None:
        """Drop all claims and queue the delayed requests at once. These include outcomes that await a retry."""
        self.draining = True
        self.ready_claims.clear()
        self.claim_timers.pop_all()
        self._channel.queue.extend(self.delayed.pop_all())


class AbandonedClaim(PendingRequest[bool]):
    """Releases a withdrawn claim that may have won. It is resent until the lease must have expired.

    No handler ran under the claim, and the claim is not repeated, so the release cannot add a start beyond
    `max_attempts`. Without it, a job with `max_attempts=1` would lose a run that never started.
    """

    def __init__(self, outbox: Outbox, claim: PendingClaim, token: str, now_ms: int) -> None:
        options = claim.job.options
        self._outbox = outbox
        self._request = Release(job=claim.job.name, slot_ms=claim.slot_ms, token=token)
        self._expires_ms = now_ms + options.lease_ms + options.call_timeout_ms

    def build(self, now_ms: int) -> Release | None:
        return self._request if now_ms < self._expires_ms else None

    def on_response(self, response: bool, sent_ms: int, now_ms: int) -> None:
        """Ignore the response: a refusal only means that the claim did not win."""

    def on_error(self, error: StoreError, now_ms: int) -> None:
        if not self._outbox.draining:
            self._outbox.retry(self, error, now_ms)
