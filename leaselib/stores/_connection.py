"""The connection protocol that every store implements, with deadlines and pooling."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Sequence
from typing import Protocol

from leaselib._model.requests import AnyRequest, RawResponse
from leaselib._util import clock
from leaselib.errors import StoreError

MAX_IDLE_CONNECTIONS = 4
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


class ConnectionPool:
    """A thread-safe pool for direct calls to a store. A running scheduler has its own connections.

    Args:
        max_connections: The maximum number of connections in use at once, or 0 for no limit.
    """

    def __init__(self, max_connections: int) -> None:
        self._max_connections = max_connections
        self._permits = threading.Semaphore(max_connections or sys.maxsize)
        self.max_idle = MAX_IDLE_CONNECTIONS
        self.idle: list[Connection] = []  # The last one is used next.
        self._last_working: Connection | None = None

    def execute(
        self, connect: Callable[[], Connection], requests: Sequence[AnyRequest], timeout: float
    ) -> list[RawResponse | StoreError]:
        """Execute a batch on an idle connection, or on a new one from `connect`.

        Raises:
            StoreError: No connection became available within `timeout` seconds.
        """
        deadline = Deadline(timeout)
        if not self._permits.acquire(timeout=deadline.left()):
            raise StoreError(
                f"All {self._max_connections} connections were in use for {timeout:.3g} s. "
                "If the server is healthy, raise max_connections.",
                transient=True,
            )
        try:
            connection = self._take_idle()
            if connection is None:
                connection = connect()
            try:
                responses = connection.execute(requests, deadline.left())
            except BaseException:
                connection.close()  # An interrupted connection may still have a response pending.
                raise
            # Prefer the connection that worked last, even if it has broken since and must reconnect. The server may be
            # refusing any further one, and after a failover the other idle ones are stale.
            if responses and not isinstance(responses[0], StoreError):
                self._last_working = connection
            if connection is self._last_working:
                self.idle.append(connection)
            else:
                self.idle.insert(0, connection)
            self.shrink(self.max_idle)
            return responses
        finally:
            self._permits.release()

    def shrink(self, size: int) -> None:
        """Close idle connections until at most `size` remain."""
        while len(self.idle) > size:
            connection = self._take_idle(position=0)
            if connection is not None:
                connection.close()

    def _take_idle(self, position: int = -1) -> Connection | None:
        try:
            return self.idle.pop(position)  # A single pop is atomic, so the list needs no lock.
        except IndexError:
            return None
