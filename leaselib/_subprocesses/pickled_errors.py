"""Pickles the exception of a function that `ctx.call` runs, so that the handler can catch it by its class.

By default pickle rebuilds an exception by calling its class with `args`. That fails, or changes the message, for most
classes that have a constructor of their own.
"""

from __future__ import annotations

import pickle  # noqa: TID251
from contextlib import suppress
from typing import Any


def pickle_error(error: BaseException) -> bytes:
    """Return the pickled exception, or no bytes if even its class cannot be pickled."""
    with suppress(Exception):
        pickled = pickle.dumps(error)
        if str(pickle.loads(pickled)) == str(error):  # noqa: S301
            return pickled
    with suppress(Exception):
        return pickle.dumps(_WithoutConstructor(error))
    return b""


class _WithoutConstructor:
    """Unpickles as a copy of an exception. Attributes that cannot be pickled, such as a socket, become None."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        error = self._error
        args = _builtin_base(type(error)).__reduce__(error)[1]  # Unlike `args`, this includes an OSError's file name.
        portable_args = [arg if _can_be_pickled(arg) else repr(arg) for arg in args]
        attributes = {name: value if _can_be_pickled(value) else None for name, value in vars(error).items()}
        return _rebuild, (type(error), portable_args, attributes)


def _rebuild(error_class: type[BaseException], args: list[Any], attributes: dict[str, Any]) -> BaseException:
    error = error_class.__new__(error_class, *args)
    _builtin_base(error_class).__init__(error, *args)
    vars(error).update(attributes)
    return error


def _builtin_base(error_class: type[BaseException]) -> type[BaseException]:
    return next(
        base for base in error_class.__mro__ if base.__module__ == "builtins" and issubclass(base, BaseException)
    )


def _can_be_pickled(value: object) -> bool:
    try:
        pickle.loads(pickle.dumps(value))  # noqa: S301
    except Exception:  # noqa: BLE001
        return False
    return True
