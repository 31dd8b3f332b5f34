"""Warn if a job is stored on another connection during a Django transaction, and so can start before the commit."""

from __future__ import annotations

from functools import lru_cache

from leaselib._hosts.django import transactions
from leaselib._operations.storage import Storage
from leaselib._operations.updates import Change
from leaselib._util.logs import get_logger
from leaselib.schedules import At, Schedule

SLOW_REQUEST_MS = 10_000
"""How long a transaction is assumed to stay open at most. A job due later, as for debouncing, gets no warning."""

_log = get_logger("leaselib.scheduler")


def can_outrun_commit(schedule: Schedule, edit: Change, now_ms: int) -> bool:
    """Return whether an edit makes the job due so soon that it could start before the caller's transaction commits.

    A one-off counts if it is due within `SLOW_REQUEST_MS`. A recurring job counts only if it is due already, because
    its next slot may be near just by chance.
    """
    due_ms = edit.changes.get("due")
    margin_ms = SLOW_REQUEST_MS if isinstance(schedule, At) else 0
    return isinstance(due_ms, int) and due_ms <= now_ms + margin_ms


def warn_if_in_transaction(store: Storage, handler: str) -> None:
    """Warn, once for each handler, if this thread is in a transaction that `enqueue` would wait for."""
    connection = transactions.default_atomic_connection(store._django_database)
    if connection is not None and not transactions.is_in_test_case(connection):
        _warn_once(handler, can_join=connection.alias == store._django_database)


@lru_cache
def _warn_once(handler: str, *, can_join: bool) -> None:
    _log.warning(
        "A job of handler %r was put inside a transaction, and can start before your rows are committed. Use "
        "enqueue(), which waits for the commit. If the job needs a schedule or a name of your own, %s.",
        handler,
        "pass that database's connection=" if can_join else "call put_job() in transaction.on_commit()",
    )


def warn_about_other_databases(followed: str | None) -> None:
    """Warn, once for each database, about other open transactions. `enqueue` waits only for that of `followed`."""
    for alias in transactions.aliases_in_transaction():
        if followed is not None and transactions.usually_end_together(alias, followed):
            continue
        # Do not warn inside an `on_commit` callback, because its author has already chosen which commit to wait for.
        if not transactions.is_in_commit_callback():
            _suggest_using(alias, followed or "default")


@lru_cache
def _suggest_using(alias: str, followed: str) -> None:
    _log.warning(
        "enqueue() does not wait for the open transaction of database %r, so its job can start before that commits, "
        "or after a rollback. To wait for it, pass using=%r. If the job does not need those rows, pass using=%r.",
        alias,
        alias,
        followed,
    )
