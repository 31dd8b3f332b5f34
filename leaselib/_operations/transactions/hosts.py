"""Choose the transaction that a call follows, and warn if a write does not wait for an open one."""

from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from leaselib._operations.client import StoreClient
from leaselib._operations.storage import BoundStore
from leaselib._operations.stored_jobs.editing import Put
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Transaction
from leaselib._system.hosts.django import transactions
from leaselib._util import clock
from leaselib._util.logs import get_logger
from leaselib.schedules import At

_SLOW_REQUEST_MS = 10_000
"""How long a transaction is assumed to stay open at most. A job that is due later gets no warning."""

_log = get_logger("leaselib.scheduler")


def open_transactions() -> list[Transaction]:
    """Return the transactions in which this thread may have waiting changes."""
    found: list[Transaction] = [transactions.Atomic(each) for each in transactions.atomic_connections()]
    if (session := flask_sessions.current()) is not None:
        found.append(session)
    return found


def transaction_of(connection: Any) -> Transaction | None:
    """Return the transaction of Django or `db.session` that will commit what is written on a connection, if any."""
    if connection is None:
        return None
    if (atomic := transactions.atomic_connection(transactions.alias_of(connection))) is not None:
        will_commit = not transactions.is_in_test_case(atomic) and transactions.will_commit(atomic)
        return transactions.Atomic(atomic) if will_commit else None
    session = flask_sessions.current()
    return session if session is not None and session.has_connection(connection) else None


def shared_connection(transaction: Transaction, store: BoundStore) -> Any | None:
    """Return the transaction's connection to the store's database, if it has one."""
    return next((each for database, each in transaction.connections() if store.is_in_database(database)), None)


def take_sqlite_lock(store: BoundStore) -> Any | None:
    """Take the write lock of the store's SQLite file in this thread's transaction on it, and return that connection.

    Return None if there is no such transaction, or it cannot write. Most hold the lock already, so that a write on any
    other connection would wait for it in vain.
    """
    for transaction in open_transactions() if store.has_one_writer else ():
        connection = shared_connection(transaction, store)
        if transaction_of(connection) is None:
            continue
        # A session that has only read may never commit, so it must not get the lock.
        may_take_lock = isinstance(transaction, transactions.Atomic) or flask_sessions.followed(store.is_in_database)
        if may_take_lock and store.on(connection).lock_jobs([]):
            return connection
    return None


def shares_sqlite_file(store: BoundStore, transaction: Transaction) -> bool:
    """Return whether the store is in a SQLite file on which the transaction has begun, or can begin."""
    databases = [database for database, _ in transaction.connections()]
    return store.has_one_writer and any(map(store.is_in_database, [*databases, *flask_sessions.databases().values()]))


def followed_connection(open_atomics: Sequence[Any], client: StoreClient, using: str | None) -> Any | None:
    """Return Django's connection for `using`, or else the store's `DATABASE` or `default`, if it is in `atomic()`."""
    aliases = (client.django_database, "default") if using is None else (using,)
    in_atomic = [each for alias in aliases for each in open_atomics if each.alias == alias]
    if len(in_atomic) == 1:
        return in_atomic[0]
    # In a `TestCase`, all databases are in `atomic()`. Prefer the one that production would have open.
    return next(filter(transactions.will_commit, in_atomic), in_atomic[0] if in_atomic else None)


def warn_about_other_databases(open_atomics: Sequence[Any], followed: Any | None) -> None:
    """Warn, once for each database, about the open transactions that a change does not wait for."""
    for other in open_atomics:
        if other is followed:
            continue
        if followed is not None and transactions.usually_end_together(other.alias, followed.alias):
            continue
        # A callback's author has already chosen which commit to wait for.
        if not transactions.is_in_test_case(other) and not transactions.may_be_in_commit_callback():
            _suggest_using(other.alias, "default" if followed is None else followed.alias)


@lru_cache
def _suggest_using(alias: str, followed: str) -> None:
    _log.warning(
        "A change of a job does not wait for the open transaction of database %r, so the job can start before that "
        "commits, or after a rollback. To wait for it, pass using=%r. If the job does not need those rows, pass "
        "using=%r.",
        alias,
        alias,
        followed,
    )


def warn_if_due_before_commit(client: StoreClient, put: Put) -> None:
    """Warn, once for each handler, if a one-off that is written now can start before Django's transaction commits."""
    if not isinstance(put.schedule, At) or put.schedule.slot_ms > clock.SYSTEM.wall_ms() + _SLOW_REQUEST_MS:
        return
    followed = followed_connection(transactions.atomic_connections(), client, None)
    if transaction_of(followed) is not None and not transactions.may_be_in_commit_callback():
        _suggest_scheduler(put.handler)


@lru_cache
def _suggest_scheduler(handler: str) -> None:
    _log.warning(
        "The store's put_job() and put_jobs() write at once, so a job of handler %r can start before your rows are "
        "committed. Call scheduler.put_job() or scheduler.put_jobs(), which wait for the commit.",
        handler,
    )
