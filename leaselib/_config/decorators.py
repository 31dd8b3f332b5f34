"""Explain a decorator that was written without the arguments that it needs."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar, cast

from leaselib.errors import ConfigurationError

M = TypeVar("M", bound=Callable[..., Any])

_USAGE = {
    "add": "add() is not a decorator. Call add(function, Every(minutes=5)), or decorate with every(), cron() or at().",
    "at": "at() needs a time, as in @scheduler.at('2030-01-31 09:00').",
    "on": "on() needs the name of an event, as in @scheduler.on('failed').",
    "on_problem": "on_problem needs a function. As a decorator, write it without parentheses: @scheduler.on_problem",
}


class UsageError(ConfigurationError, TypeError):
    """A required argument is missing. Callers may catch it as the TypeError that Python would raise."""


def explains_usage(method: M) -> M:
    """Make a call that lacks a required argument say how to write it.

    Defaults for those parameters would do the same, but editors and type checkers would then accept the mistake.
    """
    usage = _USAGE[method.__name__]

    @functools.wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        try:
            return method(*args, **kwargs)
        except TypeError:
            if _lacks_argument(method, args, kwargs):
                raise UsageError(usage) from None
            raise

    return cast("M", call)


def _lacks_argument(method: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    for parameter in list(inspect.signature(method).parameters.values())[len(args) :]:
        is_required = parameter.kind is parameter.POSITIONAL_OR_KEYWORD and parameter.default is parameter.empty
        if is_required and parameter.name not in kwargs:
            return True
    return False
