"""Reset a third-party backend's connection to the state of a new one, including the wrappers that packages install.

Packages wrap a connection when Django creates the object, or when it connects. Whatever is added at another time
belongs to a call, and is discarded.
"""

from __future__ import annotations

import functools
import inspect
import threading
from collections.abc import Callable
from typing import Any, NamedTuple

from leaselib._hosts.internals import best_effort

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


class _State(NamedTuple):
    """All or some of what a connection holds."""

    attributes: dict[str, Any]
    execute_wrappers: list[object]


class _WrapperKeeper:
    """Repeats after each reset what packages did to a new connection, unless they repeat it themselves."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._original_connect = _original_method(connection, "connect")
        self._at_creation = self._state()
        self._added_by_first_connect: _State | None = None
        self._has_connected = False

    def attach(self) -> None:
        """Observe the object's next connect."""
        self._has_connected = False
        vars(self._connection).update({_KEEPER: self, "connect": self._connect})

    def restore(self) -> None:
        """Add what the object had at its creation, and its constructor has not set again."""
        for name, value in self._at_creation.attributes.items():
            vars(self._connection).setdefault(name, value)
        self._add_execute_wrappers(self._at_creation.execute_wrappers, present=self._connection.execute_wrappers)
        self.attach()

    def _connect(self, *arguments: object, **options: object) -> object:
        if self._has_connected:  # A call that reconnects still has the wrappers.
            return self._original_connect(*arguments, **options)
        before = self._state()
        result = self._original_connect(*arguments, **options)
        self._has_connected = True
        added = self._added_since(before)
        first = self._added_by_first_connect
        if first is None:
            self._added_by_first_connect = added
            return result
        # Most receivers of `connection_created` have now installed their wrappers again. Some do so only once.
        self._repeat_missing(first, added)
        return result

    def _state(self) -> _State:
        return _State(dict(vars(self._connection)), list(self._connection.execute_wrappers))

    def _added_since(self, before: _State) -> _State:
        attributes, execute_wrappers = self._state()
        for name, value in before.attributes.items():
            is_replaced_method = self._is_method(name) and attributes.get(name) is not value
            if not is_replaced_method:
                attributes.pop(name, None)
        for wrapper in before.execute_wrappers:
            if wrapper in execute_wrappers:
                execute_wrappers.remove(wrapper)
        return _State(attributes, execute_wrappers)

    def _add_execute_wrappers(self, wanted: list[object], present: list[object]) -> None:
        origins = [_origin(wrapper) for wrapper in present]
        for position, wrapper in enumerate(wanted):
            if _origin(wrapper) in origins:
                origins.remove(_origin(wrapper))
            else:  # Not at the end, from where an open `with connection.execute_wrapper(...)` will remove its own.
                self._connection.execute_wrappers.insert(position, wrapper)

    def _repeat_missing(self, first: _State, added: _State) -> None:
        """Install the wrappers that only the first connect has added, with the attributes that they may need."""
        attributes = vars(self._connection)
        wrapper_count = len(self._connection.execute_wrappers)
        self._add_execute_wrappers(first.execute_wrappers, present=added.execute_wrappers)
        has_repeated_any = len(self._connection.execute_wrappers) > wrapper_count
        for name, value in first.attributes.items():
            if self._is_method(name) and name not in added.attributes:
                attributes[name] = value
                has_repeated_any = True
        if not has_repeated_any:
            return
        for name, value in first.attributes.items():
            if not hasattr(type(self._connection), name):  # Such as a counter, or the original method.
                attributes.setdefault(name, value)

    def _is_method(self, name: str) -> bool:
        return inspect.isfunction(getattr(type(self._connection), name, None))


def _original_method(owner: Any, name: str) -> Callable[..., Any]:
    """Return a method that we are about to hide. A later patch of its class still takes effect."""
    method: Callable[..., Any] = getattr(owner, name)
    if name in vars(owner):
        return method
    return lambda *arguments, **options: getattr(type(owner), name)(owner, *arguments, **options)


def _origin(wrapper: object) -> object:
    """Return what all copies of a wrapper share, even if each is a new closure or object: their code or class."""
    while isinstance(wrapper, functools.partial):
        wrapper = wrapper.func
    return getattr(wrapper, "__code__", type(wrapper))
