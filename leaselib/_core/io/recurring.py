"""The base class of requests that are sent periodically."""

from __future__ import annotations

import abc
from collections.abc import Callable
from typing import TypeVar

from leaselib._core.io.outbox import PendingRequest
from leaselib._core.state.job import LoadedJob

T = TypeVar("T")


class RecurringRequest(PendingRequest[T]):
    """A request that queues itself when it is due. Subclasses call `schedule_next` when a round is complete."""

    def __init__(self, send: Callable[[PendingRequest[T]], None]) -> None:
        self._send = send
        self._due_ms: int | None = None  # None until the first tick.
        self._in_progress = False
        self._wanted_within_ms: int | None = None

    @abc.abstractmethod
    def next_delay_ms(self) -> int:
        """Return the time until the next round."""

    def first_delay_ms(self) -> int:
        """Return the time until the first round."""
        return self.next_delay_ms()

    def job_added(self, job: LoadedJob) -> None:
        """Shorten the timeout, so that this request cannot hold up the job's claims and outcomes for too long."""
        if self.timeout_ms is None or job.options.call_timeout_ms < self.timeout_ms:
            self.timeout_ms = job.options.call_timeout_ms

    def bring_forward(self, delay_ms: int = 0) -> None:
        """Start another round within this delay of the next tick, or of the end of the round in progress."""
        self._wanted_within_ms = delay_ms

    def due_ms(self, now_ms: int) -> int | None:
        """Return when `tick` must be called, or None while a round is in progress."""
        if self._in_progress:
            return None
        return now_ms if self._due_ms is None or self._wanted_within_ms is not None else self._due_ms

    def tick(self, now_ms: int) -> None:
        """Start a round if one is due."""
        if self._in_progress:
            return
        if self._due_ms is None:
            self._due_ms = now_ms + self.first_delay_ms()
        if self._wanted_within_ms is not None:
            self._due_ms = min(self._due_ms, now_ms + self._wanted_within_ms)
            self._wanted_within_ms = None
        if now_ms >= self._due_ms:
            self.start_round(now_ms - self._due_ms, now_ms)

    def start_round(self, late_ms: int, now_ms: int) -> None:
        """Queue the request. `late_ms` is the time since it became due."""
        self._in_progress = True
        self._send(self)

    def schedule_next(self, now_ms: int) -> None:
        """End the current round."""
        self._in_progress = False
        self._due_ms = now_ms + self.next_delay_ms()

    def stop(self) -> None:
        """React to the shutdown of the instance. The default does nothing."""
