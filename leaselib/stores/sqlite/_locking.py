"""Share SQLite's single write lock fairly between threads and processes.

Correctness depends only on SQLite's own lock. Its busy handler, however, retries less and less often, which starves the
writers that have waited longest. Three mechanisms replace it:

1. The threads that use one store queue at a WriteGate.
2. Processes queue on an advisory lock on the -wal file, which is much cheaper to poll than SQLite's lock.
3. A writer that still finds the database locked retries more often the longer it has waited.
"""

import gc
import os
import sqlite3
import sys
import threading
from collections.abc import Callable
from contextlib import suppress

import tenacity

from leaselib._util import clock, randomness
from leaselib.stores.sqlite._errors import WriteGateTimeoutError, is_locked, needs_reopening

if sys.platform != "win32":
    import fcntl


# After a slow write, a process pauses for a share of the write's duration so that other processes get the lock.
SLOW_WRITE_S = 0.005
COOLDOWN_SHARE = 1 / 16
MAX_COOLDOWN_S = 0.005

# A process alternates between spinning and sleeping for the advisory lock. A typical write ends within one spin.
ADVISORY_SPIN_S = 0.0003
ADVISORY_SLEEP_S = 0.002
ADVISORY_TIMEOUT_S = 0.1

# While the database is locked, a thread sleeps for a random time up to a limit before each retry. The longer it has
# waited, the lower the limit, which falls from the maximum to the minimum.
MIN_RETRY_DELAY_S = 0.001
MAX_RETRY_DELAY_S = 0.020


def now_s() -> float:
    """Return the monotonic time in seconds. The deadlines in this module use this clock."""
    return clock.SYSTEM.boot_ns() / 1e9


class WriteGate:
    """The state that a store's connections share so that they write one at a time."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self._cooldown_end_s = 0.0
        self.lock_conflicts = 0  # How often a writer has found the file locked by another connection.

    def run[T](self, write: Callable[[], T], deadline_s: float) -> T:
        """Call `write` once no other thread is writing. Raise TimeoutError if the deadline passes first."""
        earlier_conflicts = self.lock_conflicts
        if not self.lock.acquire(timeout=max(0.0, deadline_s - now_s())):
            raise WriteGateTimeoutError(was_file_locked=self.lock_conflicts != earlier_conflicts)
        try:
            cooldown_s = min(deadline_s, self._cooldown_end_s) - now_s()
            if cooldown_s > 0:
                clock.sleep(cooldown_s)
            return write()
        finally:
            self.lock.release()

    def record_write(self, duration_s: float) -> None:
        """Start a cooldown if the write that has just ended was slow."""
        if duration_s > SLOW_WRITE_S:
            self._cooldown_end_s = now_s() + min(duration_s * COOLDOWN_SHARE, MAX_COOLDOWN_S)


def acquire_advisory_lock(wal_fd: int | None) -> None:
    """Wait briefly for the advisory lock. Continue without it after the timeout, since its holder may be frozen."""
    if sys.platform == "win32" or wal_fd is None:
        return
    started_s = now_s()
    spin_started_s = started_s
    while spin_started_s - started_s < ADVISORY_TIMEOUT_S:
        try:
            fcntl.flock(wal_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        except BlockingIOError:
            if now_s() - spin_started_s < ADVISORY_SPIN_S:
                os.sched_yield()
            else:
                clock.sleep(ADVISORY_SLEEP_S)
                spin_started_s = now_s()
        except OSError:  # The file system does not support flock().
            return


def release_advisory_lock(wal_fd: int | None) -> None:
    """Release the advisory lock if this descriptor holds it."""
    if sys.platform != "win32" and wal_fd is not None:
        with suppress(OSError):
            fcntl.flock(wal_fd, fcntl.LOCK_UN)


def retry_while_locked[T](operation: Callable[[], T], *, waiting_since_s: float, deadline_s: float) -> T:
    """Call `operation` until it no longer finds the database locked. Raise its error at the deadline."""

    def next_delay_s(_: tenacity.RetryCallState) -> float:
        delay_s = randomness.SYSTEM.uniform(0, _retry_delay_limit_s(now_s() - waiting_since_s))
        return max(0.0, min(delay_s, deadline_s - now_s()))

    retrying = tenacity.Retrying(
        retry=tenacity.retry_if_exception(lambda error: is_locked(error) or needs_reopening(error)),
        stop=lambda _: now_s() >= deadline_s,
        wait=next_delay_s,
        sleep=clock.sleep,
        reraise=True,
    )
    try:
        return retrying(operation)
    except sqlite3.Error as error:
        if is_locked(error):
            # A handler may have abandoned a connection in mid-transaction. Only the garbage collector can close it, so
            # collect now. This call still fails, but the next one may find the lock free.
            gc.collect()
        raise


def _retry_delay_limit_s(waited_s: float) -> float:
    """Return a limit that shrinks in inverse proportion to the time already waited."""
    urgency = max(1.0, waited_s / MAX_RETRY_DELAY_S)
    return max(MIN_RETRY_DELAY_S, MAX_RETRY_DELAY_S / urgency)
