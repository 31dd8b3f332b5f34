"""Schedulers whose store stops responding, because another process holds the SQLite write lock."""

import contextlib
import subprocess
import sys
import threading
import time

import pytest

from leaselib import Every, Scheduler, SQLiteStore, StoreError
from tests.support.cluster import (
    LEASE_S,
    LONG_LEASE_S,
    OPTIONS,
    SLACK_S,
    STOP_FLUSH_S,
    Recorder,
    assert_all_started,
    assert_started_once,
    once_in,
    slots_between,
    wall_ms,
)
from tests.support.plugins.deadlines import deadline

pytestmark = [pytest.mark.system, pytest.mark.slow]

# The program retries without pausing, because busy schedulers leave only short gaps between their writes.
LOCK_HOLDER = """
import contextlib, sqlite3, sys

database = sqlite3.connect(sys.argv[1], timeout=0, isolation_level=None)
while not database.in_transaction:
    with contextlib.suppress(sqlite3.OperationalError):
        database.execute("BEGIN IMMEDIATE")
print("locked", flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def write_lock(path):
    command = [sys.executable, "-c", LOCK_HOLDER, path]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        assert holder.stdout.readline() == "locked\n"
        yield


@pytest.fixture
def database(tmp_path):
    return tmp_path / "leases.db"


@pytest.fixture
def recorder(database):
    with contextlib.closing(SQLiteStore(database)) as store:
        scheduler = Scheduler(store, **OPTIONS)
        yield Recorder(scheduler)
        scheduler.stop()


def test_stop_does_not_wait_for_the_store_and_reports_runs_as_lost(scheduler, recorder, database):
    scheduler.add(lambda ctx: ctx.sleep(10), once_in(), name="raises")
    scheduler.add(lambda ctx: ctx.signal.wait(10), once_in(), name="returns")
    scheduler.add(lambda: None, Every(0.1), name="tick")
    scheduler.start()
    recorder.wait("start", job={"raises", "returns"}, count=2)
    request_timeout_s = LEASE_S / 3
    with write_lock(database):
        recorder.wait("store_error")
        called_at = time.monotonic()
        scheduler.stop(1)
        with deadline():
            assert time.monotonic() - called_at < 1 + STOP_FLUSH_S + request_timeout_s + SLACK_S
        for name in ("raises", "returns"):
            assert recorder.wait("lost", job=name).reason == "unreachable"

    assert not recorder.events("success", job="returns")
    assert [run.status for run in scheduler.store.runs("raises")] == ["running"]
    (returned,) = scheduler.store.runs("returns")
    assert returned.status in ("running", "success")  # A finish that was in flight may still have been stored.


def test_outage_is_reported_once_and_aborts_handlers_unless_they_opt_out(scheduler, recorder, database):
    lease_s = 3.0
    observed = {}
    unblock = threading.Event()

    def aborts(ctx):
        ctx.signal.wait(20)
        observed["aborted_at"] = time.time()
        observed["aborts"] = ctx.abort_reason
        ctx.check()

    def continues(ctx):
        unblock.wait(20)
        observed["continues"] = ctx.abort_reason

    # With a single attempt, the aborted run does not start again after the outage.
    scheduler.add(aborts, once_in(), lease=lease_s, heartbeat=0.5, max_attempts=1)
    scheduler.add(continues, once_in(), lease=lease_s, heartbeat=0.5, on_store_loss="continue")
    with scheduler:
        recorder.wait("start", count=2)
        with write_lock(database):
            lease_end = scheduler.store.runs("aborts")[0].lease_end.timestamp()
            recorder.wait("lost", job="aborts", reason="unreachable")
            health = scheduler.health()
            assert not health.store_reachable
            assert health.store_unreachable_for > 0
            assert health.store_error
            recorder.wait("store_error", job="continues", reason="unreachable")
            time.sleep(lease_s / 2)  # Prolong the outage, so that several more requests fail.
        recorder.wait("store_ok")
        unblock.set()
        recorder.wait("success", job="continues")
        assert scheduler.health().store_reachable

    assert observed["aborts"] == "unreachable"
    assert observed["continues"] is None
    # The abort is due about one heartbeat before the lease ends.
    assert lease_end - observed["aborted_at"] < lease_s / 2
    with deadline():
        assert lease_end - observed["aborted_at"] > -SLACK_S
    assert len(recorder.events("store_error", job=None)) == 1
    assert len(recorder.events("store_ok")) == 1


def test_start_returns_during_an_outage_and_jobs_run_afterwards(scheduler, recorder, database):
    scheduler.store.ping()  # This creates the file.
    scheduler.add(lambda: None, Every(0.1), name="tick", lease=9)  # Requests time out after three seconds.
    with write_lock(database):
        called_at = time.monotonic()
        scheduler.start()
        with deadline():
            assert time.monotonic() - called_at < 2
        recorder.wait("store_error", 20)
        with pytest.raises(StoreError):
            scheduler.run_now("tick")
    recorder.wait("success")
    recorder.wait("store_ok")
    scheduler.stop()
    assert len(recorder.events("store_error")) == 1


def test_three_second_lock_loses_no_slot_and_reports_no_error(sqlite_cluster):
    cluster = sqlite_cluster
    # Allow overlaps, because the previous run's finish may be waiting for the lock.
    jobs = [{"name": f"job{number}", "do": "quick", "every_ms": 1000, "overlap": "allow"} for number in range(10)]
    instances = cluster.boot(4, *jobs, lease=LONG_LEASE_S, heartbeat=5, jitter=0.1)
    cluster.wait("start", count=10)
    first_ms = wall_ms()
    with write_lock(cluster.file):
        time.sleep(3)
    unlocked_at = time.monotonic()
    last_ms = wall_ms() + 1000
    for job in jobs:
        cluster.wait("start", job=job["name"], slot=lambda slot: slot > last_ms)
    for instance in instances:
        cluster.wait("start", pid=instance.pid, t=lambda t: t > unlocked_at)
    cluster.stop_all()

    assert_started_once(cluster.facts())
    for job in jobs:
        assert_all_started(cluster.facts(), job["name"], slots_between(1000, first_ms, last_ms))
    assert not cluster.events({"store_error", "lost", "failed"})
    assert "OperationalError" not in cluster.output()
