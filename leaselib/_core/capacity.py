"""Worker accounting. A claim is sent only with a reserved worker, so a won run never waits for another handler."""

from __future__ import annotations


class WorkerCapacity:
    """The `max_workers` limit of an instance."""

    def __init__(self, size: int) -> None:
        self.size = size
        self._reservations: set[Reservation] = set()

    @property
    def free(self) -> int:
        """The number of workers that are not reserved."""
        return self.size - len(self._reservations)

    def reserve(self) -> Reservation | None:
        """Reserve a worker, or return None if all are taken."""
        if len(self._reservations) >= self.size:
            return None
        reservation = Reservation(self._reservations)
        self._reservations.add(reservation)
        return reservation


class Reservation:
    """The right to one worker. It passes from a claim to the attempt that the claim wins."""

    __slots__ = ("_active",)

    def __init__(self, active: set[Reservation]) -> None:
        self._active = active

    def release(self) -> None:
        """Free the worker. Further calls have no effect."""
        self._active.discard(self)
