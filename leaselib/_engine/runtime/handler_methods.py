"""Give a registered function the methods `enqueue` and `using`. They are attributes, so it stays the same function."""

import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from types import FunctionType, MethodType
from typing import Any, NoReturn

from leaselib._jobs.config.handlers import UnboundHandler
from leaselib._jobs.config.options import STORABLE_OPTIONS
from leaselib._jobs.config.ping_urls import hide_ping
from leaselib._util.foreign_options import unknown_using_option
from leaselib.errors import ConfigurationError

_OPTIONS = ("delay", "at", "retention", "connection", "using", *STORABLE_OPTIONS)


class _Refusal:
    """Stands in for an `Enqueuer` that cannot tell which job is meant."""

    def __init__(self, reason: str) -> None:
        self.reason = reason

    def enqueue(self, /, *_args: object, **_kwargs: object) -> NoReturn:
        raise ConfigurationError(f"{self.reason} call scheduler.enqueue('handler name', kwargs={{...}}).")

    using = enqueue


_BOUND = _Refusal("A method cannot tell enqueue() which object it belongs to. Register a function that calls it, or")
_PICKLED = _Refusal("A pickled copy of a handler has no scheduler. Use the original, or")
_WRAPPED = _Refusal(
    "The job would run without the decorators above @scheduler.handler. Put @scheduler.handler on top. If they are "
    "meant only for direct calls,"
)


@dataclass(frozen=True, eq=False, repr=False)
class Enqueuer:
    """A handler and the options of its next jobs. `find_scheduler` is called for each job, because Flask's varies."""

    handler: UnboundHandler
    find_scheduler: Callable[[], Any]
    options: Mapping[str, Any] = field(default_factory=dict)

    def enqueue(self, /, *args: Any, **kwargs: Any) -> str:
        """Store a job that calls the handler with these arguments, and return its name. See `Scheduler.enqueue`."""
        if self._has_decorator_above():
            _WRAPPED.enqueue()
        kwargs = self.handler.name_arguments(args, kwargs)
        name: str = self.find_scheduler().enqueue(self.handler.func, kwargs=kwargs, **self.options)
        return name

    def using(self, /, **options: Any) -> Enqueuer:
        """Return a copy whose `enqueue` has these options of `Scheduler.enqueue`, or Django's `run_after`."""
        hide_ping(options)
        if (run_after := options.pop("run_after", None)) is not None:
            if "at" in options or "delay" in options:
                raise ConfigurationError("run_after, at and delay all say when the job is due. Keep one of them.")
            options["at" if isinstance(run_after, datetime) else "delay"] = run_after
        for name in options:
            if name not in _OPTIONS:
                raise unknown_using_option(name, _OPTIONS)
        return replace(self, options={**self.options, **options})

    def _has_decorator_above(self) -> bool:
        """Return whether the function's module has a wrapper under its name, which a job would bypass.

        `functools.wraps` copies `enqueue` to the wrapper, and the method cannot see through which of the two it was
        called. So this does not notice the wrapper of a local function.
        """
        func = self.handler.func
        named = getattr(sys.modules.get(func.__module__), getattr(func, "__name__", ""), func)
        if named is func:
            return False
        owner = _owner_of(named, "enqueue")
        return isinstance(owner, Enqueuer) and owner.handler.func is func

    def __deepcopy__(self, _memo: object) -> Enqueuer:
        return self  # Otherwise, `deepcopy` would use `__reduce__`, and the copy could not enqueue.

    def __reduce__(self) -> tuple[Any, ...]:
        # A scheduler cannot be pickled, but the attributes of a partial are, and cloudpickle takes a function's too.
        return _Refusal, (_PICKLED.reason,)


def add_methods(handler: UnboundHandler, find_scheduler: Callable[[], Any]) -> None:
    """Set the methods, unless the callable is an application's own object, or another library has used their names.

    The last registration wins, so a test can register the same function on a new scheduler.
    """
    func: Any = handler.func
    owner: Enqueuer | _Refusal = Enqueuer(handler, find_scheduler)
    if isinstance(func, MethodType):
        func, owner = func.__func__, _BOUND
    is_decorated_function = "__wrapped__" in getattr(func, "__dict__", ())
    if not (isinstance(func, FunctionType | partial) or is_decorated_function):
        return
    for name in ("enqueue", "using"):
        is_free = not hasattr(func, name) or isinstance(_owner_of(func, name), Enqueuer | _Refusal)
        if is_free:
            with suppress(AttributeError, TypeError):  # A decorator's object may take no attributes.
                setattr(func, name, getattr(owner, name))


def _owner_of(func: object, method: str) -> object:
    return getattr(getattr(func, method, None), "__self__", None)
