"""Pickles the exception of a function that `ctx.call` runs, so that the handler can catch it by its class.

By default pickle rebuilds an exception by calling its class with `args`. That fails, or changes the message, for most
classes that have a constructor of their own.
"""

import functools
import pickle  # noqa: TID251
import traceback
from contextlib import suppress
from typing import Any

from leaselib.errors import LeaselibError


def pickle_error(error: BaseException) -> bytes:
    """Return the pickled exception. If even its class cannot be pickled, a `LeaselibError` describes it."""
    return pickle.dumps(_portable(error))


def _portable(error: BaseException) -> object:
    """Return the exception itself if pickling keeps its message, and otherwise a substitute that can be pickled.

    An exception group always gets a substitute, because its message does not show whether its members are intact.
    """
    with suppress(Exception):
        if not isinstance(error, BaseExceptionGroup) and str(pickle.loads(pickle.dumps(error))) == str(error):  # noqa: S301
            return error
    copy = _WithoutConstructor(error)
    return copy if _can_be_pickled(copy) else LeaselibError("".join(traceback.format_exception_only(error)).strip())


class _WithoutConstructor:
    """Unpickles as a copy of an exception. Attributes that cannot be pickled, such as a socket, become None."""

    def __init__(self, error: BaseException) -> None:
        self._error = error

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced

    @functools.cached_property
    def _reduced(self) -> tuple[Any, ...]:
        """The result of `__reduce__`.

        Each enclosing group pickles its members again. Without the cache, every level of nesting would double the time.
        """
        error: Any = self._error
        args = _builtin_base(type(error)).__reduce__(error)[1]  # Unlike `args`, this includes an OSError's file name.
        if isinstance(error, BaseExceptionGroup):
            portable_args = [error.message, [_portable(member) for member in error.exceptions]]
        else:
            portable_args = [arg if _can_be_pickled(arg) else repr(arg) for arg in args]
        attributes = {name: value if _can_be_pickled(value) else None for name, value in vars(error).items()}
        return _rebuild, (type(error), portable_args, attributes)


def _rebuild(error_class: type[BaseException], args: list[Any], attributes: dict[str, Any]) -> BaseException:
    base = _builtin_base(error_class)
    error = (base if issubclass(error_class, BaseExceptionGroup) else error_class).__new__(error_class, *args)
    base.__init__(error, *args)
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
