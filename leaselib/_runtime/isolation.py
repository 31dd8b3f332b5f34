"""Keeps what a handler or listener sets in context variables, such as Django's language, from later calls."""

from __future__ import annotations

import sys
from contextlib import suppress
from contextvars import Context


def new_context() -> Context:
    """Return a context that is empty except for the calling thread's Django cache clients.

    Django keeps those in a context variable. Each call would otherwise open its own connections to a Redis cache,
    which only the garbage collector closes. Database connections belong to the thread, and need no such care.
    """
    context = Context()
    caches = getattr(sys.modules.get("django.core.cache"), "caches", None)
    apps = getattr(sys.modules.get("django.apps"), "apps", None)
    if caches is not None and apps is not None and apps.ready:
        for alias in caches:
            with suppress(Exception):  # A misconfigured cache raises again in the code that uses it.
                context.run(caches.__setitem__, alias, caches[alias])
    return context
