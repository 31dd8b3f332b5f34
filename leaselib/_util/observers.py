"""Context managers that surround a handler and see its exception, but never change or replace it.

`contextlib.contextmanager` can replace the handler's exception in two ways. It assigns to `__traceback__`, which raises
if the exception's class is a frozen dataclass. And it lets an error in the clean-up propagate. Either would hide the
cause of the failure, and cost a one-off the later try that `ctx.retry_later()` has asked for.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, suppress

from leaselib._util.logs import get_logger

Observation = Generator[None, BaseException | None]

_log = get_logger("leaselib.engine")


def observer[**P](function: Callable[P, Observation]) -> Callable[P, AbstractContextManager[None]]:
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
