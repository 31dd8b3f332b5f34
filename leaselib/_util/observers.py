"""Context managers that surround a handler without touching its exception.

`contextlib.contextmanager` assigns to the exception's `__traceback__`. If its class is a frozen dataclass, that
assignment fails, and the resulting error replaces the handler's own.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, suppress
from typing import ParamSpec

P = ParamSpec("P")
Observation = Generator[None, BaseException | None, None]


def observer(function: Callable[P, Observation]) -> Callable[P, AbstractContextManager[None]]:
    """Like `contextmanager`, but `yield` returns the block's exception or None. The exception always propagates."""

    @functools.wraps(function)
    def create(*args: P.args, **kwargs: P.kwargs) -> AbstractContextManager[None]:
        return _Observer(function(*args, **kwargs))

    return create


class _Observer:
    def __init__(self, observation: Observation) -> None:
        self._observation = observation

    def __enter__(self) -> None:
        next(self._observation)

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        with suppress(StopIteration):
            self._observation.send(error)
