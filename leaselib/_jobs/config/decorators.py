"""Explain the mistake of passing a handler's arguments to `enqueue` by position, as other task queues allow."""

import functools
from collections.abc import Callable
from typing import Any, cast

from leaselib._jobs.config.ping_urls import hide_ping
from leaselib.errors import ConfigurationError


class UsageError(ConfigurationError, TypeError):
    """The arguments do not fit the method. Callers may catch it as the TypeError that Python would raise."""


def explains_positional_arguments[M: Callable[..., Any]](enqueue: M) -> M:
    """Refuse a call of `enqueue` that has too many positional arguments, and say how to pass them.

    A more lenient signature would do the same, but editors and type checkers would then accept the mistake.
    """

    @functools.wraps(enqueue)
    def call(*args: Any, **kwargs: Any) -> Any:
        hide_ping(kwargs)
        if len(args) > enqueue.__code__.co_argcount:
            raise UsageError(
                "Write export.enqueue(42), or pass the handler's arguments by name, as in "
                "enqueue(export, kwargs={'user': 42})."
            )
        return enqueue(*args, **kwargs)

    return cast("M", call)
