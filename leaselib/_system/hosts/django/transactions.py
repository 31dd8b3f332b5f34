"""Find the transaction that a Django application has open in this thread, so that stored jobs can follow it.

A job that *follows* a transaction must not start before the commit, nor at all after a rollback.
`_operations.transactions` decides when to write it, from the facts read here.

Some facts are in Django's undocumented attributes. If one is missing, `best_effort` warns once and skips its block.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import import_module
from itertools import takewhile
from typing import Any

from leaselib._system.hosts.commit_callbacks import Callback, Database, Observer
from leaselib._system.hosts.django.connections import existing_connections, uses_django
from leaselib._system.hosts.django.endings import Endings
from leaselib._system.hosts.internals import best_effort
from leaselib._util.validation import suggest_name
from leaselib.errors import ConfigurationError


@dataclass(frozen=True, repr=False)
class Atomic:
    """The open `atomic()` of a connection. It implements `commit_callbacks.Transaction`."""

    connection: Any

    @property
    def name(self) -> str:
        return str(self.connection.alias)

    @property
    def entries(self) -> list[Any]:
        """Django's list of `on_commit` callbacks.

        Django replaces the list object at each rollback, and also at other times, such as a commit. So if two reads
        return the same object, no rollback has happened between them.
        """
        with best_effort("Django", "find the changes of jobs in an open transaction"):
            callbacks: list[Any] = self.connection.run_on_commit
            return callbacks
        return []

    @property
    def savepoint_count(self) -> object:
        return getattr(self.connection, "savepoint_state", object())

    def connections(self) -> list[tuple[Database, Any]]:
        is_closed = getattr(self.connection, "closed_in_transaction", False)
        return [] if is_closed else [(describe_database(self.connection), self.connection)]

    def on_commit(self, callback: Callback, observer: Observer) -> None:
        connection = self.connection
        connection.on_commit(callback)
        if not hasattr(connection, "leaselib_endings"):
            connection.leaselib_endings = Endings(connection, self, observer, lambda: is_in_atomic_block(connection))


def describe_database(connection: Any) -> Database:
    """Return the database of a connection, without connecting to it."""
    with best_effort("Django", "recognize a store in one of the project's databases"):
        settings = connection.settings_dict
        if connection.vendor == "sqlite":
            return Database("sqlite3", {"path": str(settings["NAME"])})
        if connection.vendor == "postgresql":
            options = settings["OPTIONS"]
            # As in Django, the top-level settings take precedence over OPTIONS.
            keys = {"HOST": "host", "PORT": "port", "NAME": "dbname", "USER": "user"}
            parameters = {name: settings[key] for key, name in keys.items() if settings[key]}
            return Database(connection.Database.__name__, options | parameters | {"role": options.get("assume_role")})
    return Database("", {})


def default_database() -> Database | None:
    """Return the project's default database, or None if this program does not use Django."""
    return describe_database(import_module("django.db").connections["default"]) if uses_django() else None


def commit_mode() -> str:
    """Return the isolation level of `atomic()` in the default database, which must be PostgreSQL."""
    with import_module("django.db.transaction").atomic(), import_module("django.db").connection.cursor() as cursor:
        cursor.execute("SHOW transaction_isolation")
        return str(cursor.fetchone()[0])


def check_alias(using: object) -> str:
    """Return the alias of one of the project's databases, or raise ConfigurationError."""
    if not uses_django():
        raise ConfigurationError("using names a Django database, but this program does not use Django. Remove it.")
    aliases = list(sys.modules["django.conf"].settings.DATABASES)
    if not isinstance(using, str) or using not in aliases:
        raise ConfigurationError(f"using must be an alias in DATABASES. {suggest_name(using, aliases)}")
    return using


def _used_connections() -> list[Any]:
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    return [] if connections is None or not uses_django() else existing_connections(connections)


def atomic_connection(alias: str | None) -> Any | None:
    """Return this thread's connection to a database if it is inside `atomic()`. This connects to no database."""
    for connection in _used_connections():
        if connection.alias == alias and is_in_atomic_block(connection):
            return connection
    return None


def atomic_connections() -> list[Any]:
    """Return this thread's connections that are inside `atomic()`, in the order of `DATABASES`."""
    return [each for each in _used_connections() if is_in_atomic_block(each)]


def usually_end_together(first: str, second: str) -> bool:
    """Return whether two databases both have a transaction around every view, so that either will do for a job."""
    databases = sys.modules["django.conf"].settings.DATABASES
    return all(databases.get(alias, {}).get("ATOMIC_REQUESTS") for alias in (first, second))


def may_be_in_commit_callback() -> bool:
    """Return whether the caller seems to be an `on_commit` callback.

    After a callback has raised, this stays true until the next commit. So it is only good enough to omit a warning.
    """
    outside_atomic = (each for each in _used_connections() if not is_in_atomic_block(each))
    return any(getattr(each, "run_commit_hooks_on_set_autocommit_on", False) for each in outside_atomic)


def alias_of(connection: Any) -> str | None:
    """Return the alias of one of Django's connections, or of the driver's connection inside it."""
    for used in _used_connections():
        if getattr(used, "connection", None) is connection:
            return str(used.alias)
    return getattr(connection, "alias", None)


def is_in_atomic_block(connection: Any) -> bool:
    """Return whether a connection is inside `transaction.atomic()`."""
    transaction = import_module("django.db.transaction")  # PyInstaller would bundle Django for an import statement.
    try:
        # This call raises outside `atomic()`. Django documents no other way to find out.
        transaction.get_rollback(connection.alias)
    except transaction.TransactionManagementError:
        return False
    return True


def will_commit(connection: Any) -> bool:
    """Return whether an open `atomic()` ends with a commit, or would do so outside a `TestCase`.

    With autocommit off, `on_commit` callbacks may never run. In a `TestCase`, a block without a savepoint does not
    count, because nothing shows its end, and it cannot be rolled back by itself.
    """
    with best_effort("Django", "let the changes of jobs wait for the commit"):
        if not is_in_test_case(connection):
            return bool(connection.commit_on_exit)
        own_blocks = takewhile(lambda block: not block._from_testcase, reversed(connection.atomic_blocks))
        return any(block.savepoint for block in own_blocks)
    return False


def call_instead_of_commits(connection: Any, commit: Callable[[Any], None]) -> None:
    """In a `TestCase`, call `commit(connection)` at the end of each `atomic()` for which `will_commit` held.

    Such a block only releases its savepoint, also after a rollback. So this wraps that method of the test's connection.
    """
    if hasattr(connection.savepoint_commit, "leaselib_commit"):
        return
    release = connection.savepoint_commit

    def release_and_commit(savepoint: str) -> None:
        release(savepoint)
        if is_in_test_case(connection) and not will_commit(connection):
            commit(connection)

    release_and_commit.leaselib_commit = commit  # type: ignore[attr-defined]
    connection.savepoint_commit = release_and_commit


def is_in_test_case(connection: Any) -> bool:
    """Return whether a connection's transaction is that of a `TestCase`, which never commits."""
    return bool(blocks_of_test_case(connection))


def blocks_of_test_case(connection: Any) -> list[Any]:
    """Return the open `atomic()` blocks of a `TestCase` itself: that of its class, and then that of its test."""
    with best_effort("Django", "let a TestCase find the jobs that it enqueues"):
        return [block for block in connection.atomic_blocks if block._from_testcase]
    return []


def has_own_atomic_block() -> bool:
    """Return whether this thread is inside an `atomic()` other than those of a `TestCase`."""
    with best_effort("Django", "let an eager simulation wait for the end of atomic()"):
        return any(not block._from_testcase for each in _used_connections() for block in each.atomic_blocks)
    return False


@contextmanager
def after_each_atomic_block(callback: Callable[[], None]) -> Iterator[None]:
    """Call a function whenever an `atomic()` has ended, for an eager simulation.

    This patches Django, because a `TestCase` never commits, and so calls no `on_commit` callback.
    """
    if not uses_django():
        yield
        return
    atomic = import_module("django.db.transaction").Atomic
    real_exit = atomic.__exit__

    def exit_and_call(block: Any, *error: Any) -> None:
        try:
            real_exit(block, *error)
        finally:
            callback()

    atomic.__exit__ = exit_and_call
    try:
        yield
    finally:
        atomic.__exit__ = real_exit
