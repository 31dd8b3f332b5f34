"""Helpers for tests that share a SQLite file between processes."""

import multiprocessing
import os
import signal
import sqlite3
import warnings
from contextlib import closing, contextmanager
from datetime import UTC, datetime

from tests.support.stores.sql_stores import (
    MS,
)

CHILD_TIMEOUT_S = 60
UNLIMITED_LATENESS_S = 100 * 365 * 86_400  # The longest valid duration, because the fixed slots age on the real clock.


def slot(number):
    """Return a slot in the past that is the same in every process."""
    return datetime(2026, 1, 1, tzinfo=UTC) + number * MS


def claim(store, job, at, token, **options):
    """Claim a slot, however late, and return the outcome."""
    return store.claim(job, at, token, f"runner-{os.getpid()}", max_late=UNLIMITED_LATENESS_S, **options).outcome


def pooled_file(store):
    """Return the open DatabaseFile of the store's only idle connection."""
    (connection,) = store._request_pool.idle
    return connection._handle.file


def check_integrity(path):
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


@contextmanager
def child(target, *arguments):
    """Run `target(pipe, *arguments)` in a new interpreter. Yield the other end of the pipe and the process."""
    context = multiprocessing.get_context("spawn")
    parent_end, child_end = context.Pipe()
    process = context.Process(target=target, args=(child_end, *arguments))
    process.start()
    child_end.close()
    try:
        yield parent_end, process
    finally:
        parent_end.close()
        process.join(CHILD_TIMEOUT_S)
        process.kill()
        process.join()


def receive(pipe):
    assert pipe.poll(CHILD_TIMEOUT_S), "the child did not respond"
    return pipe.recv()


def forked(work, fork=None):
    """Call `work` in a forked child. Return the string that it returns, or a description of its exception."""
    read_end, write_end = os.pipe()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # Python warns about forking with threads.
        pid = (fork or os.fork)()
    if pid == 0:
        try:
            signal.alarm(CHILD_TIMEOUT_S)
            os.write(write_end, work().encode())
        except BaseException as error:
            os.write(write_end, repr(error).encode())
        finally:
            os._exit(0)
    os.close(write_end)
    with os.fdopen(read_end) as pipe:
        result = pipe.read()
    os.waitpid(pid, 0)
    return result
