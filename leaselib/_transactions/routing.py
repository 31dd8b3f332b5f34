"""Decide where one call of a scheduler writes: in the store at once, on the caller's connection, or after a commit.

A job *joins* a transaction if it is written on that transaction's connection. Only `enqueue` does that by itself. Other
callers know any other job's name, and a join locks the job until the commit. That would block its heartbeats, and two
requests that change the same jobs could deadlock.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any

from leaselib._hosts.commit_callbacks import Transaction
from leaselib._hosts.django import transactions
from leaselib._operations.storage import Storage
from leaselib._transactions import hosts, journal
from leaselib.errors import ConfigurationError


class Route:
    """The transactions that concern one call, given its arguments `connection` and `using`."""

    def __init__(self, store: Storage, connection: Any, using: str | None) -> None:
        if connection is not None and using is not None:
            raise ConfigurationError("connection and using both name the job's transaction. Remove one of them.")
        self.connection = connection
        self._store = store
        self._using = None if using is None else transactions.check_alias(using)

    @cached_property
    def atomic(self) -> Any | None:
        """Django's connection for this call, if that is inside `atomic()`."""
        if self.connection is not None:
            return transactions.atomic_connection(transactions.alias_of(self.connection))
        return hosts.followed_connection(self._store, self._using)

    @cached_property
    def is_in_test_case(self) -> bool:
        return self.atomic is not None and transactions.is_in_test_case(self.atomic)

    @cached_property
    def joinable(self) -> Any | None:
        """Django's connection, if its transaction is a real one in the store's own database."""
        if self.atomic is None or self.is_in_test_case:
            return None
        return self.atomic if self._store._can_join_transaction_of(self.atomic) else None

    @cached_property
    def reader(self) -> Any | None:
        """The connection to read on. Django's sees the transaction's own writes, and a pool may have no other."""
        if self.joinable is None or transactions.lacks_sqlite_write_lock(self.joinable):
            return None
        return self.joinable

    @cached_property
    def followed(self) -> Transaction | None:
        """The transaction for whose commit this call waits, if any."""
        if self.connection is not None:
            return None
        if self._using is None:
            hosts.warn_about_other_databases(self.atomic)
        if self.atomic is not None:
            return transactions.Atomic(self.atomic) if transactions.will_commit(self.atomic) else None
        return hosts.followed_session() if self._using is None else None

    @property
    def hides_changes(self) -> bool:
        """Whether the transaction's earlier changes are unknown, because Django does not show its callbacks."""
        return self.atomic is not None and transactions.commit_callbacks(self.atomic) is None

    def waits_for(self, name: str) -> Transaction | None:
        """Return the transaction for whose commit a change of a job waits, or None if it is written now.

        A job stays with the transaction that has changed it, or a later change could overtake an earlier one.
        """
        callback, _ = journal.last_change(self._store, name)
        if isinstance(callback, journal.Joined):
            return None
        if isinstance(callback, journal.Call) and callback.commit is None:
            return callback.transaction
        return self.followed
