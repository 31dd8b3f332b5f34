"""Let the threads of one process retry a contested job one at a time.

Threads that share a connection otherwise all read the job before any of them writes it, so only one write wins in each
round. A turn only saves conflicts: the store still checks each write.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from weakref import WeakValueDictionary

from leaselib._operations.storage import Storage

_locks: WeakValueDictionary[tuple[int, int, str], threading.RLock] = WeakValueDictionary()


@contextmanager
def turn_to_retry(store: Storage, job: str, max_wait_ms: float) -> Iterator[None]:
    """Wait until no other thread is retrying a job, and keep the others waiting. After `max_wait_ms`, go on anyway."""
    key = (os.getpid(), id(store), job)  # A forked child must not wait for its parent's threads.
    # The lock is reentrant, because a signal handler or a greenlet can run in the thread that holds it.
    lock = _locks.setdefault(key, threading.RLock())
    has_turn = lock.acquire(timeout=min(max(0, max_wait_ms) / 1000, threading.TIMEOUT_MAX))
    try:
        yield
    finally:
        if has_turn:
            lock.release()
