"""Pickles the exception of a function in a child process, so that the parent can catch it by its class.

By default pickle rebuilds an exception by calling its class with `args`. That fails, or changes the message, for most
classes that have a constructor of their own.
"""

import functools
import pickle  # noqa: TID251
import traceback
from collections.abc import Callable
from contextlib import suppress
from types import FunctionType, TracebackType
from typing import Any, NamedTuple

from leaselib._system.hosts.stack import module_of
from leaselib.errors import LeaselibError


class Link(NamedTuple):
    """One exception of a chain, with the path, function, module and line of each frame. Pickling drops both."""

    pickled: bytes
    summary: str
    frames: list[tuple[str, str, str, int]]
    has_cause: bool


def chain_of(error: BaseException | None) -> list[Link]:
    """Describe an exception, and those that it was raised from or during."""
    links: dict[int, Link] = {}
    while error is not None and id(error) not in links:
        frames = [
            (frame.f_code.co_filename, frame.f_code.co_name, module_of(frame), line)
            for frame, line in traceback.walk_tb(error.__traceback__)
        ]
        pickled = pickle.dumps(_portable(error, may_copy_class=True))
        links[id(error)] = Link(pickled, _summary(error), frames, has_cause=error.__cause__ is not None)
        error = error.__cause__ if error.__suppress_context__ else error.__context__
    return list(links.values())


def rebuild_chain(links: list[Link], unpickle: Callable[[bytes, str], BaseException]) -> BaseException:
    """Reverse `chain_of`. The frames have no variables, but tracebacks and error reporters show them as usual."""
    link, *earlier = links
    error, frames = unpickle(link.pickled, link.summary), None
    for path, name, module, line in reversed(link.frames):
        # A generator has a frame before it runs, and can be given any location.
        code = (lambda: (yield)).__code__.replace(co_filename=path, co_name=name, co_qualname=name)
        frames = TracebackType(frames, FunctionType(code, {"__name__": module})().gi_frame, -1, line or 0)
    if earlier:  # The class may be a frozen dataclass.
        object.__setattr__(error, "__cause__" if link.has_cause else "__context__", rebuild_chain(earlier, unpickle))
    return BaseException.with_traceback(error, frames)


def pickle_error(error: BaseException) -> bytes:
    """Return the pickled exception. If even its class cannot be pickled, a `LeaselibError` describes it."""
    return pickle.dumps(_portable(error))


def _portable(error: BaseException, *, may_copy_class: bool = False) -> object:
    """Return the exception itself if pickling keeps its message, and otherwise a substitute that can be pickled.

    An exception group always gets a substitute, because its message does not show whether its members are intact.
    With `may_copy_class`, a class that cannot be imported, such as botocore's, keeps its name and its nearest base.
    """
    with suppress(Exception):
        if not isinstance(error, BaseExceptionGroup) and str(pickle.loads(pickle.dumps(error))) == str(error):  # noqa: S301
            return error
    copy = _WithoutConstructor(error, next(filter(_can_be_pickled, type(error).__mro__)) if may_copy_class else None)
    return copy if _can_be_pickled(copy) else LeaselibError(_summary(error))


def _summary(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(error)).strip()


class _WithoutConstructor:
    """Unpickles as a copy of an exception. Attributes that cannot be pickled, such as a socket, become None."""

    def __init__(self, error: BaseException, base: type | None) -> None:
        self._error = error
        self._base = base or type(error)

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
        return _rebuild, (self._base, type(error).__name__, portable_args, attributes)


def _rebuild(error_class: type[BaseException], name: str, args: list[Any], attributes: dict[str, Any]) -> BaseException:
    if name != error_class.__name__:
        error_class = type(name, (error_class,), {"__module__": error_class.__module__})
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
