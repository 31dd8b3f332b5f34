"""Combine a user's function with its arguments.

A job in code has its arguments when it is registered, so `handler_of` returns its `Handler` at once. A function for
stored jobs is an `UnboundHandler`, which returns a `Handler` for each job's kwargs.

A *placement* says where the run's context goes among the arguments of a call, if the function takes it at all.
"""

import inspect
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache, partial
from types import AsyncGeneratorType, GeneratorType
from typing import Any, Protocol

from leaselib._jobs.config.callables import (
    PLAIN_FUNCTION_ADVICE,
    check_runnable,
    describe,
    qualified_name,
    refuse_method,
)
from leaselib._jobs.config.context_placement import Placement, place_alone, place_among, positional_names
from leaselib._jobs.config.decorators import UsageError
from leaselib._jobs.config.enum_parameters import EnumParameters
from leaselib.errors import ConfigurationError

_MAX_CACHED_PLACEMENTS = 64


class JobContext(Protocol):
    """The part of `RunContext` that this module uses."""

    @property
    def job(self) -> str:
        """The job's name."""


@dataclass(frozen=True, eq=False)
class Handler:
    """A user's function, ready to be called with a run's context."""

    func: Callable[..., Any] = field(repr=False)  # The repr of a partial shows its arguments, which may be secret.
    placement: Placement
    args: tuple[Any, ...] = field(repr=False)
    kwargs: Mapping[str, Any] = field(repr=False)
    enums: EnumParameters | None = None  # Set for a stored job whose `kwargs` may hold the values of enum members.

    @property
    def takes_context(self) -> bool:
        """Whether the function receives the run's context."""
        return self.placement != Placement()

    def __call__(self, context: JobContext) -> Any:
        """Call the function and return its result.

        Raises:
            TypeError: The function returned a coroutine or generator.
        """
        # No variable may hold the arguments, because error reporters send the variables of each frame.
        result = self.func(
            *self.placement.args(context, self.args),
            **self.placement.kwargs(context, self.kwargs if self.enums is None else self._with_members(self.enums)),
        )
        if result is None or not _is_lazy(result):
            return result
        if inspect.iscoroutine(result):
            result.close()  # Avoid Python's "never awaited" warning.
        raise TypeError(
            f"The handler of job {context.job!r} returned {type(result).__name__}, whose body was never run. "
            f"{PLAIN_FUNCTION_ADVICE}"
        )

    def _with_members(self, enums: EnumParameters) -> dict[str, Any]:
        try:
            return enums.restore(self.kwargs)
        except ConfigurationError as error:
            raise error.with_traceback(None) from None  # The frames of `restore` hold the arguments.


def handler_of(
    func: Callable[..., Any], args: Sequence[Any] | None = None, kwargs: Mapping[str, Any] | None = None
) -> Handler:
    """Wrap a function and its arguments in a Handler, or raise ConfigurationError if it cannot be called with them."""
    check_runnable(func)
    _check_arguments(args, kwargs)
    args, kwargs = tuple(args or ()), dict(kwargs or {})
    placement = place_among(func, len(args), kwargs) if args or kwargs else place_alone(func, is_stored=False)
    return Handler(func, placement, args, kwargs)


class UnboundHandler:
    """A user's function that gets its keyword arguments from stored jobs."""

    def __init__(self, func: Callable[..., Any]) -> None:
        refuse_method(func, "scheduler.handler")
        check_runnable(func)
        self.func = func
        self.enums = EnumParameters(func)
        # Inspection is slow, and most jobs have the same argument names.
        self._placement_or_error = lru_cache(maxsize=_MAX_CACHED_PLACEMENTS)(self._inspect)
        self._positional_names = lru_cache(maxsize=_MAX_CACHED_PLACEMENTS)(partial(positional_names, func))

    def name_arguments(self, args: Sequence[Any], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Return the arguments of `func.enqueue(...)` as a job's kwargs, or raise UsageError if they do not fit."""
        if not args and self.why_not_callable(kwargs) is None:
            return kwargs
        try:
            return dict(zip(self._positional_names(len(args), frozenset(kwargs)), args, strict=True), **kwargs)
        except TypeError as error:
            raise UsageError(
                f"Cannot enqueue {describe(self.func)}: {error}. Its enqueue() takes the function's own arguments, "
                "without ctx. Options go before it, as in .using(delay=60).enqueue(42)."
            ) from None

    def check_outer_decorator(self, enqueued: Callable[..., Any]) -> None:
        """Raise if the function that was passed to `enqueue` has a decorator that the registered one lacks."""
        if enqueued is not self.func and inspect.unwrap(enqueued, stop=lambda inner: inner is self.func) is self.func:
            raise ConfigurationError(
                f"The jobs of {qualified_name(self.func)} would run without the decorators above @scheduler.handler. "
                "Put @scheduler.handler on top. If they are meant only for direct calls, pass the handler's name to "
                "enqueue() instead of the function."
            )

    def why_not_callable(self, kwargs: Mapping[str, Any]) -> str | None:
        """Return the reason if the function does not accept a job's kwargs."""
        result = self._placement_or_error(frozenset(kwargs))
        return result if isinstance(result, str) else None

    def with_kwargs(self, kwargs: Mapping[str, Any]) -> Handler:
        """Return the handler of a job with these kwargs, or raise ConfigurationError if they do not fit."""
        result = self._placement_or_error(frozenset(kwargs))
        if isinstance(result, str):
            raise ConfigurationError(result)
        if not self.enums.may_change(kwargs):
            return Handler(self.func, result, (), dict(kwargs))
        # Check the members now, so that an instance whose enum lacks one leaves the job to a newer instance.
        self.enums.restore(kwargs, imports=False)
        return Handler(self.func, result, (), dict(kwargs), self.enums)

    def _inspect(self, names: frozenset[str]) -> Placement | str:
        try:
            return place_among(self.func, 0, sorted(names)) if names else place_alone(self.func, is_stored=True)
        except ConfigurationError as error:
            return str(error)


def _check_arguments(args: object, kwargs: object) -> None:
    """Check the types of `args` and `kwargs`. The messages omit the values, which may be secret."""
    if args is not None and (not isinstance(args, Sequence) or isinstance(args, str | bytes)):
        raise ConfigurationError(f"args must be a list or tuple, got {type(args).__name__}. Example: args=['paris']")
    if kwargs is not None and not (isinstance(kwargs, Mapping) and all(isinstance(key, str) for key in kwargs)):
        raise ConfigurationError(
            f"kwargs must be a mapping with str keys, got {type(kwargs).__name__}. Example: kwargs={{'shop': 'paris'}}"
        )


def _is_lazy(result: object) -> bool:
    # Avoid isinstance(), because it would evaluate a lazy proxy, which can raise.
    return issubclass(type(result), (Awaitable, GeneratorType, AsyncGeneratorType))
