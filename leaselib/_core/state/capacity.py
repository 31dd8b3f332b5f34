"""Worker accounting. A claim is sent only with a reserved worker, so a won run never waits for another handler."""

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
        """The number of workers that are not reserved."""
        return self.size - self.reserved


@dataclass(slots=True, eq=False)
class Source:
    """The jobs that share a turn: those of one stored-job handler, or all jobs in code.

    Attributes:
        limit: The most workers that it may have at once.
        running: The workers that it has, for running attempts and for claims in flight.
        last_turn: The serial number of its latest reservation.
        is_owed_turn: Whether it goes first, however many workers it has.
        short_ms: When one of its claims was last seen waiting for a worker.
    """

    limit: int
    running: int = 0
    last_turn: int = 0
    is_owed_turn: bool = False
    short_ms: int | None = None


class Reservation:
    """The right to one worker. It passes from a claim to the attempt that the claim wins."""

    __slots__ = ("_capacity", "_is_held", "_source")

    def __init__(self, capacity: WorkerCapacity, source: Source) -> None:
        self._capacity = capacity
        self._source = source
        self._is_held = True
        capacity.reserved += 1
        source.running += 1

    def release(self) -> None:
        """Free the worker. Further calls have no effect."""
        if self._is_held:
            self._is_held = False
            self._capacity.reserved -= 1
            self._source.running -= 1
