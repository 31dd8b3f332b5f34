"""Thread accounting. A claim is sent only with a reserved thread, so a won run never waits for another handler."""

from __future__ import annotations

from dataclasses import dataclass

CODE_SOURCE = ""
"""The name of the source that all jobs in code form. No handler can have this name."""


@dataclass(slots=True, eq=False)
class WorkerCapacity:
    """The `max_workers` limit of an instance."""

    size: int
    reserved: int = 0

    @property
    def free(self) -> int:
        """The number of threads that are not reserved."""
        return self.size - self.reserved


@dataclass(slots=True, eq=False)
class Source:
    """A set of jobs that competes for threads as one: those of one stored-job handler, or all jobs in code.

    A source takes a *turn* when one of its claims is sent. While all its threads have long runs, `dispatcher` gives its
    short jobs *extra* turns. All other turns are *regular*.

    Attributes:
        limit: The most threads that it may have at once.
        running: The threads that it has, for running attempts and for claims in flight.
        running_short: How many of them it has for runs that were expected to be short.
        last_turn: The serial number of its latest regular turn.
        last_any_turn: The serial number of its latest turn, whether regular or extra.
        shortage_ms: When one of its claims was last seen waiting for a thread.
    """

    limit: int
    running: int = 0
    running_short: int = 0
    last_turn: int = 0
    last_any_turn: int = 0
    shortage_ms: int | None = None


class Reservation:
    """The right to one thread. It passes from a claim to the attempt that the claim wins."""

    __slots__ = ("_capacity", "_is_held", "_is_short", "_source")

    def __init__(self, capacity: WorkerCapacity, source: Source, *, is_short: bool) -> None:
        self._source = source
        self._capacity = capacity
        self._is_held = True
        self._is_short = is_short
        capacity.reserved += 1
        source.running += 1
        source.running_short += self._is_short

    def release(self) -> None:
        """Free the thread. Further calls have no effect."""
        if self._is_held:
            self._is_held = False
            self._capacity.reserved -= 1
            self._source.running -= 1
            self._source.running_short -= self._is_short
