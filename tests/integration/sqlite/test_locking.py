"""How threads and processes share the write lock."""

import gc
import math
import os
import sqlite3
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from leaselib import SQLiteStore, StoreError
from leaselib._leases.requests import Finish
from leaselib._util import clock, randomness
from leaselib._util.clock import to_ms
from leaselib.stores.sqlite import _connection, _locking
from leaselib.stores.sqlite._table import SQLiteTable
from tests.support.stores.sql_stores import (
    claim_request,
    current_slot,
    raises_transient,
)
from tests.support.waiting import until

JOBS = [f"job{number}" for number in range(5)]
needs_flock = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no flock()")


class FakeTime:
    """A monotonic clock that advances only when the code under test waits."""

    def __init__(self):
        self.now_ns = 0
        self.sleeps = []

    def boot_ns(self):
        return self.now_ns

    def boot_ms(self):
        return self.now_ns // 1_000_000

    def advance(self, seconds):
        self.now_ns += math.ceil(seconds * 1e9)

    def sleep(self, seconds):
        self.sleeps.append(seconds)
        self.advance(seconds)


@pytest.fixture
def fake_time(monkeypatch):
    """Replace the clock, and make every random delay as long as possible."""
    fake = FakeTime()
    monkeypatch.setattr(clock, "SYSTEM", fake)
    monkeypatch.setattr(clock, "sleep", fake.sleep)
    monkeypatch.setattr(randomness, "SYSTEM", SimpleNamespace(uniform=max, token=lambda: "ab"))
    return fake


@pytest.fixture
def gate_lock(store):
    """A mock in place of the lock that each write transaction acquires once."""
    store._write_gate.lock = Mock()
    return store._write_gate.lock


@pytest.fixture
def descriptors(tmp_path):
    """Three descriptors of one file, which flock() treats like three processes."""
    with ExitStack() as stack:
        yield [stack.enter_context(open(tmp_path / "leases.db-wal", "wb")).fileno() for _ in range(3)]


def test_batch_is_one_transaction_unless_it_is_slow(store, gate_lock, fake_time, monkeypatch):
    slot = current_slot(store)
    responses = store.send_requests([claim_request(job, to_ms(slot), "t1") for job in JOBS], 10)
    assert [response.outcome for response in responses] == ["won"] * 5
    assert gate_lock.acquire.call_count == 1

    monkeypatch.setattr(_connection, "MAX_WRITE_TRANSACTION_S", -1)
    heartbeats = []
    with closing(SQLiteStore(store.path)) as other:
        gate_lock.release.side_effect = lambda: heartbeats.append(other.heartbeat(JOBS[-1], slot, "t1", 30))
        assert store.send_requests([Finish(job, to_ms(slot), "t1", "success") for job in JOBS], 10) == [True] * 5
    assert heartbeats == [True, True, True, True, False]


def test_committed_part_of_a_batch_keeps_its_responses_after_a_timeout(store, gate_lock, monkeypatch):
    slot_ms = to_ms(current_slot(store))
    monkeypatch.setattr(_connection, "MAX_WRITE_TRANSACTION_S", -1)
    gate_lock.acquire.side_effect = [True, True, False]
    first, second, *errors = store.send_batch([claim_request(job, slot_ms, "t1") for job in JOBS], 10)
    assert (first.outcome, second.outcome) == ("won", "won")
    assert [(error.transient, error.job) for error in errors] == [(True, None)] * 3
    assert store.jobs() == JOBS[:2]


def test_reads_do_not_wait_for_writers(store, db):
    db.execute("BEGIN IMMEDIATE")
    with store._write_gate.lock:
        assert store.jobs(timeout=0.5) == []


@pytest.mark.slow
def test_retries_become_more_frequent_while_the_file_stays_locked(store, db, fake_time):
    db.execute("BEGIN IMMEDIATE")
    with raises_transient("database is locked"):
        store.purge("job", timeout=0.9)
    assert fake_time.sleeps == sorted(fake_time.sleeps, reverse=True)
    assert fake_time.sleeps[0] == 0.020
    assert fake_time.sleeps[-2] == 0.001
    assert sum(fake_time.sleeps) == pytest.approx(0.9)


def test_opening_a_locked_file_is_retried(store, monkeypatch):
    with closing(sqlite3.connect(store.path, isolation_level=None)) as other:
        other.execute("BEGIN EXCLUSIVE")
        monkeypatch.setattr(clock, "sleep", lambda _: other.execute("ROLLBACK"))
        store.ping()
        assert not other.in_transaction


def test_slow_write_is_followed_by_a_cooldown(store, fake_time, monkeypatch):
    monkeypatch.setattr(SQLiteTable, "touch", lambda _: fake_time.advance(0.040))
    store.probe()
    store.probe()
    assert fake_time.sleeps == [pytest.approx(0.0025)]


@pytest.mark.slow
def test_lock_of_an_abandoned_connection_is_freed_after_a_timeout(store, request):
    store.ping()
    gc.disable()
    request.addfinalizer(gc.enable)
    cycle = [sqlite3.connect(store.path, isolation_level=None)]
    cycle.append(cycle)
    cycle[0].execute("BEGIN IMMEDIATE")
    del cycle
    with raises_transient("database is locked"):
        store.purge("job", timeout=0.1)
    assert store.purge("job", timeout=0.1) == 0


def test_gate_is_released_if_it_is_acquired_at_the_deadline(store, gate_lock, fake_time):
    def acquire_late(timeout):
        fake_time.advance(timeout)
        return True

    gate_lock.acquire.side_effect = acquire_late
    with suppress(StoreError):
        store.purge("job", timeout=1)
    gate_lock.release.assert_called_once()


def test_timeout_at_the_gate_affects_only_that_call(store):
    store.ping()  # Otherwise both calls race to create the file when they read the job.
    with ThreadPoolExecutor() as pool, store._write_gate.lock:
        waiting = pool.submit(store.purge, "job")
        with raises_transient("other threads of this process"):
            store.purge("job", timeout=0.01)
    assert waiting.result() == 0
    assert not store._write_gate.lock.locked()


def test_wait_for_a_slow_write_is_not_blamed_on_a_transaction(store):
    store.ping()
    with store._write_gate.lock, raises_transient("check for a slow disk") as caught:
        store.purge("job", timeout=0.01)
    assert not caught.value.locked
    assert "open transaction" not in str(caught.value)


@pytest.mark.slow
def test_wait_for_a_thread_that_finds_the_file_locked_is_blamed_on_the_transaction(store, db):
    store.ping()
    db.execute("BEGIN IMMEDIATE")
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(store.purge, "job")
        until(lambda: store._write_gate.lock_conflicts, "the first writer to find the file locked")
        with raises_transient("other threads of this process.*open transaction") as caught:
            store.purge("job", timeout=0.3)
        db.execute("ROLLBACK")
    assert (caught.value.locked, waiting.result()) == (True, 0)


@pytest.mark.slow
def test_garbage_collected_store_closes_its_file(path):
    store = SQLiteStore(path)
    store.ping()
    db = store._request_pool.idle[0]._handle.file.db
    del store
    gc.collect()
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        db.execute("SELECT 1")


@needs_flock
def test_waiters_get_the_advisory_lock_once_it_is_released(descriptors, monkeypatch):
    holder, *waiters = descriptors
    sleep = Mock(wraps=clock.sleep)
    monkeypatch.setattr(clock, "sleep", sleep)
    monkeypatch.setattr(_locking, "ADVISORY_TIMEOUT_S", 30)

    def write(descriptor):
        _locking.acquire_advisory_lock(descriptor)
        _locking.release_advisory_lock(descriptor)

    _locking.acquire_advisory_lock(holder)
    with ThreadPoolExecutor() as pool:
        writes = [pool.submit(write, descriptor) for descriptor in waiters]
        until(lambda: sleep.call_count >= 10)
        assert not any(future.done() for future in writes)
        _locking.release_advisory_lock(holder)
        for future in writes:
            future.result(timeout=10)


@needs_flock
def test_wait_for_a_frozen_holder_is_short_and_mostly_asleep(descriptors, fake_time, monkeypatch):
    monkeypatch.setattr(os, "sched_yield", lambda: fake_time.advance(0.00001))
    _locking.acquire_advisory_lock(descriptors[0])
    assert _locking.now_s() == 0
    _locking.acquire_advisory_lock(descriptors[1])
    assert _locking.now_s() == pytest.approx(0.1, abs=0.003)
    spinning_s = _locking.now_s() - sum(fake_time.sleeps)
    assert 0.001 < spinning_s < sum(fake_time.sleeps) / 5


@pytest.mark.slow
def test_retries_bypass_the_advisory_lock(store, db, fake_time, monkeypatch):
    acquire = Mock()
    monkeypatch.setattr(_locking, "acquire_advisory_lock", acquire)
    db.execute("BEGIN IMMEDIATE")
    with raises_transient("database is locked"):
        store.probe(timeout=0.2)
    assert len(fake_time.sleeps) > 5
    acquire.assert_called_once()
