"""Threads: the one place that makes them, and how one wakes another.

Every thread is a daemon with a name, so that interpreter exit reaches the atexit stop while handlers still run.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

PREFIX = "leaselib-"


def spawn(name: str, target: Callable[[], None]) -> threading.Thread:
    """Starts a daemon thread named `leaselib-<name>`.

    Raises:
        RuntimeError: the system or the interpreter allows no more threads.
    """
    thread = threading.Thread(target=target, name=PREFIX + name, daemon=True)
    thread.start()
    return thread


class Bell:
    """Wakes the one thread that waits for it. Rung while nobody waits, it ends the next wait at once.

    A lock, and no queue: on Python 3.10 the wait of a SimpleQueue may outlast its time-out for ever. Whoever rings
    holds the lock that guards what there is to be woken for.
    """

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def ring(self) -> None:
        """Ends the wait."""
        if self._lock.locked():
            self._lock.release()

    def wait(self, seconds: float) -> bool:
        """Whether it was rung within that time."""
        return self._lock.acquire(timeout=min(max(0.0, seconds), 3600.0))
