"""Concurrent writers lose no claims and do not starve one another."""

import os
import signal
import sqlite3
import statistics
import threading
import time
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

from leaselib import SQLiteStore, StoreError
from leaselib.stores.sqlite import _table
from tests.integration.sqlite.sqlite_files import (
    UNLIMITED_LATENESS_S,
    child,
    claim,
    receive,
    slot,
)
from tests.support.history import liveness
from tests.support.plugins.deadlines import deadline
from tests.support.stores.sql_stores import (
    background_load,
)

pytestmark = pytest.mark.system


def run_together(target, *arguments):
    """Start eight processes, release them at the same moment, and return their results."""
    with ExitStack() as stack:
        children = [stack.enter_context(child(target, *arguments)) for _ in range(8)]
        for pipe, _ in children:
            assert receive(pipe) == "ready"
        for pipe, _ in children:
            pipe.send("go")
        results = [receive(pipe) for pipe, _ in children]
    assert {process.exitcode for _, process in children} == {0}
    return results


def repeat_for(seconds, step):
    """Call `step(iteration)` for the given time and return the duration of each call in milliseconds."""
    durations_ms = []
    end = time.monotonic() + seconds
    while (started := time.monotonic()) < end:
        step(len(durations_ms))
        durations_ms.append(round((time.monotonic() - started) * 1000))
    return durations_ms


def _claimer(pipe, path):
    """Compete for the slots of a shared job, and run a private job in between."""
    name = f"process-{os.getpid()}"
    won = []

    def step(number):
        if claim(store, "shared", slot(number), name, overlap="allow", timeout=20) == "won":
            won.append(number)
            assert store.finish("shared", slot(number), name, "success", timeout=20)
        assert claim(store, name, slot(number), name, timeout=20) == "won"
        assert store.finish(name, slot(number), name, "success", timeout=20)

    pipe.send("ready")
    pipe.recv()
    with closing(SQLiteStore(path, synchronous="NORMAL")) as store:
        epoch = store.ping().epoch
        durations_ms = repeat_for(2, step)
    pipe.send(SimpleNamespace(job=name, epoch=epoch, won=won, durations_ms=durations_ms))


@pytest.mark.slow
def test_busy_processes_create_and_share_the_file_fairly(store, path):
    results = run_together(_claimer, path)
    assert len({result.epoch for result in results}) == 1
    wins = sorted(number for result in results for number in result.won)
    assert wins == list(range(max(wins) + 1))
    assert {(run.slot, run.status) for run in store.runs("shared", 10**6)} == {(slot(n), "success") for n in wins}
    for result in results:
        assert len(store.runs(result.job, 10**6)) == len(result.durations_ms)
        with deadline():
            assert liveness.waits(result.durations_ms, max_ms=20_000, p99_ms=2_000) == []
    shares = [len(result.durations_ms) for result in results]
    with deadline():
        assert min(shares) > statistics.mean(shares) / 5, shares


def _slow_writer(pipe, path):
    """Hold the write lock for 40 ms per write, as on a slow disk."""
    _table.SQLiteTable.touch = lambda _: time.sleep(0.04)
    with closing(SQLiteStore(path)) as store:
        store.ping()
        pipe.send("ready")
        pipe.recv()
        pipe.send(len(repeat_for(6, lambda _: store.probe(timeout=20))))


@pytest.mark.slow
def test_slow_writers_share_the_file_fairly(path):
    shares = run_together(_slow_writer, path)
    with deadline():
        assert min(shares) > statistics.mean(shares) / 2, shares


@pytest.mark.slow
def test_busy_threads_do_not_starve_heartbeats(path):
    def complete_run(worker, number):
        assert claim(store, f"job{worker}", slot(number), "token") == "won"
        assert store.finish(f"job{worker}", slot(number), "token", "success")

    def heartbeat(_):
        assert store.heartbeat("long", slot(0), "token", 30)

    with closing(SQLiteStore(path, synchronous="NORMAL")) as store:
        assert claim(store, "long", slot(0), "token") == "won"
        with background_load(complete_run, workers=12):
            durations_ms = repeat_for(1.5, heartbeat)
    with deadline():
        assert len(durations_ms) > 10
        assert liveness.waits(durations_ms, max_ms=4_000, p99_ms=2_000) == []


def _lock_holder(pipe, path, seconds):
    connection = sqlite3.connect(path, isolation_level=None)
    connection.execute("BEGIN IMMEDIATE")
    pipe.send(time.time())
    time.sleep(seconds)
    connection.execute("ROLLBACK")
    connection.close()


@pytest.mark.slow
def test_external_lock_delays_writes_but_not_reads(store, path):
    """A claim that waited uses the time at which it got the lock."""
    store.ping()
    with child(_lock_holder, str(path), 3.0) as (pipe, _):
        locked = receive(pipe)
        assert store.get("job", slot(0)) is None
        started = time.monotonic()
        with pytest.raises(StoreError, match="database is locked") as caught:
            claim(store, "job", slot(0), "token", timeout=0.3)
        assert caught.value.transient
        took_s = time.monotonic() - started
        assert took_s > 0.2
        with deadline():
            assert took_s < 1.5
        queued = threading.Thread(target=claim, args=(store, "job", slot(0), "first"))
        queued.start()
        with pytest.raises(StoreError) as caught:
            store.heartbeat("job", slot(0), "x", 30, timeout=0.3)
        assert caught.value.transient
        won = store.claim("other", slot(0), "token", "runner", max_late=UNLIMITED_LATENESS_S, timeout=20)
        queued.join()
    assert won.outcome == "won"
    assert won.now.timestamp() > locked + 2.5
    run = store.get("job", slot(0))
    assert run is not None
    assert run.token == "first"


def _stuck_writer(pipe, path):
    put = _table.SQLiteTable.put_run

    def stuck(table, record):
        put(table, record)
        pipe.send("inside")
        pipe.recv()

    _table.SQLiteTable.put_run = stuck
    claim(SQLiteStore(path), "job", slot(0), "killed")


@pytest.mark.slow
def test_writer_killed_in_a_transaction_leaves_no_lock_or_data(store, path):
    assert claim(store, "before", slot(0), "token") == "won"
    for _ in range(2):
        with child(_stuck_writer, str(path)) as (pipe, process):
            assert receive(pipe) == "inside"
            with pytest.raises(StoreError) as caught:
                claim(store, "job", slot(0), "token", timeout=0.1)
            assert caught.value.transient
            os.kill(process.pid, signal.SIGKILL)
            process.join()
        assert store.jobs() == ["before"]
    assert claim(store, "job", slot(0), "token") == "won"
    assert store.heartbeat("before", slot(0), "token", 30)


def _claims_until_killed(pipe, path):
    store = SQLiteStore(path)
    for n in range(10**6):
        assert claim(store, "job", slot(n), f"{n}", overlap="allow") == "won"
        pipe.send(n)


@pytest.mark.slow
def test_acknowledged_claims_survive_a_process_crash(store, path):
    with child(_claims_until_killed, str(path)) as (pipe, process):
        while receive(pipe) < 50:
            pass
        os.kill(process.pid, signal.SIGKILL)
        process.join()
        last = 50
        while pipe.poll():
            try:
                last = pipe.recv()
            except EOFError:
                break
    assert {run.slot for run in store.runs("job", 10**6)} >= {slot(n) for n in range(last + 1)}
