"""Decide whether `enqueue` should keep retrying a failed write.

A restart of the store is short, and worth waiting for. In a longer outage, waiting would block the web application's
threads. So the retries stop once writes have been failing for `RESTART_MS`.
"""

RESTART_MS = 3_000
QUIET_MS = 60_000
"""An outage ends after this long without a failure. A success does not end it, as an unstable store has some too."""


class Outage:
    """The latest series of failed writes of enqueued jobs. It is thread-safe."""

    def __init__(self) -> None:
        self._first_and_last_ms: tuple[int, int] | None = None

    def note_failure(self, now_ms: int) -> bool:
        """Record a failure, and return whether the store may only be restarting."""
        first_ms, last_ms = self._first_and_last_ms or (now_ms, now_ms)
        if now_ms - last_ms >= QUIET_MS:
            first_ms = now_ms
        self._first_and_last_ms = (first_ms, now_ms)
        return now_ms - first_ms < RESTART_MS
