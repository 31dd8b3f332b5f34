"""Close the database and cache connections that handlers and listeners open through Django.

Django keeps connections per thread, and relies on the thread's next request to expire them. A thread of leaselib may
stay idle instead, so it keeps its connections only while one *call* of a handler or listener soon follows
another. `close_stale_django_connections` runs between two such calls, and `close_django_connections` after the last.
"""

import functools
import math
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from leaselib._system.hosts.django.commands import is_django_test
from leaselib._system.hosts.django.reset import (
    KEEPING_WRAPPERS,
    has_third_party_backend,
    initialize_again,
    watch_new_connections,
)
from leaselib._system.hosts.internals import best_effort
from leaselib._util.logs import get_logger

_CACHES_WITH_SHARED_POOLS = ("django_redis.", "django_valkey.")
"""With `CLOSE_CONNECTION`, closing one of these also disconnects the other threads."""

_log = get_logger("leaselib.engine")
_this_thread = threading.local()
"""Its attribute `kept` lists the database connections that the thread's last call has left open for the next."""


def uses_django() -> bool:
    """Return whether the application has loaded Django's settings."""
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    return settings is not None and bool(settings.configured)


def watch_django_connections() -> None:
    """Before a call, begin to record the query wrappers that packages add to this thread's new connections.

    A third-party backend's connection is reset between calls, which also removes the wrappers of monitoring packages.
    They are then restored from this record.
    """
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is not None:
        watch_new_connections(connections)


def close_stale_django_connections() -> None:
    """Prepare this thread's database connections for its next call, as Django does between requests.

    A third-party backend can keep any state on its connection, such as the tenant whose schema is selected. So such a
    connection is closed and reset even if it is not stale.
    """
    db: Any = sys.modules.get("django.db")
    _this_thread.kept = []
    with _logging_errors():
        if not hasattr(db, "close_old_connections") or not uses_django() or _is_thread_of_test():
            return
        # Start watching first, because a connection object that already exists is not watched.
        watch_django_connections()
        with _logging_errors():  # A connection that cannot be closed must still be reset below.
            db.close_old_connections()
        db.reset_queries()  # Under DEBUG, each connection keeps its last 9,000 queries.
        for connection in existing_connections(db.connections):
            if has_third_party_backend(connection):
                _reset(connection, db.connections)
            elif connection.connection is not None:
                _keep_or_close(connection)


def _keep_or_close(connection: Any) -> None:
    """Keep an open connection for the next call, unless it may be in a transaction, which would keep its locks."""
    if not connection.autocommit or _has_raw_transaction(connection.connection):
        connection.close()
        return
    # Let Django test the connection before its next use, as if `CONN_HEALTH_CHECKS` were set.
    connection.health_check_enabled, connection.health_check_done = True, False
    _this_thread.kept.append(connection)
    _watch_forks()


def _has_raw_transaction(driver: Any) -> bool:
    """Return whether sqlite3 or psycopg reports a transaction. Django does not know of one that raw SQL has begun."""
    status = getattr(getattr(driver, "info", None), "transaction_status", 0)
    return bool(status or getattr(driver, "in_transaction", False))


def database_reuse_s() -> float:
    """Return for how long `CONN_MAX_AGE` lets this thread reuse all its open connections, or 0 if it has none."""
    ends_s = [math.inf if one.close_at is None else one.close_at for one in getattr(_this_thread, "kept", ())]
    return min(ends_s) - time.monotonic() if ends_s else 0  # noqa: TID251  Django sets `close_at` by this clock.


@functools.cache
def _watch_forks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_close_unused_connections)


def _close_unused_connections() -> None:
    """Close the connections that this call has only inherited, because the processes that it forks would share them."""
    for connection in getattr(_this_thread, "kept", ()):
        if not connection.health_check_done:
            with _logging_errors():
                connection.close()


def existing_connections(connections: Any) -> list[Any]:
    """Return the connection objects that this thread has used, or all of them if Django cannot tell."""
    with best_effort("Django", "skip the databases that a job has not used"):
        return list(connections.all(initialized_only=True))
    return [connections[alias] for alias in connections]


def _reset(connection: Any, connections: Any) -> None:
    """Close a connection, and discard its backend's state."""
    alias, is_reset = connection.alias, False
    with _logging_errors():
        connection.close()
    with _logging_errors(), best_effort(*KEEPING_WRAPPERS):
        initialize_again(connection)
        is_reset = True
    if not is_reset:
        # Let Django create a new object. This is the last resort, because code that still refers to the old object
        # would then run its queries outside the `atomic()` blocks of later handlers.
        del connections[alias]


def close_django_connections() -> None:
    """Close all of this thread's database and cache connections, whatever `CONN_MAX_AGE` says."""
    databases = getattr(sys.modules.get("django.db"), "connections", None)
    with _logging_errors():
        if databases is not None and uses_django() and not _is_thread_of_test():
            databases.close_all()
    close_cache_connections()


def close_cache_connections() -> None:
    """Close this thread's cache connections."""
    for cache in cache_clients().values():
        with _logging_errors():
            if not any(base.__module__.startswith(_CACHES_WITH_SHARED_POOLS) for base in type(cache).__mro__):
                cache.close()
            _disconnect_redis(cache)


def cache_clients() -> dict[str, Any]:
    """Return the cache clients that exist in the current `contextvars` context, by alias."""
    caches: Any = getattr(sys.modules.get("django.core.cache"), "caches", None)
    if caches is None or not uses_django():
        return {}
    with best_effort("Django", "reuse and close the cache connections of jobs"):
        existing = caches._connections  # The public `all(initialized_only=True)` omits the aliases.
        return {alias: caches[alias] for alias in caches if hasattr(existing, alias)}
    return {}


def use_cache_clients(clients: dict[str, Any]) -> None:
    """Make the result of `cache_clients` available in the current context."""
    for alias, client in clients.items():
        sys.modules["django.core.cache"].caches[alias] = client


@best_effort("Django", "close the Redis cache connections of idle threads")
def _disconnect_redis(cache: Any) -> None:
    """Close the sockets of Django's own Redis backend, whose `close()` leaves them to the garbage collector."""
    backend = getattr(sys.modules.get("django.core.cache.backends.redis"), "RedisCache", None)
    if backend is None or not isinstance(cache, backend):
        return
    if hasattr(backend, "_cache") and "_cache" not in vars(cache):  # This cached property has not been used.
        return
    client = cache._cache
    has_own_constructor = not str(getattr(type(client).__init__, "__module__", None)).startswith("django.")
    if has_own_constructor and not isinstance(getattr(client, "_pools", None), dict):
        return  # The project's own client keeps its connections elsewhere, and `close()` is responsible for them.
    for pool in client._pools.values():
        pool.disconnect(inuse_connections=False)  # A subclass may share its pools with the threads of requests.


@contextmanager
def _logging_errors() -> Iterator[None]:
    try:
        yield
    except Exception:  # noqa: BLE001  This must not change a run's outcome or stop the delivery of events.
        _log.exception("Django could not close this thread's connections.")


def _is_thread_of_test() -> bool:
    """Return whether this is the main thread during a Django test, whose transaction would end if it were disconnected.

    A handler runs in that thread if the test calls the command `leaselib run --here`.
    """
    return threading.current_thread() is threading.main_thread() and is_django_test()
