"""Handlers that use transactions on the store's own SQLite file."""

import logging
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from leaselib import ConfigurationError, Scheduler, SQLiteStore
from tests.support.schedulers.runtime import (
    RARELY,
    EventRecorder,
)

LEFT_OPEN = """
import gc, sqlite3, sys, threading
from leaselib import Every, Scheduler, SQLiteStore

gc.disable()
path, ending = sys.argv[1:]

def job(ctx):
    connection = sqlite3.connect(path, check_same_thread=False)
    connection.execute("CREATE TABLE IF NOT EXISTS t (x)")
    connection.execute("INSERT INTO t VALUES (1)")
    if ending == "raises":
        raise ValueError("left open")

outcome = []
ended = threading.Event()
def record(event):
    outcome.append((event.name, event.error))
    ended.set()

scheduler = Scheduler(SQLiteStore(path), lease=3, heartbeat=0.5, catch_up=0)
for name in ("success", "failed", "lost"):
    scheduler.on(name, record)
scheduler.add(job, Every(days=300))
with scheduler:
    for _ in range(2):
        assert scheduler.run_now("job") == "won"
        ended.wait(20)
        ended.clear()
    print(outcome)
"""


@pytest.mark.slow
@pytest.mark.system
@pytest.mark.timeout(60)
@pytest.mark.parametrize(
    ("ending", "outcome"), [("raises", ("failed", "ValueError: left open")), ("returns", ("success", None))]
)
def test_outcome_is_stored_if_the_handler_leaves_a_transaction_open(tmp_path, ending, outcome):
    """The write lock must be released without automatic garbage collection, for the second run too."""
    command = [sys.executable, "-W", "ignore::ResourceWarning", "-c", LEFT_OPEN, str(tmp_path / "store.db"), ending]
    done = subprocess.run(command, capture_output=True, text=True, timeout=50, check=False)
    assert done.stdout.strip() == str([outcome, outcome]), done.stdout + done.stderr


def commit_finish(path, ctx, *, twice=False):
    connection = sqlite3.connect(path, isolation_level=None)
    connection.execute("BEGIN IMMEDIATE")
    ctx.finish(connection)
    if twice:
        ctx.confirm(connection)
        ctx.finish(connection)
    connection.execute("COMMIT")
    connection.close()


@pytest.fixture
def store(tmp_path):
    store = SQLiteStore(tmp_path / "store.db")
    store.ping()
    yield store
    store.close()


def run_and_collect_events(store, handler, lease=30):
    scheduler = Scheduler(store, lease=lease, heartbeat=0.1, catch_up=0)
    recorder = EventRecorder(scheduler)
    scheduler.add(handler, RARELY, name="job")
    with scheduler:
        scheduler.run_now("job")
        recorder.wait("success", "failed")
    return [event for event in recorder.events if event.name not in ("start", "stopped")]


@pytest.mark.slow
def test_handler_may_outlive_its_lease_after_a_committed_finish(store):
    def handler(ctx):
        commit_finish(Path(store.path), ctx)
        while store.now() < store.runs("job")[0].lease_end + timedelta(seconds=0.3):
            assert not ctx.signal.wait(0.05)
        ctx.check()

    assert [event.name for event in run_and_collect_events(store, handler, lease=3)] == ["success"]


def test_confirm_and_finish_may_follow_finish_in_one_transaction(store):
    assert [
        e.name for e in run_and_collect_events(store, lambda ctx: commit_finish(Path(store.path), ctx, twice=True))
    ] == ["success"]


def test_checkpoint_after_finish_is_rejected(store):
    def handler(ctx):
        commit_finish(Path(store.path), ctx)
        with pytest.raises(ConfigurationError, match="ctx\\.finish"):
            ctx.checkpoint(1, flush=True)

    assert [event.name for event in run_and_collect_events(store, handler)] == ["success"]


@pytest.mark.slow
def test_flush_behind_the_handlers_own_lock_fails_before_the_lease_ends(store):
    """An abort would roll the transaction back, and the next attempt would resume after its work."""

    def handler(ctx):
        with closing(sqlite3.connect(store.path, isolation_level=None)) as connection:
            connection.execute("BEGIN IMMEDIATE")
            ctx.checkpoint(1, flush=True)

    (failure,) = (event for event in run_and_collect_events(store, handler) if event.name == "failed")
    assert failure.error.startswith("StoreError: The checkpoint")


def test_exception_after_a_committed_finish_is_logged_and_the_run_succeeds(store, caplog):
    def handler(ctx):
        commit_finish(Path(store.path), ctx)
        raise ValueError("afterwards")

    with caplog.at_level(logging.INFO, "leaselib"):
        (event,) = run_and_collect_events(store, handler)
    assert (event.name, event.error) == ("success", "ValueError: afterwards")
    (record,) = [r for r in caplog.records if r.levelno >= logging.WARNING]
    assert "in handler" in logging.Formatter().format(record)
