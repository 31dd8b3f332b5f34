"""Divides the time of a stop between the store and the alert functions. An alert survives if it is saved or sent."""

from __future__ import annotations

import math
from collections.abc import Callable

from leaselib._model.time_limits import BRIEF_TIMEOUT_S
from leaselib._util.patience import Patience

MIN_STOP_MS = 6_000
"""How long even `stop(0)` waits for alerts that it could lose. A request to a silent store ends within this time."""
MIN_STORE_MS = 4_000
"""How much of that time the store gets."""
LAST_CALLS_MS = 5_000
"""The end of a longer stop, which is kept for sending the alerts that could not be saved."""


class StoreBudget:
    """Limits the waits for the store once a stop has begun.

    In the first half of the stop, alerts use the store as usual. After that, they wait for a slow store only in order
    to be saved. A quick store is asked until the end.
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
        """Note that a stop ends after twice this time. Any thread may call."""
        now_ms = self._boot_ms()
        if self._stop_began_ms is None:
            self._stop_began_ms = now_ms
        sharing_end_ms = max(now_ms + half_ms, self._stop_began_ms + MIN_STORE_MS)
        saving_end_ms = max(now_ms + 2 * half_ms - LAST_CALLS_MS, sharing_end_ms)
        self._sharing_end_ms = min(self._sharing_end_ms, sharing_end_ms)
        self._saving_end_ms = min(self._saving_end_ms, saving_end_ms)
        self._limit_patience()

    def patience(self, *, for_saving: bool = False) -> Patience:
        """Return the `with` block for the next requests."""
        self._is_saving = for_saving
        self._patience = Patience()
        self._limit_patience()
        return self._patience

    def allows_only_saving(self) -> bool:
        """Return whether the first half of a stop has passed, but there is still time to save alerts."""
        return self._sharing_end_ms <= self._boot_ms() < self._saving_end_ms

    def overtime_ms(self) -> int:
        """Return what is left of `MIN_STOP_MS`, or 0 if no stop has begun. Any thread may call."""
        if self._stop_began_ms is None:
            return 0
        return max(0, self._stop_began_ms + MIN_STOP_MS - self._boot_ms())

    def _limit_patience(self) -> None:
        end_ms = self._saving_end_ms if self._is_saving else self._sharing_end_ms
        self._patience.end_within(max(BRIEF_TIMEOUT_S, (end_ms - self._boot_ms()) / 1000))
