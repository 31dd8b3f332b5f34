"""Estimate the store's time, so that creating a one-off takes one round trip instead of two.

A put normally reads the job and the store's time before it writes. If a recent put found only unused job names, the
next name is probably unused too. `stored_jobs.editing` can then skip the read, and take the time from here.
"""

from leaselib._util import clock

MAX_AGE_MS = 10_000
"""How long a reading is used. The estimate relies on this machine's clock, which can drift from the store's."""


class CreationClock:
    """The last reading of the store's time, advanced by the time that has passed since. It is thread-safe."""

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
