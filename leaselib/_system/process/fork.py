"""Reset stores, schedulers and signal handlers in forked children, and end children that have no work left."""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Iterable
from typing import NamedTuple, NoReturn

from leaselib._system.hosts.app_threads import application_threads, is_foreign_thread, was_forked_from_thread
from leaselib._system.hosts.uwsgi import after_uwsgi_fork, at_uwsgi_exit
from leaselib._system.process import fork_guard, receipt, registry, role, shutdown, signals
from leaselib._system.process.once import once
from leaselib._util.fork_lock import reset_fork_lock, without_forks
from leaselib._util.logs import get_logger

_log = get_logger("leaselib.life")
_forking_thread = threading.local()  # Holds a `_BeforeFork` as `state`, only during the thread's fork.
_reset_pid: int | None = None
_stores_pid: int | None = None  # The process to which the stores' connections and locks belong.


class _BeforeFork(NamedTuple):
    """What the hooks after a fork need to know about the thread that forked."""

    signal_mask: Iterable[int]
    is_handler: bool


@once
def install_hooks() -> None:
    """Arrange for `reset_child` to run in every forked child."""
    global _stores_pid  # noqa: PLW0603
    _stores_pid = os.getpid()
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_before_fork, after_in_parent=_continue_parent, after_in_child=_initialize_child)
    after_uwsgi_fork(_initialize_uwsgi_worker)
    at_uwsgi_exit(shutdown.stop_all_schedulers)


def _initialize_uwsgi_worker() -> None:
    at_uwsgi_exit(shutdown.stop_all_schedulers)  # The application may have replaced our hook while it loaded.
    # With `py-call-uwsgi-fork-hooks`, Python's hook has run already. A second reset would abandon a
    # scheduler that has started since then, and start another one beside it.
    if _reset_pid != os.getpid():
        reset_child()


def _before_fork() -> None:
    # Read the signal mask here, and change it in a second call. `pthread_sigmask` runs pending signal handlers, which
    # can raise. If one call did both, an exception would lose the old mask, and the stop signals would stay blocked.
    state = _BeforeFork(signal.pthread_sigmask(signal.SIG_BLOCK, ()), role.is_called_by_handler())
    without_forks().acquire()  # Wait while another thread is starting a subprocess or importing lazily.
    _forking_thread.state = state
    receipt.pause_checks()
    # Defer stop signals during the fork. Python discards those that reach the child before it is initialized.
    signal.pthread_sigmask(signal.SIG_BLOCK, signals.STOP_SIGNALS)


def _take_state() -> _BeforeFork | None:
    """Return and forget what `_before_fork` has saved, or None if it has not run for this fork.

    A fork can have begun before `install_hooks`.
    """
    state: _BeforeFork | None = vars(_forking_thread).pop("state", None)
    return state


def _continue_parent() -> None:
    state = _take_state()
    if state is None:
        return
    receipt.resume_checks()
    without_forks().release()
    signal.pthread_sigmask(signal.SIG_SETMASK, state.signal_mask)
    if not state.is_handler:
        fork_guard.after_fork_in_parent()


def _initialize_child() -> None:
    state = _take_state()
    try:
        signals.remove_hooks()
        if state is not None:
            # Unblock before schedulers start threads. Threads, and the programs that they run, inherit the signal mask.
            signal.pthread_sigmask(signal.SIG_SETMASK, state.signal_mask)
            if state.is_handler:
                role.mark_forked_by_handler()
    finally:
        reset_child()


def reset_child() -> None:
    """Discard the state inherited from the parent. Stores go first, because schedulers restart on them."""
    global _reset_pid  # noqa: PLW0603
    _reset_pid = os.getpid()
    reset_fork_lock()
    signals.remove_hooks()
    reset_inherited_stores()
    for scheduler in registry.schedulers:
        scheduler._internals.process_launcher.after_fork()


def reset_inherited_stores() -> None:
    """Reset the stores, unless they belong to this process. Each use of a store calls this too.

    A child can use a store before our hook runs, because uWSGI runs the application's hooks first. The stores must be
    reset before that use, and not again afterwards, when a scheduler may be running on them.
    """
    global _stores_pid  # noqa: PLW0603
    if _stores_pid not in (os.getpid(), None):
        _stores_pid = os.getpid()
        for store in registry.stores:
            store.after_fork()


def exit_after_application_threads() -> None:
    """In a child forked from a non-main thread, wait for the application's threads and then exit.

    Such a process never runs the interpreter's shutdown. It ends with its last thread, so the scheduler's threads would
    keep it alive forever. In any other process this function returns at once. Call it from a thread of leaselib.
    """
    if not was_forked_from_thread():
        return
    while remaining := application_threads():
        if is_foreign_thread(remaining[0]):
            return  # It cannot be joined, so the process keeps running.
        remaining[0].join()
    exit_child(0, None)


def exit_child(status: int, traceback: str | None) -> NoReturn:
    """Stop all schedulers and end a forked child whose application code has finished.

    Args:
        status: The exit status: 0 after a return, the argument of `sys.exit`, or 1 after an exception.
        traceback: The formatted exception of a child that a handler has forked. It is logged if the status is 1.
    """
    if status == 1:
        _log.error("A child process forked by a handler raised an exception:\n%s", traceback)
    shutdown.stop_all_schedulers()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):  # The stream may be closed or None.
            stream.flush()
    os._exit(status & 0xFF)
