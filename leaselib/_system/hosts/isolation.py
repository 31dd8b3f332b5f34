"""Prevent framework state that a handler or listener leaves, such as Django's language, from reaching later calls.

This is all that `_engine.runtime` knows about frameworks. It uses only the names in `__all__`.
"""

import sys
from collections.abc import Callable
from contextvars import Context
from importlib import import_module

from leaselib._system.hosts import web_requests
from leaselib._system.hosts.django.async_orm import own_thread_for_async_queries
from leaselib._system.hosts.django.commands import is_django_test
from leaselib._system.hosts.django.connections import (
    cache_clients,
    close_cache_connections,
    close_django_connections,
    close_stale_django_connections,
    database_reuse_s,
    use_cache_clients,
    uses_django,
    watch_django_connections,
)
from leaselib._system.hosts.flask_contexts import call_and_pop_contexts
from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.orphaned_queries import end_queries_with_process

__all__ = [
    "CONNECTIONS_MODULE",
    "begin_request",
    "call_and_pop_contexts",
    "call_isolated",
    "close_cache_connections",
    "close_connections",
    "database_reuse_s",
    "end_queries_with_process",
    "end_request",
    "is_framework_test",
    "keeps_connections",
    "reset_connections",
]

# These names hide which framework is meant. They are aliases, because wrapper functions would slow down each run.

keeps_connections = uses_django
"""Return whether a framework keeps connections for each thread."""

reset_connections = close_stale_django_connections
"""Prepare this thread's connections for its next call, as a framework does between requests."""

close_connections = close_django_connections
"""Close this thread's connections, because it may have no next call."""

begin_request, end_request = web_requests.begin, web_requests.take_callbacks
"""Let a call of a handler count as a web request, so that the jobs which it enqueues start promptly after it."""

is_framework_test = is_django_test
"""Return whether a framework's tests are running."""

CONNECTIONS_MODULE = "django.db"
"""Until this module is loaded, `reset_connections` does nothing, so a hot path can save the call."""


def call_isolated(function: Callable[..., object], *arguments: object) -> None:
    """Call a function with empty context variables, and pop the Flask contexts that it leaves.

    Django also keeps its cache clients in a context variable. They pass from the thread to the call and back, so that
    the thread reuses and closes them together with its database connections.
    """
    context = Context()
    if "django.core.cache" in sys.modules:
        context.run(use_cache_clients, cache_clients())
    try:
        context.run(_call_in_django if "django.conf" in sys.modules else call_and_pop_contexts, function, *arguments)
    finally:
        if "django.core.cache" in sys.modules:
            use_cache_clients(context.run(cache_clients))


def _call_in_django(function: Callable[..., object], *arguments: object) -> None:
    """Apply `FORCE_SCRIPT_NAME`, prepare to clean up Django's connections, and then call a function."""
    if "django.urls" in sys.modules and uses_django():
        _set_script_prefix()
    watch_django_connections()
    with own_thread_for_async_queries():
        call_and_pop_contexts(function, *arguments)


@best_effort("Django", "apply FORCE_SCRIPT_NAME to the links that jobs build")
def _set_script_prefix() -> None:
    """Set the prefix of the URLs that `reverse()` builds. Django sets it only in `django.setup()` and for requests."""
    # PyInstaller would follow an import statement, and bundle Django with programs that do not use it.
    settings = import_module("django.conf").settings
    set_script_prefix = import_module("django.urls").set_script_prefix

    set_script_prefix(settings.FORCE_SCRIPT_NAME or "/")
