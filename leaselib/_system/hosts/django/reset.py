"""Reset a third-party backend's connection object, so that the state of one handler call does not reach the next.

For example, a multi-tenant backend remembers on the connection which tenant or database role the handler has selected.
A reset runs the object's constructor again. That also removes the query wrappers that monitoring packages have
installed, so those must be restored. The owner of a wrapper is inferred from when it was added:

| added | belongs to | after a reset |
| --- | --- | --- |
| while Django creates the object | a package | restored at once |
| while the object first connects | a package | restored at the next connect, unless the package adds it again |
| at any other time | a handler or listener | discarded |
"""

import threading
from collections.abc import Callable
from typing import Any

from leaselib._system.hosts.django.wrappers import (
    Contents,
    added_since,
    contents_of,
    restore_missing,
    restore_unrepeated,
)
from leaselib._system.hosts.internals import best_effort

KEEPING_WRAPPERS = ("Django or its database backend", "keep a connection's cursor wrappers")
"""The arguments of `best_effort`."""

_KEEPER = "_leaselib_wrapper_keeper"
_this_thread = threading.local()


def has_third_party_backend(connection: Any) -> bool:
    """Return whether a connection may hold state that Django does not know, such as a tenant."""
    return not type(connection).__module__.startswith("django.")


def watch_new_connections(connections: Any) -> None:
    """Record the wrappers of each connection that this thread creates from now on. Other threads are not affected."""
    if getattr(_this_thread, "watched", None) is connections:
        return
    _this_thread.watched = connections
    with best_effort(*KEEPING_WRAPPERS):
        if not isinstance(connections.create_connection, _WatchedCreation):
            connections.create_connection = _WatchedCreation(_original_method(connections, "create_connection"))


def initialize_again(connection: Any) -> None:
    """Return the object to the state in which it was created."""
    attributes = vars(connection)
    previous = dict(attributes)
    settings, alias = connection.settings_dict, connection.alias
    attributes.clear()
    try:
        connection.__init__(settings, alias)
    except BaseException:
        attributes.update(previous)
        raise
    if keeper := previous.get(_KEEPER):
        keeper.restore()


class _WatchedCreation:
    """Stands in for `connections.create_connection`."""

    def __init__(self, create: Callable[..., Any]) -> None:
        self._create = create

    def __call__(self, *arguments: object, **options: object) -> Any:
        connection = self._create(*arguments, **options)
        is_our_thread = hasattr(_this_thread, "watched")
        if is_our_thread and has_third_party_backend(connection) and _KEEPER not in vars(connection):
            with best_effort(*KEEPING_WRAPPERS):
                _WrapperKeeper(connection).attach()
        return connection


class _WrapperKeeper:
    """Remembers what packages added to one connection object, and restores it after each reset."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._original_connect = _original_method(connection, "connect")
        self._at_creation = contents_of(connection)
        self._added_by_first_connect: Contents | None = None
        self._has_connected_since_reset = False

    def attach(self) -> None:
        """Stand in for the object's `connect` method."""
        vars(self._connection).update({_KEEPER: self, "connect": self._connect})

    def restore(self) -> None:
        """Restore what the object had at its creation, and leave the rest to its next connect."""
        restore_missing(self._connection, self._at_creation)
        self._has_connected_since_reset = False
        self.attach()

    def _connect(self, *arguments: object, **options: object) -> object:
        if self._has_connected_since_reset:  # Only a reset removes wrappers, so a mere reconnect restores none.
            return self._original_connect(*arguments, **options)
        before = contents_of(self._connection)
        result = self._original_connect(*arguments, **options)
        self._has_connected_since_reset = True
        added = added_since(self._connection, before)
        if self._added_by_first_connect is None:
            self._added_by_first_connect = added
        else:
            restore_unrepeated(self._connection, added_first=self._added_by_first_connect, added_now=added)
        return result


def _original_method(owner: Any, name: str) -> Callable[..., Any]:
    """Return a function that still calls the original method after we override it with an attribute of `owner`.

    A method of the class is looked up at each call, so that a package can still patch the class later.
    """
    method: Callable[..., Any] = getattr(owner, name)
    if name in vars(owner):
        return method
    return lambda *arguments, **options: getattr(type(owner), name)(owner, *arguments, **options)
