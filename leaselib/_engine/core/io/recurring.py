"""The base class of requests that are sent periodically.

A *round* is one repetition of such a request, from `start_round` to `schedule_next`. It can take several round trips.
"""

import abc
from collections.abc import Callable

from leaselib._engine.core.io.outbox import PendingRequest
from leaselib._engine.core.state.job import LoadedJob
from leaselib._engine.core.timing import is_due

MAX_SLACK_MS = 4_000
"""How early a round may start in order to share a round trip with another periodic request.

By default, an instance polls for operator actions more often than this, so such a round trip normally comes in time.
"""


class RecurringRequest[T](PendingRequest[T]):
    """A request that queues itself when it is due. Subclasses call `schedule_next` when a round is complete."""

    may_start_early = True

    def __init__(self, send: Callable[[PendingRequest[T]], None]) -> None:
        self._send = send
        self._due_ms: int | None = None  # None until the first tick.
        self._almost_due_ms: int | None = None  # None until the first round has ended.
        self.in_progress = False
        self._wanted_within_ms: int | None = None

    @abc.abstractmethod
    def next_delay_ms(self) -> int:
        """Return the time until the next round."""

    def first_delay_ms(self) -> int:
        """Return the time until the first round."""
        return self.next_delay_ms()

    def slack_ms(self, delay_ms: int) -> int:
        """Return by how much a delay may be shortened to share a round trip."""
        return min(delay_ms // 3, MAX_SLACK_MS)

    def job_added(self, job: LoadedJob) -> None:
        """Limit the timeout to that of the job's claims and outcomes, which may have to wait behind this request."""
        if self.timeout_ms is None or job.options.call_timeout_ms < self.timeout_ms:
            self.timeout_ms = job.options.call_timeout_ms

    def bring_forward(self, delay_ms: int = 0) -> None:
        """Start the next round after at most `delay_ms`.

        The delay counts from the next `tick` between rounds. If this is called again before that, the new delay wins.
        """
        self._wanted_within_ms = delay_ms

    def due_ms(self, now_ms: int) -> int | None:
        """Return when `tick` must be called, or None while a round is in progress."""
        if self.in_progress:
            return None
        return now_ms if self._due_ms is None or self._wanted_within_ms is not None else self._due_ms

    def tick(self, now_ms: int) -> None:
        """Start a round if one is due."""
        if self.in_progress:
            return
        if self._due_ms is None:
            self._due_ms = now_ms + self.first_delay_ms()
        if self._wanted_within_ms is not None:
            self._due_ms = min(self._due_ms, now_ms + self._wanted_within_ms)
            self._wanted_within_ms = None
        if now_ms >= self._due_ms:
            self.start_round(now_ms - self._due_ms, now_ms)

    def join_round_trip(self, now_ms: int) -> None:
        """Start a round if one is almost due, because another periodic request is about to be sent."""
        if self.may_start_early and not self.in_progress and is_due(self._almost_due_ms, now_ms):
            self.bring_forward()
        self.tick(now_ms)  # Tick in any case, because another request may just have called `bring_forward`.

    def start_round(self, late_ms: int, now_ms: int) -> None:
        """Queue the request. `late_ms` is the time since it became due."""
        self.in_progress = True
        self._send(self)

    def schedule_next(self, now_ms: int, extra_delay_ms: int = 0) -> None:
        """End the current round. The next one is due after `next_delay_ms` plus `extra_delay_ms`."""
        self.in_progress = False
        delay_ms = self.next_delay_ms()
        self._due_ms = now_ms + extra_delay_ms + delay_ms
        self._almost_due_ms = self._due_ms - self.slack_ms(delay_ms)

    def skip_rounds(self, resume_ms: int, until_ms: int) -> None:
        """Omit rounds while a simulation skips idle time. Its clock jumps to `resume_ms`, and is idle until `until_ms`.

        The last round before `until_ms` is kept, so that the instance is as up to date as if it had polled all along.
        """
        self._skip_to(max(resume_ms, until_ms - self.next_delay_ms()))

    def _skip_to(self, time_ms: int) -> None:
        """Omit the rounds before a time. With a fixed period, the later rounds keep their times."""
        if self._due_ms is not None and self._due_ms < time_ms:
            self._due_ms = time_ms + (self._due_ms - time_ms) % self.next_delay_ms()

    def stop(self) -> None:
        """React to the shutdown of the instance. The default does nothing."""
