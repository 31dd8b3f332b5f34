"""The default store during Django's tests. It is a separate file, but it follows Django's transactions.

The store cannot live in the test database: on SQLite that is in memory, and `TestCase` never commits. Instead, a write
in an atomic block waits in Django's list of `on_commit` callbacks, from which a rollback removes it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from typing import Any, TypeVar

from django.db import connections

from leaselib import SQLiteStore, StoreError
from leaselib._model.requests import READ_REQUESTS, Ping, Request, UpdateJobMetadata
from leaselib.stores import DEFAULT_TIMEOUT_S

T = TypeVar("T")


class TransactionalTestStore(SQLiteStore):
    """A SQLite store that accepts Django's connection to any database. A thread sees its own uncommitted writes."""

    def send_batch(self, requests: Sequence[Request[T]], timeout: float = DEFAULT_TIMEOUT_S) -> list[T | StoreError]:
        """Execute a batch. If this thread has uncommitted writes, the batch joins their transaction."""
        for connection in connections.all(initialized_only=True):
            if self._uncommitted(connection):
                return list(self._send_uncommitted(connection, requests))
        return super().send_batch(requests, timeout)

    def _send_in_transaction(self, connection: Any, request: Request[T]) -> T:
        if not hasattr(connection, "on_commit"):
            return super()._send_in_transaction(connection, request)
        if not connection.in_atomic_block:
            return self.send_request(request)
        return self._send_uncommitted(connection, [request])[0]

    def _uncommitted(self, connection: Any) -> list[Request[Any]]:
        callbacks = (callback for _, callback, *_ in connection.run_on_commit)
        writes = (callback for callback in callbacks if isinstance(callback, _Write) and callback.store is self)
        return [write.request for write in writes if not write.is_committed]

    def _send_uncommitted(self, connection: Any, requests: Sequence[Request[T]]) -> list[T]:
        """Execute requests after the uncommitted writes, in a transaction that is discarded. Keep the new writes."""
        execute = super()._send_in_transaction
        with closing(sqlite3.connect(self.path, timeout=DEFAULT_TIMEOUT_S, isolation_level=None)) as scratch:
            scratch.execute("BEGIN IMMEDIATE")
            for write in self._uncommitted(connection):
                execute(scratch, write)
            responses = [execute(scratch, request) for request in requests]
        for request, response in zip(requests, responses, strict=True):
            if isinstance(request, UpdateJobMetadata):
                if response:  # Its condition has been checked, and a commit must not fail.
                    connection.on_commit(_Write(self, request._replace(expected=None)))
            elif type(request) not in (*READ_REQUESTS, Ping):
                connection.on_commit(_Write(self, request))
        return responses

    def _commit(self, request: Request[Any]) -> None:
        (response,) = super().send_batch([request])
        if isinstance(response, StoreError):
            raise response


@dataclass
class _Write:
    """An `on_commit` callback. `captureOnCommitCallbacks` calls it but leaves it in Django's list."""

    store: TransactionalTestStore
    request: Request[Any]
    is_committed: bool = False

    def __call__(self) -> None:
        self.is_committed = True
        self.store._commit(self.request)
