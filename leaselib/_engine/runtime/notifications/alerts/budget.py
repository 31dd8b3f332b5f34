"""Limits how long a stopping instance waits for the store, so that a slow store leaves it time to send its alerts.

Before the process ends, each alert must be either sent or *saved* in the store, from where another instance sends it.
All other use of the store for alerts is called *sharing*. For example, instances prevent duplicates by exchanging what
each has sent or is sending. An alert can be sent without sharing, so sharing is cut short first.
"""

import math
from collections.abc import Callable

from leaselib._leases.time_limits import BRIEF_TIMEOUT_S
from leaselib._util.patience import Patience

MIN_STOP_MS = 6_000
"""How long even `stop(0)` waits for alerts that are neither sent nor saved. That is long enough for a request to a
silent store to time out."""
MIN_STORE_MS = 4_000
"""How much of that time the store gets."""
LAST_CALLS_MS = 5_000
"""How much time at the end of a longer stop is kept for sending the alerts that could not be saved."""


class StoreBudget:
    """Limits the waits for the store once a stop has begun.

    Requests for sharing may wait until `_sharing_end_ms`, normally the middle of the stop. Requests that save alerts
    may wait until `_saving_end_ms`. In a stop of 30 seconds, these times are 15 and 25 seconds. After its end time,
    a `patience` block still gets `BRIEF_TIMEOUT_S`, so a store that answers quickly is used throughout.
    """

    def __init__(self, boot_ms: Callable[[], int]) -> None:
        self._boot_ms = boot_ms
        self._stop_began_ms: int | None = None
        self._sharing_end_ms = math.inf
        self._saving_end_ms = math.inf
        self._patience = Patience()
        self._is_saving = False

    @property
    def is_stopping(self) -> bool:
        """Whether a stop has begun."""
        return self._stop_began_ms is not None

    def hurry(self, half_ms: int) -> None:
        """Set the end times for a stop that ends in `2 * half_ms` from now. Any thread may call this method.

        The store gets at least the stop's first `MIN_STORE_MS`. A further call can only bring the end times forward.
        """
        now_ms = self._boot_ms()
        if self._stop_began_ms is None:
            self._stop_began_ms = now_ms
        sharing_end_ms = max(now_ms + half_ms, self._stop_began_ms + MIN_STORE_MS)
        saving_end_ms = max(now_ms + 2 * half_ms - LAST_CALLS_MS, sharing_end_ms)
        self._sharing_end_ms = min(self._sharing_end_ms, sharing_end_ms)
        self._saving_end_ms = min(self._saving_end_ms, saving_end_ms)
        self._limit_patience()

    def patience(self, *, for_saving: bool = False) -> Patience:
        """Return a `with` block that limits the requests inside it to the end time for saving, or else for sharing.

        The block becomes the current one, which `hurry` shortens if a stop begins meanwhile.
        """
        self._is_saving = for_saving
        self._patience = Patience()
        self._limit_patience()
        return self._patience

    def allows_only_saving(self) -> bool:
        """Return whether the first half of a stop has passed, but there is still time to save alerts."""
        return self._sharing_end_ms <= self._boot_ms() < self._saving_end_ms

    def overtime_ms(self) -> int:
        """Return how long a stop may still wait for alerts despite its timeout: what remains of `MIN_STOP_MS`.

        Return 0 if no stop has begun. Any thread may call.
        """
        if self._stop_began_ms is None:
            return 0
        return max(0, self._stop_began_ms + MIN_STOP_MS - self._boot_ms())

    def _limit_patience(self) -> None:
        end_ms = self._saving_end_ms if self._is_saving else self._sharing_end_ms
        self._patience.end_within(max(BRIEF_TIMEOUT_S, (end_ms - self._boot_ms()) / 1000))
