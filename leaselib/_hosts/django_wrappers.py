"""Reset a Django database connection, and keep exactly one copy of each wrapper that the project has put on it."""

from __future__ import annotations

import functools
import inspect
from importlib import import_module
from typing import Any

_KEPT_WRAPPERS = "_leaselib_kept_wrappers"


def initialize_again(connection: Any) -> None:
    """Return the object to its initial state, except for the project's wrappers."""
    attributes = vars(connection)
    if earlier := attributes.pop(_KEPT_WRAPPERS, None):
        earlier.finish()
    previous = dict(attributes)
    settings, alias, execute_wrappers = connection.settings_dict, connection.alias, connection.execute_wrappers
    attributes.clear()
    try:
        connection.__init__(settings, alias)
    except BaseException:
        attributes.update(previous)
        raise

    # A method that appears among the object's own attributes has been replaced by a wrapper.
    wrapped_methods = [name for name in previous if inspect.isfunction(getattr(type(connection), name, None))]
    if not execute_wrappers and not wrapped_methods:
        return
    kept_attributes = {}
    for name, value in previous.items():
        # Wrappers add attributes of their own, such as the original method, or a flag against a second installation.
        belongs_to_backend = name in attributes or hasattr(type(connection), name)
        if name in wrapped_methods or not belongs_to_backend:
            kept_attributes[name] = value
    attributes.update(kept_attributes)
    connection.execute_wrappers = execute_wrappers
    attributes[_KEPT_WRAPPERS] = _KeptWrappers(connection, kept_attributes)


class _KeptWrappers:
    """Removes the duplicates that receivers of `connection_created` install when a reset connection reconnects."""

    def __init__(self, connection: Any, attributes: dict[str, Any]) -> None:
        self._connection = connection
        self._attributes = attributes
        self._execute_wrappers = list(connection.execute_wrappers)
        self._superseded: list[object] = []
        # Receivers are called in the order of their registration, so this one follows the project's.
        self._signal = import_module("django.db.backends.signals").connection_created
        self._signal.connect(self._on_connect)

    def _on_connect(self, connection: Any, **_extra: object) -> None:
        if connection is self._connection:
            self._signal.disconnect(self._on_connect)
            self._remove_superseded_execute_wrappers()
            self._undo_second_replacement_of_methods()

    def _remove_superseded_execute_wrappers(self) -> None:
        current = self._connection.execute_wrappers
        kept = self._execute_wrappers
        added = list(current)
        for wrapper in kept:
            if wrapper in added:
                added.remove(wrapper)
        added_origins = [_origin(wrapper) for wrapper in added]
        for wrapper in reversed(kept):
            if _origin(wrapper) in added_origins and wrapper in current:
                added_origins.remove(_origin(wrapper))
                current.remove(wrapper)
                self._superseded.append(wrapper)

    def _undo_second_replacement_of_methods(self) -> None:
        """Keep the first replacement, because the second one calls it."""
        current = vars(self._connection)
        replaced_again = {}
        for name, value in self._attributes.items():
            if callable(value) and current.get(name, value) is not value:
                replaced_again[name] = value
        if any(_origin(current[name]) is _origin(value) for name, value in replaced_again.items()):
            current.update(replaced_again)  # This includes the attribute in which a wrapper keeps the original method.

    def finish(self) -> None:
        """Put back each wrapper whose successor was only temporary, as in `with connection.execute_wrapper(...)`."""
        self._signal.disconnect(self._on_connect)
        current = self._connection.execute_wrappers
        for wrapper in self._superseded:
            origin = _origin(wrapper)
            count_before = [_origin(kept) for kept in self._execute_wrappers].count(origin)
            if [_origin(present) for present in current].count(origin) < count_before:
                current.insert(self._execute_wrappers.index(wrapper), wrapper)


def _origin(wrapper: object) -> object:
    """Return what all copies of a wrapper share, even if each is a new closure or object: their code or class."""
    while isinstance(wrapper, functools.partial):
        wrapper = wrapper.func
    return getattr(wrapper, "__code__", type(wrapper))
