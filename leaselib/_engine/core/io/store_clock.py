"""An estimate of the store's clock, from the times in its responses."""

CLOCK_STEP_MS = 100
"""A deviation that exceeds the measurement error by more than this means that a clock was set."""
DRIFT_DIVISOR = 2_000
"""Two clocks are assumed to drift apart by at most one part in this many."""


class StoreClock:
    """An estimate of the store's clock.

    The time in a response, a *sample*, is treated as the store's time at the end of the round trip. So the estimate
    normally lags slightly behind the store's clock, which avoids early claims. A sample's error is the length of its
    round trip, plus the possible drift of the clocks since then. The estimate uses the sample with the smallest error,
    unless a newer sample contradicts it.
    """

    def __init__(self) -> None:
        self.offset_ms: int | None = None
        self.last_sample_ms: int | None = None
        self._best_sample_ms = 0
        self._best_error_ms = 0

    def add_sample(self, sent_ms: int, now_ms: int, store_ms: int) -> int:
        """Add the time from a response. Return the size of the clock step that it reveals, or 0."""
        offset_ms = store_ms - now_ms
        sample_error_ms = now_ms - sent_ms + 1
        current_error_ms = self._best_error_ms + (now_ms - self._best_sample_ms) // DRIFT_DIVISOR
        deviation_ms = 0 if self.offset_ms is None else offset_ms - self.offset_ms
        stepped = abs(deviation_ms) > sample_error_ms + current_error_ms + CLOCK_STEP_MS
        if self.offset_ms is None or stepped or sample_error_ms <= current_error_ms:
            self.offset_ms = offset_ms
            self._best_error_ms = sample_error_ms
            self._best_sample_ms = now_ms
        self.last_sample_ms = now_ms
        return deviation_ms if stepped else 0

    def store_ms(self, now_ms: int) -> int | None:
        """Return the store's time, or None before the first sample."""
        return None if self.offset_ms is None else now_ms + self.offset_ms

    def is_older_than(self, age_ms: int, now_ms: int) -> bool:
        """Return whether no sample has arrived within the given time."""
        return self.last_sample_ms is None or now_ms - self.last_sample_ms >= age_ms
