"""Raise `Aborted` in the process of `subprocess=True`, wherever its function is, when the guard sends a signal.

A second signal comes just before the kill. It suspends a function that has gone on, so that the kill does not land
inside a commit.
"""

import signal
import sys
import threading
from collections.abc import Callable, Collection
from types import FrameType

from leaselib._system.hosts.stack import function_of, module_of, walk
from leaselib._system.subprocesses.messages import INTERRUPT_SIGNAL
from leaselib.errors import Aborted

_PROTECTED = {("django.db.transaction", "__exit__"), ("sqlalchemy.orm.session", "commit"), ("logging", "callHandlers")}
"""The functions that must finish first. A commit has yet to store its jobs, and logging would swallow the exception."""
_INTERRUPTIBLE = {
    ("django.db.backends.base.base", "run_and_clear_commit_hooks"),
    ("sqlalchemy.orm.session", "_prepare_impl"),
}
"""The steps of a commit that may wait for long, and lose no job if they raise: Django's callbacks, and the flush."""


class Interrupted(Aborted, KeyboardInterrupt):
    """`Aborted` in the child. It is also a `KeyboardInterrupt`, for which psycopg 3 cancels a waiting query."""

    def __reduce__(self) -> tuple[object, ...]:
        return Aborted, (str(self), self.reason)


class Interruption:
    """Raises one exception in the main thread, unless `may_raise` has been set to False by then."""

    def __init__(self, create_error: Callable[[], Interrupted]) -> None:
        self.may_raise = True
        self._create_error = create_error
        self._error: Interrupted | None = None
        if sys.platform != "win32":
            signal.signal(signal.Signals[INTERRUPT_SIGNAL], self._on_signal)

    def raise_again(self) -> None:
        """Raise the exception if it has been raised before, because the application may have caught it."""
        if self._error is not None:
            raise self._error

    def _on_signal(self, _number: int, frame: FrameType | None) -> None:
        if (protected := _outermost_protected(frame, _INTERRUPTIBLE if self._error is None else ())) is None:
            self._raise_or_halt()
        else:  # Act when that frame returns. Python calls a frame's `f_trace` only while a trace function is set.
            protected.f_trace = lambda _frame, event, _value: self._raise_or_halt() if event == "return" else None
            sys.settrace(lambda *_: None)

    def _raise_or_halt(self) -> None:
        if self._error is not None:
            threading.Event().wait()
        elif self.may_raise:
            self._error = self._create_error()
            raise self._error


def _outermost_protected(innermost: FrameType | None, interruptible: Collection[tuple[str, str]]) -> FrameType | None:
    protected = None
    for frame in walk(innermost):
        if function_of(frame) in _PROTECTED or module_of(frame).startswith("leaselib._operations.transactions."):
            protected = frame
        elif protected is None and function_of(frame) in interruptible:
            break
    return protected
