"""The connection protocol that every store implements, and the deadline of a batch."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from leaselib._model.requests import AnyRequest, RawResponse
from leaselib._util import clock
from leaselib.errors import StoreError

_MAX_TIMEOUT_S = 1e6  # Longer timeouts overflow some system calls.
_MIN_WAIT_S = 0.001


class NotInitializedError(StoreError):
    """The store is reachable, but leaselib has not created its tables there yet."""


class Connection(Protocol):
    """A connection to a store. It connects on first use, and only one thread uses it at a time."""

    def execute(self, requests: Sequence[AnyRequest], timeout: float, /) -> list[RawResponse | StoreError]:
        """Execute a batch, preserving the order of the requests for each job.

        Args:
            requests: The requests to execute.
            timeout: The time limit for the whole batch, in seconds.

        Returns:
            One response or error per request. Errors are returned, never raised. If the whole batch fails or times
            out, every request gets an error and may or may not have been executed.
        """

    def close(self) -> None:
        """Disconnect. The next batch reconnects."""


class Deadline:
    """A time limit on the monotonic clock, shared by all steps of an operation."""

    def __init__(self, seconds: float) -> None:
        self.seconds = min(seconds, _MAX_TIMEOUT_S)
        self._end_ns = clock.SYSTEM.boot_ns() + int(self.seconds * 1e9)

    def left(self) -> float:
        """Return the remaining seconds. The result is always positive, so a response that has arrived can be read."""
        return max(_MIN_WAIT_S, (self._end_ns - clock.SYSTEM.boot_ns()) / 1e9)
