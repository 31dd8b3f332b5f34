"""Life: signals, forks and the end of a process, so that runs are handed over, and begin afresh in each child.

Owns a weak set of the stores and schedulers there are; any thread may add to it. No lock: one could itself be held at
the moment of a fork, or by what a signal interrupts.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import logging
import os
import signal
import sys
import threading
import weakref
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn

from leaselib._process import detection
from leaselib._util import clock, threads

SIGNALS = (signal.SIGTERM, signal.SIGINT)
"""What leaselib may handle."""
LOOK_S = 0.1
"""Whoever waits for the process to end by a signal looks so often."""

_log = logging.getLogger("leaselib.life")
_tracked: weakref.WeakSet[Any] = weakref.WeakSet()
_forking = threading.local()  # the signals that a thread that forks had blocked before


def track(thing: Any) -> None:
    """Has `thing._after_fork()` called in every child process that is forked while `thing` exists."""
    _tracked.add(thing)
    _hook()


def _before_fork() -> None:
    """Signals wait until the child handles them as it should: Python forgets there what came before that."""
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)


def _after_in_parent() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _after_in_child() -> None:
    """Signals come through before a thread is made: it would block them for good, and so would what handlers start."""
    try:
        _hear_nothing()
        signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)
    finally:
        after_fork()


def _hear_nothing() -> None:
    for number in SIGNALS:
        while isinstance(handler := signal.getsignal(number), Heard):
            handler.end()


def after_fork() -> None:
    """Runs in the child; under some servers twice. Stores first: schedulers start afresh on them."""
    _hear_nothing()
    for thing in sorted(_tracked, key=lambda thing: hasattr(thing, "start")):
        thing._after_fork()


@functools.cache  # once
def _hook() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_before_fork, after_in_parent=_after_in_parent, after_in_child=_after_in_child)
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None:
        return
    with contextlib.suppress(Exception):  # it asks for a master; imported later, it would replace the hook set here
        import_module("uwsgidecorators")
    before = getattr(uwsgi, "post_fork_hook", None)

    def hook() -> None:
        if before is not None:
            before()
        after_fork()

    vars(uwsgi)["post_fork_hook"] = hook  # it may fork without calling the interpreter's hooks


class Heard:
    """Has `do` called at a signal, until `end`. Children that are forked meanwhile get back what handled it before."""

    def __init__(self, number: signal.Signals, do: Callable[..., object]) -> None:
        self._number, self._do = number, do
        self._before = signal.signal(number, self)

    def __call__(self, *given: object) -> None:
        """As Python calls it, in the main thread: with the signal's number and a frame."""
        self._do(*given)

    def end(self) -> None:
        """The signal does again what it did before."""
        signal.signal(self._number, self._before or signal.SIG_DFL)  # None: it was set outside Python


class Leaving:
    """What SIGTERM does in a program that has no use of its own for it: stops the schedulers, and then ends the process
    as it would have done at once.

    The main thread goes on meanwhile: it may hold a lock that a handler needs in order to end.
    """

    def __init__(self) -> None:
        self._pid = 0  # of the process that leaves
        self._stopped = False
        atexit.register(self._wait)  # before any stop(), so that it comes after it

    def __call__(self, *_: object) -> None:
        """SIGTERM came: the first, or the one that `_stop` sends. Others in between change nothing."""
        if self._stopped:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            signal.raise_signal(signal.SIGTERM)
            os._exit(128 + signal.SIGTERM)  # the system ignores it for the first process of a container
        if self._pid != os.getpid():
            self._pid = os.getpid()
            try:
                threads.spawn("sigterm", self._stop)
            except RuntimeError:  # no more threads, as when the interpreter ends
                self._stop()

    def _stop(self) -> None:
        try:
            _stop_all()
        finally:
            self._stopped = True
            os.kill(os.getpid(), signal.SIGTERM)
            # Python hears one that comes just when the main thread begins to wait only after that wait.
            while isinstance(signal.getsignal(signal.SIGTERM), Heard):
                clock.sleep(LOOK_S)
                os.kill(os.getpid(), signal.SIGTERM)
            self._pid = 0  # a later handler had passed the first one on: how the process ends is up to that

    def _wait(self) -> None:
        """The main thread has ended before: the process ends by the signal all the same."""
        while self._pid == os.getpid():
            clock.sleep(LOOK_S)


def _nobody_handles(number: signal.Signals) -> bool:
    """Whether that signal still does what it does by default: also a host written in C may have a use for it."""
    if signal.getsignal(number) != signal.SIG_DFL or "uwsgi" in sys.modules:
        return False
    try:
        caught = Path("/proc/self/status").read_text("ascii").partition("SigCgt:")[2].split()[0]
    except (OSError, IndexError, UnicodeError):  # not on Linux
        return True
    return not int(caught, 16) >> number - 1 & 1


def heed_sigterm() -> None:
    """From now on SIGTERM hands runs over first, unless somebody else handles it, or this isn't the main thread."""
    main = threading.main_thread()
    if threading.current_thread() is not main:
        return
    if sys.version_info >= (3, 13) and type(main).__name__ != "_MainThread":
        return  # Python calls no handlers in a process that a thread forked, or too late: SIGTERM would be ignored
    before = signal.getsignal(signal.SIGTERM)
    if _nobody_handles(signal.SIGTERM):
        Heard(signal.SIGTERM, Leaving())
    elif callable(before) and before.__module__ == "uvicorn.server" and hasattr(signal, "pthread_sigmask"):
        # After its shutdown it raises the signal again. That one has to wait until the schedulers are stopped.

        def first(*given: Any) -> None:
            signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
            # atexit comes only once the program's threads have ended, and they may never.
            getattr(threading, "_register_atexit", atexit.register)(last)
            before(*given)

        def last() -> None:
            _stop_all()
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})

        Heard(signal.SIGTERM, first)


def at_exit(stop: Callable[[], object]) -> None:
    """Has `stop()` called before the interpreter ends, in this process; what was registered earlier runs after it.

    A child that multiprocessing forked ends without atexit, but runs its own finalizers.
    """
    atexit.register(stop)
    if detection.made_from() is not None:
        sys.modules["multiprocessing.util"].Finalize(None, stop, exitpriority=100)


def schedulers() -> list[Any]:
    """All that there are in this process."""
    return [thing for thing in list(_tracked) if hasattr(thing, "stop")]


def _stop_all() -> None:
    """Side by side: a handler that doesn't end would use up the time that the others have for handing over."""
    for scheduler in schedulers()[1:]:
        with contextlib.suppress(RuntimeError):  # no more threads
            threads.spawn("stop", scheduler.stop)
    for scheduler in schedulers():
        scheduler.stop()


def end_with_its_threads() -> None:
    """If a thread forked this process, waits until that and all other threads of the program have ended, and ends it.

    Without leaselib it would end by itself then; here its scheduler would go on alone. For threads that weren't made by
    Python nobody can wait: then it does.
    """
    main = threading.main_thread()
    if type(main).__name__ == "_MainThread" or main.name.startswith(threads.PREFIX):
        return  # the interpreter sees to it, or `leave_child` does
    while others := [thread for thread in threading.enumerate() if not thread.name.startswith(threads.PREFIX)]:
        if type(others[0]).__name__ == "_DummyThread":
            return
        others[0].join()
    leave_child(0, None)


def leave_child(status: int, trace: str | None) -> NoReturn:
    """Ends a child process that a handler forked, and whose only inherited thread came back from that handler.

    Without leaselib such a process ends by itself, having no thread left; here a scheduler that started afresh would
    keep it alive for ever. The exit status is the one that `sys.exit` was called with, 0 after a return, else 1.
    """
    if status == 1:
        _log.error("a child process that a handler forked ended with an exception:\n%s", trace)
    _stop_all()
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(Exception):  # closed, or None
            stream.flush()
    os._exit(status & 0xFF)
