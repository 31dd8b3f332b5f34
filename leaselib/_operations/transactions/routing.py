"""Decide where one call of a scheduler writes: in the store at once, on the caller's connection, or at a commit.

A job *joins* a transaction if the caller passes its connection. The job is then written at once, and stays locked until
the commit. Other calls wait if they can, because that lock would block the job's heartbeats, and two requests that
change the same jobs could deadlock.
"""

from functools import cached_property
from typing import Any

from leaselib._operations.storage import BoundStore
from leaselib._operations.transactions import hosts, journal
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Transaction
from leaselib._system.hosts.django import transactions
from leaselib.errors import ConfigurationError


class Route:
    """The transactions that concern one call, given its arguments `connection` and `using`.

    Attributes:
        connection: The caller's connection, if any.
        is_direct: Whether this thread has no transaction to follow or join, which is the common case.
        atomic: Django's connection for this call, if that is inside `atomic()`.
        is_in_test_case: Whether that block is in a `TestCase`.
    """

    atomic: Any | None = None
    is_in_test_case = False

    def __init__(self, store: BoundStore, connection: Any, using: str | None) -> None:
        if connection is not None and using is not None:
            raise ConfigurationError("connection and using both name the job's transaction. Remove one of them.")
        self.connection = connection
        self._open_atomics = transactions.atomic_connections()
        self.is_direct = not (self._open_atomics or journal.is_committing() or flask_sessions.current())
        self._store = store
        self._using = None if using is None else transactions.check_alias(using)
        self._followed: Transaction | None = None
        self._may_need_using = False
        if not self.is_direct:
            self._find_transactions()

    def _find_transactions(self) -> None:
        if self.connection is not None:
            self.atomic = transactions.atomic_connection(transactions.alias_of(self.connection))
        else:
            self.atomic = hosts.followed_connection(self._open_atomics, self._store.client, self._using)
            self._may_need_using = self._using is None
        if self.atomic is None:
            if self.connection is None and self._using is None:
                self._followed = flask_sessions.followed(self._store.is_in_database)
            return
        self.is_in_test_case = transactions.is_in_test_case(self.atomic)
        if self.connection is None and transactions.will_commit(self.atomic):
            self._followed = transactions.Atomic(self.atomic)

    def follow(self) -> Transaction | None:
        """Return the transaction for whose commit this call waits, if any. Warn of others that it does not wait for."""
        if self._may_need_using:
            self._may_need_using = False
            hosts.warn_about_other_databases(self._open_atomics, self.atomic)
        return self._followed

    @cached_property
    def reader(self) -> Any | None:
        """The connection for a call's check, or None for one of the store's own.

        The transaction's own connection sees its writes, and a pool or a SQLite file may admit no other. Flask's check
        on PostgreSQL uses the store's, because the session's driver may be psycopg2.
        """
        if self._store.has_one_writer:
            return hosts.take_sqlite_lock(self._store)
        return self.django_connection()

    def django_connection(self) -> Any | None:
        """Return `atomic`, if its transaction is a real one in the store's own database."""
        if self.atomic is None or self.is_in_test_case:
            return None
        return hosts.shared_connection(transactions.Atomic(self.atomic), self._store)

    def checks_writes(self, transaction: Transaction) -> bool:
        """Return whether a call should find out now if the store accepts writes, while its caller can still react.

        A Flask view may count on that to stop its commit. In Django, it lets a view go on without the job, instead of
        failing at the last write. On a shared SQLite file, whatever stops the store stops the rows too.
        """
        if hosts.shares_sqlite_file(self._store, transaction):
            return False
        return self.atomic is None or self.django_connection() is not None

    def waits_for(self, name: str) -> Transaction | None:
        """Return the transaction for whose commit a change of a job waits, or None if it is written now.

        A job stays with the transaction that has changed it, or a later change could overtake an earlier one.
        """
        if self.is_direct:
            return None
        callback, _ = journal.last_change(self._store.client, name)
        if isinstance(callback, journal.Joined):
            return None
        if isinstance(callback, journal.WaitingCall) and callback.commit is None:
            return callback.transaction
        return self.follow()
