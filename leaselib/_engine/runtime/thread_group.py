"""What the threads of one engine share: a lock, timed waits and the handling of internal errors."""

import os
import threading
from collections.abc import Callable, Collection
from contextlib import suppress

from leaselib._engine.runtime.settings import RuntimeSettings
from leaselib._util import clock, threads, waits
from leaselib._util.logs import get_logger

_log = get_logger("leaselib.engine")


class ThreadGroup:
    """The threads of one engine.

    Attributes:
        lock: The engine lock. It guards the core and all runtime state, and is released around calls to the store
            or a handler. It is reentrant because a signal handler may call `stop()` while the main thread holds it.
        unlocked: A context manager that releases the lock.
        changed: Notified when runs make progress. `run_now()`, `stop()` and checkpoint flushes wait on it.
        internal_errors: The number of unexpected exceptions so far.
        stop_deadline_ms: When the first `stop()` gives up waiting for handlers. None until it is called.
        stop_timeout_ms: The timeout of that call.
    """

    def __init__(self, settings: RuntimeSettings) -> None:
        self.settings = settings
        self.lock = threading.RLock()
        self.unlocked = threads.Unlocked(self.lock)
        self.changed = self.new_condition()
        self.internal_errors = 0
        self.stop_deadline_ms: int | None = None
        self.stop_timeout_ms = 0
        self._pid = os.getpid()
        self._threads: list[threading.Thread] = []

    def new_condition(self) -> threading.Condition:
        """Create a condition on the engine lock."""
        return waits.Condition(self.lock)

    def wait_for(self, predicate: Callable[[], bool], deadline_ms: int) -> bool:
        """Wait on `changed` until the predicate is true or the deadline passes. The caller holds the lock."""
        return self.changed.wait_for(predicate, min(clock.SYSTEM.seconds_until(deadline_ms), threading.TIMEOUT_MAX))

    def in_forked_child(self) -> bool:
        """Return whether this object is a copy inherited through a fork."""
        return os.getpid() != self._pid

    def spawn(self, name: str, target: Callable[[], None]) -> None:
        """Start a thread, or raise RuntimeError. The caller holds the lock."""
        alive = [thread for thread in self._threads if thread.is_alive()]
        self._threads = [*alive, threads.spawn(name, target)]

    def repeat(self, step: Callable[[], None], *, until: Callable[[], bool]) -> None:
        """Run a thread's main loop, surviving unexpected exceptions. The caller holds the lock."""
        while not (self.in_forked_child() or until()):
            try:
                step()
            except Exception:  # noqa: BLE001
                self.report_internal_error()

    def report_internal_error(self) -> None:
        """Count and log the current exception, then pause. The caller holds the lock, which is released meanwhile."""
        self.internal_errors += 1
        with self.unlocked:
            with suppress(Exception):  # A failing log handler must not end the thread.
                _log.exception("Internal error in thread %s; continuing.", threading.current_thread().name)
            clock.sleep(self.settings.error_pause_s)

    def join(self, timeout_ms: int, *, exclude: Collection[threading.Thread]) -> None:
        """Wait for the other threads to exit."""
        deadline_ms = clock.SYSTEM.boot_ms() + timeout_ms
        for thread in self._threads:
            if thread not in exclude and thread is not threading.current_thread():
                thread.join(max(0.0, clock.SYSTEM.seconds_until(deadline_ms)))


class Alarm:
    """A timed wait for one thread, which other threads can shorten. Callers hold the engine lock."""

    def __init__(self, group: ThreadGroup) -> None:
        self._condition = group.new_condition()
        self._max_sleep_ms = group.settings.max_sleep_ms
        self._wake_ms: int | None = None

    @property
    def has_sleeper(self) -> bool:
        """Whether a thread is in `sleep_until`."""
        return self._wake_ms is not None

    def sleeps_past(self, time_ms: int) -> bool:
        """Return whether a thread is sleeping and will wake up later than the given time."""
        return self._wake_ms is not None and self._wake_ms > time_ms

    def sleep_until(self, due_ms: int | None) -> None:
        """Release the lock until `due_ms` on the boot clock at the latest. None means that nothing is due."""
        latest_ms = clock.SYSTEM.boot_ms() + self._max_sleep_ms
        self._wake_ms = latest_ms if due_ms is None else min(due_ms, latest_ms)
        try:
            while True:  # `wake_by` may only have set an earlier time, so a notification need not end the sleep.
                notified = self._condition.wait(max(0.0, clock.SYSTEM.seconds_until(self._wake_ms)))
                if not notified or clock.SYSTEM.boot_ms() >= self._wake_ms:
                    return
        finally:
            self._wake_ms = None

    def wake_by(self, due_ms: int | None) -> None:
        """End the current sleep, if there is one, no later than `due_ms`."""
        if due_ms is not None and self._wake_ms is not None and due_ms < self._wake_ms:
            self._wake_ms = due_ms
            self._condition.notify()

    def wake(self) -> None:
        """End the current sleep, if there is one."""
        self.wake_by(0)
