"""Keep a shutdown from being recorded as a handler's failure.

A shutdown can break a handler just before `stop()` reaches it. For example, systemd sends SIGTERM to every process of a
service, so a command that the handler runs may die first. The scheduler does not retry a failed run, but it hands a
run over if the handler raises after `stop()`. The executor therefore delays such a failure briefly, to see whether
a stop follows.
"""

import sys
from collections.abc import Callable, Iterator
from contextlib import suppress

from leaselib._system.hosts.gunicorn import is_gunicorn_worker_exiting
from leaselib._system.process import signals
from leaselib._util import clock

if sys.platform != "win32":
    import resource

CHILD_EXIT_GRACE_MS = 500
"""The wait if a child process ended during the attempt. Many programs catch SIGTERM and exit with an ordinary error."""
TERMINATION_GRACE_MS = 3_000
"""The wait if the exception shows that a child process was terminated or that Python closed a pool."""
SHUTDOWN_GRACE_MS = 30_000
"""The wait once the process is known to be shutting down. A web server first finishes its requests."""
POLL_INTERVAL_S = 0.02
MAX_CHAINED_EXCEPTIONS = 20

# subprocess reports death by a signal as its negated number. Shells add 128 to the number.
_TERMINATED_RETURN_CODES = [code for number in signals.STOP_SIGNALS for code in (-number, 128 + number)]
_TERMINATED_RETURN_CODES.append(0xC000013A)  # Windows ends a process with this status on Ctrl-C or Ctrl-Break.


def child_exit_marker() -> object:
    """Return the children's resource usage, which changes whenever this process reaps a child, or None on Windows."""
    if sys.platform == "win32":
        return None
    return resource.getrusage(resource.RUSAGE_CHILDREN)


def wait_for_pending_stop(error: BaseException, marker: object, is_aborted: Callable[[], bool]) -> None:
    """Wait for `stop()` if a shutdown may have caused a handler's exception. Return at once for other exceptions.

    Args:
        error: The exception that the handler raised.
        marker: The result of `child_exit_marker()` from before the handler was called.
        is_aborted: Returns whether the attempt has been aborted, which ends the wait.
    """
    grace_ms = _grace_ms(error, marker)
    if grace_ms is None:
        return
    started_ms = clock.SYSTEM.boot_ms()
    while not is_aborted():
        shutting_down = signals.stop_signal_received() or is_gunicorn_worker_exiting()
        limit_ms = SHUTDOWN_GRACE_MS if shutting_down else grace_ms
        if clock.SYSTEM.boot_ms() - started_ms >= limit_ms:
            return
        clock.sleep(POLL_INTERVAL_S)


def _grace_ms(error: BaseException, marker: object) -> int | None:
    """Return how long to wait for a stop, or None if nothing suggests a shutdown."""
    chain = list(_exception_chain(error))
    if signals.stop_signal_received() or any(map(_shows_termination, chain)):
        return TERMINATION_GRACE_MS
    pipe_closed = any(isinstance(link, (BrokenPipeError, EOFError)) for link in chain)
    child_ended = child_exit_marker() != marker
    if pipe_closed or child_ended:
        return CHILD_EXIT_GRACE_MS
    return None


def _exception_chain(error: BaseException) -> Iterator[BaseException]:
    """Yield an exception and its causes. The length is limited because a chain can be circular."""
    for _ in range(MAX_CHAINED_EXCEPTIONS):
        yield error
        cause = error.__context__ if error.__cause__ is None else error.__cause__
        if cause is None:
            return
        error = cause


def _shows_termination(error: BaseException) -> bool:
    if any(base.__name__ == "BrokenProcessPool" for base in type(error).__mro__):
        return True
    with suppress(BaseException):  # The attributes and the text of an application's exception can raise anything.
        if type(error) is RuntimeError:
            return "interpreter shutdown" in str(error)
        return getattr(error, "returncode", None) in _TERMINATED_RETURN_CODES
    return False


def exit_status(error: BaseException) -> int:
    """Return the status with which Python exits when this exception is not caught."""
    if not isinstance(error, SystemExit):
        return 1
    if error.code is None:
        return 0
    return error.code if isinstance(error.code, int) else 1


def call_allowing_exit[T](
    call: Callable[..., T], *args: object, unless: Callable[[], bool] = lambda: False
) -> T | None:
    """Call a function, and treat `sys.exit(0)` as returning None, because a script's `main()` often ends that way.

    If `unless()` is true by then, the exit propagates like any other exception.
    """
    try:
        return call(*args)
    except SystemExit as request:
        if exit_status(request) != 0 or unless():
            raise
        return None
