"""Timed waits that end on time even if the machine's clock is set back.

A build of Python without `sem_clockwait`, such as conda-forge's, waits for a lock until a time of day. If
the clock is set back by a minute, each wait that is in progress lasts a minute longer. A runner would then miss its
heartbeats, and another instance would repeat its run.

So `Condition` and `Event` record when each wait should end, and a `Waker` ends the waits that are overdue.
"""

import os
import select
import sys
import sysconfig
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from leaselib._util import clock

CHECK_INTERVAL_MS = 500
"""How often a `Waker` looks for overdue waits, and therefore how long a step of the clock can prolong one."""


class _Wait(NamedTuple):
    condition: Condition
    end_ns: float
    pid: int


_waits: dict[object, _Wait] = {}


class Condition(threading.Condition):
    """A condition that a `Waker` notifies if a timed wait is overdue. That wakes its other waiting threads too."""

    def wait(self, timeout: float | None = None) -> bool:
        if timeout is None:
            return super().wait()
        key = object()
        try:
            _waits[key] = _Wait(self, clock.SYSTEM.boot_ns() + timeout * 1e9, os.getpid())
            return super().wait(timeout)
        finally:
            _waits.pop(key, None)


class Event:
    """A `threading.Event` whose timed waits a `Waker` can end."""

    def __init__(self) -> None:
        self._changed = Condition(threading.Lock())
        self._is_set = False

    def is_set(self) -> bool:
        """Return whether the event is set."""
        return self._is_set

    def set(self) -> None:
        """Set the event, and wake the threads that wait for it."""
        with self._changed:
            self._is_set = True
            self._changed.notify_all()

    def clear(self) -> None:
        """Reset the event."""
        with self._changed:
            self._is_set = False

    def wait(self, timeout: float | None = None) -> bool:
        """Wait until the event is set. Return False if the timeout passes first."""
        with self._changed:
            return self._changed.wait_for(self.is_set, timeout)


class Waker:
    """A thread that ends this process's overdue waits. It starts only on Linux, and only if this Python needs it.

    The thread cannot sleep on a lock, because a step of the clock would prolong that wait too. So it polls the
    descriptor of a timer, which `stop` fires. The application may close that descriptor and reuse its number. Unlike a
    write to a pipe, the calls for a timer then fail without harming the other file, unless that is a timer too.
    """

    def __init__(self) -> None:
        self._timer: int | None = None

    def start(self, spawn: Callable[[str, Callable[[], None]], object]) -> None:
        """Start the thread with a function like `threads.spawn`, or raise RuntimeError."""
        if sys.platform != "linux" or not _locks_wait_by_time_of_day():
            return
        try:
            timer = os.timerfd_create(time.CLOCK_MONOTONIC)
        except OSError as error:
            raise RuntimeError(f"can't open a file descriptor for a new thread: {error}") from error
        try:
            spawn("waker", partial(_wake_until_fired, timer))
        except RuntimeError:
            os.close(timer)
            raise
        self._timer = timer

    def stop(self) -> None:
        """Make the thread exit, if it is running."""
        timer, self._timer = self._timer, None
        if timer is not None:
            with suppress(OSError):  # The application has closed the descriptor, which also ends the thread.
                os.timerfd_settime_ns(timer, initial=1)


def _locks_wait_by_time_of_day() -> bool:
    has_native_locks = type(threading.Lock()).__module__ == "_thread"  # gevent's locks have their own timers.
    return has_native_locks and not sysconfig.get_config_var("HAVE_SEM_CLOCKWAIT")


def _wake_until_fired(timer: int) -> None:
    poller = select.poll()
    poller.register(timer, select.POLLIN)
    while not poller.poll(CHECK_INTERVAL_MS):
        _wake_overdue_waits()
    with suppress(OSError):
        os.timerfd_gettime(timer)  # This raises if the descriptor is no longer a timer.
        os.close(timer)


def _wake_overdue_waits() -> None:
    now_ns = clock.SYSTEM.boot_ns()
    for wait in _waits.copy().values():
        # Skip the waits that a fork has inherited, because their threads do not exist here.
        is_overdue = wait.end_ns <= now_ns and wait.pid == os.getpid()
        # Limit the wait for the lock, so that a stalled scheduler does not hold up another.
        if is_overdue and wait.condition.acquire(timeout=CHECK_INTERVAL_MS / 1000):
            wait.condition.notify_all()
            wait.condition.release()
