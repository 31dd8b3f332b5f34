"""Context managers that surround a handler without touching its exception.

`contextlib.contextmanager` assigns to the exception's `__traceback__`. If its class is a frozen dataclass, that
assignment fails, and the resulting error replaces the handler's own. So does an error in the clean-up. Either would
hide the cause of the failure, and end the tries of `ctx.retry_later()`.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, suppress
from typing import ParamSpec

from leaselib._util.logs import get_logger

P = ParamSpec("P")
Observation = Generator[None, BaseException | None, None]

_log = get_logger("leaselib.engine")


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
        try:
            with suppress(StopIteration):
                self._observation.send(error)
        except Exception:
            if error is None:
                raise
            _log.exception("The clean-up after a failed call has failed too. The call's own error is reported.")
