"""Find and reinstall the wrappers that packages put on a Django connection object, after `reset` has removed them.

A *reset* runs the object's constructor again, so that the state of one handler call does not reach the next.

A package wraps queries in one of two ways. It appends a function to `connection.execute_wrappers`, or it hides a
method behind an attribute, as in `connection.cursor = traced_cursor`.
"""

import functools
import inspect
from typing import Any, NamedTuple


class Contents(NamedTuple):
    """What a connection object holds, or what was added to it."""

    attributes: dict[str, Any]
    execute_wrappers: list[object]


def contents_of(connection: Any) -> Contents:
    """Return a shallow copy of what the object holds now."""
    return Contents(dict(vars(connection)), list(connection.execute_wrappers))


def added_since(connection: Any, before: Contents) -> Contents:
    """Return the new attributes, the replaced methods and the new execute wrappers."""
    now = contents_of(connection)
    attributes = {}
    for name, value in now.attributes.items():
        is_new = name not in before.attributes
        if is_new or (_is_method(connection, name) and value is not before.attributes[name]):
            attributes[name] = value
    for wrapper in before.execute_wrappers:
        if wrapper in now.execute_wrappers:
            now.execute_wrappers.remove(wrapper)
    return Contents(attributes, now.execute_wrappers)


def restore_missing(connection: Any, wanted: Contents) -> None:
    """Add the attributes and execute wrappers that the object lacks."""
    for name, value in wanted.attributes.items():
        vars(connection).setdefault(name, value)
    missing = _missing_by_position(wanted.execute_wrappers, present=connection.execute_wrappers)
    _insert_execute_wrappers(connection, missing)


def restore_unrepeated(connection: Any, *, added_first: Contents, added_now: Contents) -> None:
    """After a reset and a new connect, restore the wrappers that the first connect added and this one did not.

    Most receivers of `connection_created` install their wrappers at every connect. Some do so only once for each
    object, so the reset would remove their wrappers for good.
    """
    execute_wrappers = _missing_by_position(added_first.execute_wrappers, present=added_now.execute_wrappers)
    methods = {}
    for name, value in added_first.attributes.items():
        if _is_method(connection, name) and name not in added_now.attributes:
            methods[name] = value
    if not execute_wrappers and not methods:
        return

    _insert_execute_wrappers(connection, execute_wrappers)
    vars(connection).update(methods)
    # These wrappers may need attributes of their own, such as a counter or the original method.
    for name, value in added_first.attributes.items():
        if not hasattr(type(connection), name):
            vars(connection).setdefault(name, value)


def _missing_by_position(wanted: list[object], present: list[object]) -> dict[int, object]:
    """Return the wanted execute wrappers that are not present, by their index in `wanted`.

    Wrappers match if they have the same `_origin`. Each present wrapper matches only one wanted wrapper.
    """
    unmatched = [_origin(wrapper) for wrapper in present]
    missing = {}
    for position, wrapper in enumerate(wanted):
        if _origin(wrapper) in unmatched:
            unmatched.remove(_origin(wrapper))
        else:
            missing[position] = wrapper
    return missing


def _insert_execute_wrappers(connection: Any, by_position: dict[int, object]) -> None:
    # Appending would break an open `with connection.execute_wrapper(...)`, which removes the last one when it ends.
    for position, wrapper in by_position.items():
        connection.execute_wrappers.insert(position, wrapper)


def _is_method(connection: Any, name: str) -> bool:
    return inspect.isfunction(getattr(type(connection), name, None))


def _origin(wrapper: object) -> object:
    """Return what all copies of a wrapper share, even if each is a new closure or object: their code or class."""
    while isinstance(wrapper, functools.partial):
        wrapper = wrapper.func
    return getattr(wrapper, "__code__", type(wrapper))
