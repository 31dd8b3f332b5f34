"""The pool of connections for direct calls to a store."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Sequence

from leaselib._model.requests import AnyRequest, RawResponse
from leaselib.errors import StoreError
from leaselib.stores._connection import Connection, Deadline

MAX_IDLE_CONNECTIONS = 4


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
