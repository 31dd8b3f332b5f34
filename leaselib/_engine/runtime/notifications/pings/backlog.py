"""Decide which ping to send next. This module has no I/O, clocks or locks.

A check is what a monitoring service tracks, usually one job. The pings of a check are sent in order, because a start
that arrived after its result would look like a hung run. Each check backs off separately.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from leaselib._jobs.config.ping_urls import PingURLs


class QueuedPing(NamedTuple):
    """One request to send."""

    job: str
    slot_ms: int
    event: str
    url: str
    templates: PingURLs
    retries: int = 0
    handler: str | None = None

    @property
    def log_name(self) -> str:
        """The name of the ping's job or handler, for log messages.

        Each problem is logged once per name. A handler can have any number of jobs, so they share the handler's name.
        """
        return f"job {self.job!r}" if self.handler is None else f"handler {self.handler!r}"

    @property
    def check(self) -> str:
        """The check that receives the ping. Like `url`, it contains a secret."""
        return self.templates.check_of(self.job)

    @property
    def run(self) -> tuple[str, int]:
        """The run that the ping reports."""
        return self.job, self.slot_ms


@dataclass(slots=True)
class _Check:
    pings: list[QueuedPing] = field(default_factory=list)
    since_ms: int = 0  # When the check was last served or delayed, or else when its first ping was queued.
    delay_ms: int = 0


class PingQueue:
    """The unsent pings for one ping host.

    Attributes:
        overflowed: Whether a ping has been dropped because the queue was full.
        max_delay_ms: A limit on retry delays, including those that have already begun.
    """

    def __init__(self, capacity: int) -> None:
        self.overflowed = False
        self.max_delay_ms = float("inf")
        self._capacity = capacity
        self._checks: dict[str, _Check] = {}
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def add(self, ping: QueuedPing, now_ms: int) -> None:
        """Queue a ping. If the queue is full, the check with the most pings loses its oldest."""
        if self._size >= self._capacity:
            self.overflowed = True
            self._pop(max(self._checks, key=lambda name: len(self._checks[name].pings)))
        self._checks.setdefault(ping.check, _Check(since_ms=now_ms)).pings.append(ping)
        self._size += 1

    def next_due_ms(self) -> float | None:
        """Return when `take` will have a ping, or None if the queue is empty."""
        return min(map(self._due_ms, self._checks.values()), default=None)

    def take(self, now_ms: int) -> QueuedPing | None:
        """Remove and return a ping of the check that has been due for longest, if any."""
        name = min(self._checks, key=lambda name: self._due_ms(self._checks[name]), default=None)
        if name is None or self._due_ms(self._checks[name]) > now_ms:
            return None
        self._checks[name].since_ms = now_ms
        self._checks[name].delay_ms = 0
        return self._pop(name)

    def retry(self, ping: QueuedPing, now_ms: int, delay_ms: int) -> None:
        """Put a ping back at the head of its check, and delay all of that check's pings."""
        check = self._checks.setdefault(ping.check, _Check())
        check.pings.insert(0, ping._replace(retries=ping.retries + 1))
        check.since_ms = now_ms
        check.delay_ms = delay_ms
        self._size += 1

    def drop_outdated(self, name: str) -> int:
        """Drop the pings of ended runs, because the service is rate-limiting this check. Return their number.

        Keep the pings of the run that ended last, and of the run that failed last. Also keep the result of a run whose
        start was delivered, or the service would consider that run hung.
        """
        check = self._checks[name]
        outdated_runs = _outdated_runs(check.pings)
        kept = [ping for ping in check.pings if ping.run not in outdated_runs]
        dropped = len(check.pings) - len(kept)
        kept[0] = kept[0]._replace(retries=check.pings[0].retries)  # The backoff continues.
        check.pings = kept
        self._size -= dropped
        return dropped

    def clear(self) -> int:
        """Drop all pings and return their number."""
        count = self._size
        self._checks.clear()
        self._size = 0
        return count

    def _due_ms(self, check: _Check) -> float:
        return check.since_ms + min(check.delay_ms, self.max_delay_ms)

    def _pop(self, name: str) -> QueuedPing:
        pings = self._checks[name].pings
        if len(pings) == 1:
            del self._checks[name]
        self._size -= 1
        return pings.pop(0)


def _outdated_runs(pings: list[QueuedPing]) -> set[tuple[str, int]]:
    """Return the ended runs that a service can do without, among the queued pings of one check."""
    unsent_starts = set()
    results = []
    for ping in pings:
        if ping.event == "start":
            unsent_starts.add(ping.run)
        else:
            results.append(ping)

    outdated = set()
    latest_failure = None
    for result in results:
        service_awaits_result = result.templates.start is not None and result.run not in unsent_starts
        if not service_awaits_result:
            outdated.add(result.run)
        if result.event == "failed":
            latest_failure = result

    if results:
        outdated.discard(results[-1].run)
    if latest_failure is not None:
        outdated.discard(latest_failure.run)
    return outdated
