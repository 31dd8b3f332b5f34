"""Handle SIGTERM and the other signals that stop a process, normally by handing its runs over.

Each way to run jobs treats signals differently:

- `start()` uses `install_sigterm_handler`, which stops the schedulers and then lets the signal end the process.
  It does not take the signal from an application or server that handles it.
- `run_forever()` uses `catch_stop_signals`, which records the signal, so that its loop can call `stop()`.
- The worker commands add `exit_on_signals` around that, for the time before and after `run_forever()`.
- `leaselib run --here` uses `interrupt_on_signals`, which raises KeyboardInterrupt in the job's handler.
"""

import atexit
import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import FrameType

from leaselib._system.hosts import gunicorn, uvicorn
from leaselib._system.hosts.app_threads import was_forked_from_thread
from leaselib._system.hosts.process_pools import multiprocessing_process
from leaselib._system.hosts.uwsgi import is_uwsgi
from leaselib._system.process import shutdown
from leaselib._util import clock, threads

SignalHandler = Callable[[int, FrameType | None], object]

# Windows never delivers SIGTERM. Its consoles and service wrappers send SIGBREAK.
TERMINATION_SIGNALS = tuple(getattr(signal, name) for name in ("SIGTERM", "SIGBREAK") if hasattr(signal, name))
STOP_SIGNALS = (*TERMINATION_SIGNALS, signal.SIGINT)
# The worker commands and `run --here` stop on these, instead of dying from them. Users may send one because other
# cron programs reload on it, and some container images name one as their STOPSIGNAL.
SERVICE_SIGNALS = tuple(getattr(signal, name) for name in ("SIGHUP", "SIGQUIT", "SIGUSR2") if hasattr(signal, name))
EXIT_POLL_INTERVAL_S = 0.1
SAME_KEY_PRESS_MS = 100
"""One Ctrl-C can arrive twice: from the terminal, and from a parent process that forwards it."""


class SignalHook:
    """A signal handler that installs itself and remembers its predecessor. Forked children get the predecessor back."""

    def __init__(self, number: signal.Signals, handler: SignalHandler | None = None) -> None:
        self.received = False
        self._number = number
        self._handler = handler
        # sse-starlette finds uvicorn's server as the `__self__` of the SIGTERM handler, so copy that attribute.
        self.__self__ = getattr(handler, "__self__", None)
        self._previous = signal.signal(number, self)

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self.received = True
        if self._handler is not None:
            self._handler(number, frame)

    def remove(self) -> None:
        """Restore the previous handler, or the default action if that handler was installed outside Python."""
        signal.signal(self._number, self._previous or signal.SIG_DFL)


def remove_hooks() -> None:
    """Restore the handlers that were installed before leaselib's."""
    for number in (*STOP_SIGNALS, *SERVICE_SIGNALS):
        while isinstance(handler := signal.getsignal(number), SignalHook):
            handler.remove()


def stop_signal_received() -> bool:
    """Return whether an installed hook has received a stop signal."""
    for number in STOP_SIGNALS:
        handler = signal.getsignal(number)
        if isinstance(handler, SignalHook) and handler.received:
            return True
    return False


@contextlib.contextmanager
def catch_stop_signals(on_second_ctrl_c: Callable[[], None]) -> Iterator[Callable[[], bool]]:
    """Catch the stop signals within the block, and yield a function that returns whether one has arrived.

    A SIGINT after the first signal calls `on_second_ctrl_c`, in a new thread so that it can take locks.
    Only the main thread can install signal handlers. In other threads the function always returns False.
    """
    arrived_earlier = _in_main_thread() and stop_signal_received()
    first_ms: int | None = None

    def on_signal(number: int, _frame: FrameType | None) -> None:
        nonlocal first_ms
        if first_ms is None:
            first_ms = clock.SYSTEM.boot_ms()
        elif number == signal.SIGINT and clock.SYSTEM.boot_ms() - first_ms > SAME_KEY_PRESS_MS:
            threads.spawn_without_waiting("ctrl-c", on_second_ctrl_c)

    with _hooked(STOP_SIGNALS, on_signal) as hooks:
        yield lambda: arrived_earlier or any(hook.received for hook in hooks)


@contextlib.contextmanager
def exit_on_signals() -> Iterator[None]:
    """Let a command that only runs a scheduler exit with status 0 on a stop signal, even while it is still loading.

    Each of `SERVICE_SIGNALS` that has no handler yet counts as SIGTERM. Once `run_forever()` has begun, its own
    handlers for the stop signals take precedence, and hand the runs over.
    """
    fatal_signals = [number for number in SERVICE_SIGNALS if _has_default_action(number)]
    with (
        _hooked(STOP_SIGNALS, lambda *_: sys.exit(0)),
        _hooked(fatal_signals, lambda *_: signal.raise_signal(signal.SIGTERM)),
    ):
        yield


def interrupt_on_signals() -> contextlib.AbstractContextManager[object]:
    """Treat the signals that would kill the process like Ctrl-C."""
    return _hooked(filter(_has_default_action, (*TERMINATION_SIGNALS, *SERVICE_SIGNALS)), kind=_InterruptHook)


class _InterruptHook(SignalHook):
    """Raises KeyboardInterrupt.

    It does not set `received`. With that flag, `failures.wait_for_pending_stop` would delay the handler's failure
    and wait for a `stop()`. Here, `stop()` is called only after that failure.
    """

    def __call__(self, _number: int, _frame: FrameType | None) -> None:
        raise KeyboardInterrupt


@contextlib.contextmanager
def _hooked(
    numbers: Iterable[signal.Signals], handler: SignalHandler | None = None, kind: type[SignalHook] = SignalHook
) -> Iterator[list[SignalHook]]:
    hooks = [kind(number, handler) for number in numbers] if _in_main_thread() else []
    try:
        yield hooks
    finally:
        for hook in hooks:
            hook.remove()


class GracefulShutdown:
    """A SIGTERM or SIGBREAK handler that stops all schedulers and then lets the signal end the process.

    The schedulers are stopped on another thread, because the main thread may hold a lock that a job needs to finish.
    That thread then sends the signal again, because only the main thread can restore the default action.
    """

    def __init__(self, number: signal.Signals) -> None:
        self._number = number
        self._exiting_pid: int | None = None  # A process ID, so that a forked child does not consider itself exiting.
        self._schedulers_stopped = False
        atexit.register(self._wait_for_termination)  # Registered before any stop(), so it runs after them.

    def __call__(self, _number: int, _frame: FrameType | None) -> None:
        if self._schedulers_stopped:
            signal.signal(self._number, signal.SIG_DFL)
            signal.raise_signal(self._number)
            os._exit(128 + self._number)  # Reached as PID 1 of a container, where the default action is ignored.
        if self._exiting_pid == os.getpid():
            return
        self._exiting_pid = os.getpid()
        try:
            threads.spawn_without_waiting("sigterm", self._stop_and_resend)
        except RuntimeError:  # No thread can be started, for example during interpreter shutdown.
            self._stop_and_resend()

    def _stop_and_resend(self) -> None:
        try:
            shutdown.stop_all_schedulers()
        finally:
            self._schedulers_stopped = True
            os.kill(os.getpid(), self._number)
            # A signal that arrives just before the main thread blocks is not handled until it wakes, so repeat it.
            while isinstance(signal.getsignal(self._number), SignalHook):
                clock.sleep(EXIT_POLL_INTERVAL_S)
                os.kill(os.getpid(), self._number)
            # Reached only if the application replaced this handler with one that forwards to it.
            # That handler decides how the process ends.
            self._exiting_pid = None

    def _wait_for_termination(self) -> None:
        """Keep the exit status of SIGTERM if the main thread finishes during the hand-over."""
        while self._exiting_pid == os.getpid():
            clock.sleep(EXIT_POLL_INTERVAL_S)


def install_sigterm_handler() -> None:
    """Hand runs over on SIGTERM and SIGBREAK, and under gunicorn on SIGINT. Do nothing outside the main thread.

    A signal that other code handles is not changed. The exception is uvicorn, whose handler is wrapped and whose
    shutdown is extended to stop the schedulers.
    """
    if not _in_main_thread():
        return
    if was_forked_from_thread():
        return  # Python runs handlers late or never in such a process, so SIGTERM would be ignored.
    # gunicorn's UvicornWorker resets SIGINT to the default action, and raises it again after its own shutdown. Leave
    # SIGINT alone elsewhere: a program may reset it because its main thread stays in C code, which runs no handler.
    for number in STOP_SIGNALS if gunicorn.is_gunicorn_worker() else TERMINATION_SIGNALS:
        if _has_default_action(number):
            SignalHook(number, GracefulShutdown(number))
    current = signal.getsignal(signal.SIGTERM)
    server = uvicorn.find_server(current)
    if server is not None and callable(current):
        _stop_within_uvicorn_shutdown(server, SignalHook(signal.SIGTERM, current))


def _stop_within_uvicorn_shutdown(server: object, sigterm: SignalHook) -> None:
    """Stop the schedulers while uvicorn still handles SIGTERM. Afterwards, it lets the signal end the process."""

    async def stop_schedulers() -> None:
        # Without SIGTERM, jobs normally continue, because a program may outlive its server. The exception is a child of
        # multiprocessing, which is probably a worker of uvicorn and about to exit. uvicorn's parent process may still
        # send it SIGTERM, which would cut the jobs off once the server has stopped handling that signal.
        if sigterm.received or multiprocessing_process() is not None:
            stopping = threads.spawn("stop", shutdown.stop_all_schedulers)
            while stopping.is_alive():
                if uvicorn.is_forced_to_exit(server):
                    shutdown.cancel_waits()
                await sys.modules["asyncio"].sleep(EXIT_POLL_INTERVAL_S)

    uvicorn.after_shutdown(server, stop_schedulers)


def _in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


def _has_default_action(number: signal.Signals) -> bool:
    """Return whether neither Python code nor a host written in C handles the signal."""
    if signal.getsignal(number) != signal.SIG_DFL or is_uwsgi():
        return False
    try:
        status = Path("/proc/self/status").read_text("ascii", "replace")  # The process name may be any bytes.
        caught_mask = int(status.partition("SigCgt:")[2].split()[0], 16)
    except OSError, IndexError, ValueError:  # Only Linux provides this mask.
        return True
    signal_bit = 1 << (number - 1)
    return not caught_mask & signal_bit
