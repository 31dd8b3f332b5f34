"""Let the threads of one process queue up to retry an update of a job that many of them are changing.

Threads that share a connection send their requests one after another. So they would all read the job before any of them
writes it, and all writes but one would fail. To avoid that, they wait in a queue, and retry one at a time.

A job has one queue for each of the store's connections, and arriving threads are spread over these queues. A
single queue would be slower if other processes compete too, because its one active thread would leave the store idle
while it sleeps after a conflict. The queues only reduce conflicts: the store still checks each write.
"""

import itertools
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from weakref import WeakValueDictionary

from leaselib._operations.storage import BoundStore

_locks: WeakValueDictionary[tuple[int, int, str, int], threading.RLock] = WeakValueDictionary()
_call_numbers = itertools.count()


@contextmanager
def queue_to_retry(store: BoundStore, job: str, max_wait_ms: float) -> Iterator[None]:
    """Join a job's next queue, and wait until no other thread in it is retrying. After `max_wait_ms`, go on anyway."""
    queue_count = store.max_connections or 1  # A store without a limit is local, where one queue is fastest.
    queue = next(_call_numbers) % queue_count
    key = (os.getpid(), id(store.client), job, queue)  # A forked child must not wait for its parent's threads.
    # The lock is reentrant, because a signal handler or a greenlet can run in the thread that holds it.
    lock = _locks.setdefault(key, threading.RLock())
    has_lock = lock.acquire(timeout=min(max(0, max_wait_ms) / 1000, threading.TIMEOUT_MAX))
    try:
        yield
    finally:
        if has_lock:
            lock.release()
