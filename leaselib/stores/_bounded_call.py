"""A deadline for calls that cannot be interrupted, such as name resolution or a user's credential provider."""

# Import this codec now, because name resolution would otherwise import it in a background thread. A child that is
# forked during that import would inherit the import's lock, and hang when it needs the codec.
import encodings.idna  # noqa: F401
import os
from collections.abc import Callable

from leaselib._util import clock, threads, waits
from leaselib.stores._connection import Deadline

MAX_RESULT_AGE_MS = 60_000
"""How long after a call's start a later caller may still use its result, if the call has already ended."""


class BoundedCall[T]:
    """Call a function in a background thread, and wait for it until a deadline.

    A call that times out keeps running, and the next caller waits for that same call. A slow function therefore
    occupies only one thread, and a retry can succeed even if every call takes longer than the deadline. Threads share
    the object without a lock: a race only repeats a call.
    """

    def __init__(self, thread_name: str, function: Callable[[], T]) -> None:
        self._thread_name = thread_name
        self._function = function
        self._pending: Call[T] | None = None

    def run(self, deadline: Deadline) -> Call[T] | None:
        """Return the completed call, or None if the deadline passes first."""
        call = self._pending
        if call is None or not call.is_reusable():
            call = Call(self._thread_name, self._function)
            self._pending = call
        if not call.done.wait(deadline.left()):
            call.timed_out = True
            return None
        self._pending = None
        return call


class Call[T]:
    """One call of the function. Once `done` is set, it has either an `error` or a `result`."""

    result: T

    def __init__(self, thread_name: str, function: Callable[[], T]) -> None:
        self.done = waits.Event()
        self.error: BaseException | None = None
        self.timed_out = False  # Whether a caller has given up waiting for it.
        self._function = function
        # Delete the variable, because its `repr` may show a password. If `spawn` fails below, the function is called
        # in the `except` block. If it then raises, error reporters such as Sentry record this frame's variables.
        del function
        self._pid = os.getpid()
        self._started_ms = clock.SYSTEM.boot_ms()
        try:
            threads.spawn(thread_name, self._run)
        except RuntimeError:
            # Python may refuse new threads during shutdown. Call without a deadline, so runs can be handed over.
            self._run()

    def is_reusable(self) -> bool:
        """Return whether the call belongs to this process and is either in progress or recent."""
        if self._pid != os.getpid():
            return False
        return not self.done.is_set() or clock.SYSTEM.boot_ms() - self._started_ms < MAX_RESULT_AGE_MS

    def _run(self) -> None:
        try:
            self.result = self._function()
        except BaseException as error:  # noqa: BLE001 - The waiting thread reports it.
            self.error = error
        finally:
            self.done.set()


def describe_failure(error: BaseException) -> str:
    """Describe an exception from a user's function in one short line."""
    return " ".join(f"{type(error).__name__}: {error}".split())[:200]
