"""Postpone the recycling of a server's worker, which would stop serving and then cut its jobs off."""

from collections.abc import Callable

from leaselib._util import clock

MAX_RECYCLING_DELAY_MS = 300_000
"""A worker whose jobs never pause is still recycled, because the limit is usually there to contain a memory leak."""


class RequestLimit(int):
    """A number of requests that counts as reached only while no job would lose work.

    uvicorn and gunicorn's kinds of worker have no common hook for recycling, but they all test `count >= limit`. With
    this subclass of `int` as the limit, Python evaluates that test by calling `limit.__le__`.
    """

    _has_work_to_lose: Callable[[], bool]
    _deadline_ms: int | None = None

    def __new__(cls, limit: int, has_work_to_lose: Callable[[], bool]) -> RequestLimit:
        self = super().__new__(cls, limit)
        self._has_work_to_lose = has_work_to_lose
        return self

    def __le__(self, count: int) -> bool:
        if count < int(self):
            return False
        now_ms = clock.SYSTEM.boot_ms()
        if not self._has_work_to_lose():
            # A worker may ask more than once for one request. Keep answering True, even if a job starts in between.
            self._deadline_ms = now_ms
        elif self._deadline_ms is None:
            self._deadline_ms = now_ms + MAX_RECYCLING_DELAY_MS
        return now_ms >= self._deadline_ms

    def __add__(self, jitter: int) -> RequestLimit:
        """Keep postponing after uvicorn has added its random jitter to the limit."""
        return RequestLimit(int(self) + jitter, self._has_work_to_lose)

    def __reduce__(self) -> tuple[type[int], tuple[int]]:
        """Pickle only the number. A parent that has loaded the application may send its options to its workers."""
        return int, (int(self),)
