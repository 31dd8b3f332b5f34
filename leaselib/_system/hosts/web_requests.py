"""Pass the items that a Django or Flask request has collected to a function, when that request has ended.

A request ends when the server closes its response, so after a stream, and after any commit in a middleware or teardown.
Django's ASGI handler gives each request a thread of its own, for its signals and for all of its synchronous code.

A call of a handler counts as a request too. The engine reports its beginning and its end.

Some ends are never reported, such as that of Flask's `send_file()`. The thread's next request then drops the items.

This module uses only documented signals.
"""

import threading
from collections.abc import Callable
from typing import Any

from leaselib._system.hosts.internals import best_effort
from leaselib._system.hosts.stack import loaded_module

MAX_ITEMS = 100
"""How many items a request keeps for each function. A stream may never end."""

_PURPOSE = "start a request's jobs as soon as it has ended"


type Callbacks = dict[Callable[[list[Any], Any], None], list[Any]]
"""Functions with their items. Each is called with its items, and with the job that has ended, or None for a view."""


class _ThreadState(threading.local):
    callbacks: Callbacks | None = None  # None outside a request.


_thread = _ThreadState()
_watched: set[object] = set()


def watch() -> None:
    """Notice the requests that begin from now on, in the frameworks that are loaded. A second call changes nothing."""
    django = loaded_module("django.core.signals")
    if django is not None and django not in _watched:
        with best_effort("Django", _PURPOSE):
            django.request_started.connect(begin)
            django.request_finished.connect(_end)
            _watched.add(django)
    flask = loaded_module("flask")  # Under lazy imports, `flask.signals` may not be loaded yet.
    # Look for a signal, because another thread may still be importing the package.
    if flask is not None and flask not in _watched and hasattr(flask, "request_finished"):
        with best_effort("Flask", _PURPOSE):
            flask.request_started.connect(begin, weak=False)  # A weak reference's cleanup can raise at exit.
            flask.request_finished.connect(_end_on_close, weak=False)
            _watched.add(flask)


def is_open() -> bool:
    """Return whether this thread is serving a request."""
    return _thread.callbacks is not None


def pass_at_end[T](callback: Callable[[list[T], Any], None], item: T) -> None:
    """Try to call a function once at the end of the request, with all of its items. Outside a request, do nothing."""
    if _thread.callbacks is not None:
        items = _thread.callbacks.setdefault(callback, [])
        if len(items) < MAX_ITEMS:
            items.append(item)


def begin(*_sender: object, **_extra: object) -> None:
    """Begin a request in this thread."""
    _thread.callbacks = {}


def take_callbacks() -> Callbacks:
    """End this thread's request, and return the functions that must now be called."""
    callbacks, _thread.callbacks = _thread.callbacks, None
    return callbacks or {}


def _end(**_extra: object) -> None:
    for callback, items in take_callbacks().items():
        callback(items, None)


def _end_on_close(_app: object, response: Any, **_extra: object) -> None:
    if not hasattr(response, "leaselib_ends_request"):  # A view may return the same object to every request.
        response.leaselib_ends_request = True
        response.call_on_close(_end)
