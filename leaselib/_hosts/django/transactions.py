"""Find the transaction that a Django application has open in this thread."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

from leaselib._hosts.django.connections import existing_connections, uses_django
from leaselib._hosts.internals import best_effort
from leaselib._util.validation import suggest_name
from leaselib.errors import ConfigurationError

DEFAULT_ALIAS = "default"


def check_alias(using: object) -> str:
    """Return the alias of one of the project's databases, or raise ConfigurationError."""
    if not uses_django():
        raise ConfigurationError("using names a Django database, but this program does not use Django. Remove it.")
    aliases = list(sys.modules["django.conf"].settings.DATABASES)
    if not isinstance(using, str) or using not in aliases:
        raise ConfigurationError(f"using must be an alias in DATABASES. {suggest_name(using, aliases)}")
    return using


def atomic_connections() -> dict[str, Any]:
    """Return this thread's connections that are inside `atomic()`, by alias. This connects to no database."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not uses_django():
        return {}
    return {one.alias: one for one in existing_connections(connections) if is_in_atomic_block(one)}


def first_atomic_connection(aliases: Iterable[str]) -> Any | None:
    """Return the first of these databases' connections that is inside `atomic()`."""
    connections = atomic_connections()
    return next((connections[alias] for alias in aliases if alias in connections), None)


def is_in_atomic_block(connection: Any) -> bool:
    """Return whether a connection is inside `transaction.atomic()`."""
    from django.db import transaction

    try:
        transaction.get_rollback(connection.alias)  # This is the only documented call that depends on it.
    except transaction.TransactionManagementError:
        return False
    return True


def commits_at_exit(connection: Any) -> bool:
    """Return whether the outermost `atomic()` commits. With autocommit off, `on_commit` callbacks may never run."""
    with best_effort("Django", "let enqueue() wait for the commit"):
        return bool(connection.commit_on_exit)
    return False


def is_in_test_case(connection: Any) -> bool:
    """Return whether a connection's transaction is that of a `TestCase`, which never commits."""
    with best_effort("Django", "let a TestCase find the jobs that it enqueues"):
        return any(block._from_testcase for block in connection.atomic_blocks)
    return False


def commit_callbacks(connection: Any) -> list[Any] | None:
    """Return a connection's list of `on_commit` callbacks, or None if it is unknown. A rollback replaces the list."""
    with best_effort("Django", "roll back the changes that a test makes to jobs"):
        callbacks: list[Any] = connection.run_on_commit
        return callbacks
    return None
