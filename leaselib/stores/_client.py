"""The part of `Store` that manages connections and sends requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TypeVar, cast

from leaselib._model.requests import AnyRequest, Request
from leaselib._util.validation import timeout_s
from leaselib.errors import StoreError
from leaselib.stores._connection import Connection, ConnectionPool
from leaselib.stores._legacy import HookConnection

DEFAULT_TIMEOUT_S = 10.0

T = TypeVar("T")


class StoreClient:
    """Sends typed requests over pooled connections."""

    max_connections = 0

    def _open_connection(self) -> Connection:
        """Return a new connection. Every store implements this, unless it uses the older per-operation hooks."""
        return HookConnection(self)

    @property
    def keeps_metadata(self) -> bool:
        """Whether the store keeps job records and instance reports. One with the older per-operation hooks does not."""
        return type(self)._open_connection is not StoreClient._open_connection

    def _init_process_state(self) -> None:
        """Create the locks and caches that must not be shared with a forked child or a read-only view."""
        self._request_pool = ConnectionPool(self.max_connections)

    def _after_fork(self) -> None:
        """Replace the state inherited from the parent process."""
        self._init_process_state()

    def after_fork(self) -> None:
        """Discard the parent's connections without closing them. leaselib calls this in a forked child."""
        self._after_fork()

    def open_connection(self) -> Connection:
        """Return a dedicated connection outside the pool. The caller must close it."""
        return self._open_connection()

    def close(self) -> None:
        """Close the idle connections. The store remains usable and reconnects when needed."""
        self._request_pool.shrink(0)

    @contextmanager
    def temporary_connections(self) -> Iterator[None]:
        """Shrink the pool back to its previous size when the block ends."""
        size = len(self._request_pool.idle)
        try:
            yield
        finally:
            self._request_pool.shrink(size)

    def send_request(self, request: Request[T], timeout: float = DEFAULT_TIMEOUT_S) -> T:
        """Execute one request and return its response.

        Raises:
            StoreError: The request failed.
        """
        return self.send_requests([request], timeout)[0]

    def send_requests(self, requests: Sequence[Request[T]], timeout: float = DEFAULT_TIMEOUT_S) -> list[T]:
        """Execute a batch and return its responses in order.

        Raises:
            StoreError: A request failed. The others may have been executed.
        """
        responses = []
        for response in self.send_batch(requests, timeout):
            if isinstance(response, StoreError):
                raise response
            responses.append(response)
        return responses

    def send_batch(self, requests: Sequence[Request[T]], timeout: float = DEFAULT_TIMEOUT_S) -> list[T | StoreError]:
        """Execute a batch and return a response or an error for each request.

        Raises:
            StoreError: No connection became available in time.
        """
        if not requests:
            return []
        batch = cast("Sequence[AnyRequest]", requests)
        raw_responses = self._request_pool.execute(self._open_connection, batch, timeout_s(timeout))
        return [
            raw if isinstance(raw, StoreError) else request.parse_response(raw)
            for request, raw in zip(requests, raw_responses, strict=True)
        ]
