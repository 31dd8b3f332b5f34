"""Remember the store's time while a program creates one job after another."""

from __future__ import annotations

from leaselib._util import clock

MAX_AGE_MS = 10_000


class CreationClock:
    """The store's time, as read by a recent put that found only unused names. It is thread-safe."""

    def __init__(self) -> None:
        self._reading: tuple[int, int] | None = None

    def set(self, store_ms: int | None) -> None:
        """Record the store's time. None forgets it."""
        self._reading = None if store_ms is None else (store_ms, clock.SYSTEM.boot_ms())

    def now_ms(self) -> int | None:
        """Return an estimate of the store's time, or None if there is no recent reading."""
        reading = self._reading
        if reading is None:
            return None
        store_ms, read_at_ms = reading
        age_ms = clock.SYSTEM.boot_ms() - read_at_ms
        return store_ms + age_ms if age_ms < MAX_AGE_MS else None
