"""A trip to a SQLite file: what it shares with others, and what it leaves behind."""

from __future__ import annotations

import gc
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from leaselib._model.records import ClaimRequest
from leaselib._model.requests import Finish, GetRun, Heartbeat
from leaselib._util import clock as _clock
from leaselib._util import randomness
from leaselib.errors import StoreError
from leaselib.stores.sqlite import SQLiteStore, _line
from leaselib.stores.sqlite._table import SQLiteTable
from tests.support.history import liveness
from tests.support.store_registry import ManualClock

NOW_MS = 1_800_000_000_000
JOBS = [f"job-{number}" for number in range(5)]


def claims(token: str = "token") -> list[ClaimRequest]:
    """One for each job."""
    return [ClaimRequest(job, NOW_MS, token, "r", 30_000, 3, "skip", 0, 0, 100, "scheduled", None) for job in JOBS]


class Turns:
    """Stands in for the lock of whoever writes; `between` is called each time that it is free again."""

    def __init__(self) -> None:
        self.taken = 0
        self.most = 1000
        self.between = list[object]

    def acquire(self, timeout: float) -> bool:
        """Comes `most` times."""
        self.taken += 1
        return self.taken <= self.most

    def release(self) -> None:
        """Somebody else may write."""
        self.between()


@pytest.fixture
def store(tmp_path: Path) -> Iterator[SQLiteStore]:
    """A store whose clock stands still."""
    store = SQLiteStore(tmp_path / "leases.db", synchronous="NORMAL", clock=ManualClock(NOW_MS))
    yield store
    store.close()


def test_a_trip_is_one_transaction_unless_it_takes_long_and_then_others_write_in_between(
    store: SQLiteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A heartbeat must not wait until a thousand claims are through."""
    line, other = (
        store.open_connection(),
        SQLiteStore(store.path, synchronous="NORMAL", clock=ManualClock(NOW_MS)).open_connection(),
    )
    turns = store.turn = Turns()  # type: ignore[assignment]
    assert [answer.outcome for answer in line.execute(claims(), 10)] == ["won"] * 5
    assert turns.taken == 1
    beats: list[object] = []
    turns.between = lambda: beats.extend(other.execute([Heartbeat("job-0", NOW_MS, "token", 30_000)], 10))  # type: ignore[assignment]
    monkeypatch.setattr(_line, "MOST_HELD_S", -1.0)
    assert line.execute([Finish(job, NOW_MS, "token", "success") for job in reversed(JOBS)], 10) == [True] * 5
    assert beats == [True, True, True, True, False]
    line.close()
    other.close()


def test_what_was_carried_before_the_time_was_up_keeps_its_answers(
    store: SQLiteStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    turns = store.turn = Turns()  # type: ignore[assignment]
    turns.most = 2
    monkeypatch.setattr(_line, "MOST_HELD_S", -1.0)
    line = store.open_connection()
    won, again, *errors = line.execute(claims(), 10)
    assert (won.outcome, again.outcome, len(errors)) == ("won", "won", 3)
    assert all(isinstance(error, StoreError) and error.transient and error.job is None for error in errors)
    assert [found is not None for found in line.execute([GetRun(job, NOW_MS) for job in JOBS], 10)] == [True] * 2 + [
        False
    ] * 3
    line.close()


def test_reads_wait_for_no_writer(store: SQLiteStore) -> None:
    store.ping()
    with store.turn:
        assert store.jobs(timeout=0.5) == []


class Clock:
    """A machine's boot clock that moves only while somebody pauses."""

    def __init__(self) -> None:
        self.now_ns = 5_000_000_000
        self.pauses: list[float] = []

    def boot_ns(self) -> int:
        """See leaselib._clock.SystemClock."""
        return self.now_ns

    def pause(self, seconds: float) -> None:
        """See leaselib._clock.pause."""
        self.pauses.append(seconds)
        self.now_ns += round(seconds * 1e9)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    """The clock by which everybody waits; and every random pause is as long as it may be."""
    made = Clock()
    monkeypatch.setattr(_clock, "SYSTEM", made)
    monkeypatch.setattr(_clock, "sleep", made.pause)
    monkeypatch.setattr(randomness, "SYSTEM", SimpleNamespace(uniform=lambda low, high: high, token=lambda: "ab"))
    return made


def test_who_waits_for_the_file_asks_the_more_often_the_longer_it_has_waited(store: SQLiteStore, clock: Clock) -> None:
    """SQLite's own waiting asks ever more seldom: one of eight programs got a single claim in five seconds."""
    store.ping()
    other = sqlite3.connect(store.path, isolation_level=None)
    other.execute("BEGIN IMMEDIATE")
    with pytest.raises(StoreError, match="database is locked"):
        store.purge("job", timeout=0.9)
    other.close()
    assert liveness.waits([round(pause * 1000) for pause in clock.pauses], most_ms=20, usual_ms=20) == []
    assert clock.pauses[:-1] == sorted(clock.pauses[:-1], reverse=True)
    assert clock.pauses[0] == _line.MOST_PAUSE_S
    assert clock.pauses[-2] == _line.LEAST_PAUSE_S
    assert sum(clock.pauses) == pytest.approx(0.9)


def test_after_a_slow_write_the_next_one_leaves_other_programs_a_moment(
    store: SQLiteStore, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    touch = SQLiteTable.touch
    monkeypatch.setattr(SQLiteTable, "touch", lambda table: (touch(table), clock.pause(0.040)))
    store.probe()
    store.probe()
    assert clock.pauses == [0.040, pytest.approx(0.0025), 0.040]


def test_a_lock_that_this_program_has_lost_is_found_in_the_garbage(store: SQLiteStore) -> None:
    """Such as a handler's connection, left open amid a transaction, in a cycle: only the collector closes it."""
    store.ping()
    gc.disable()
    try:
        lost = [sqlite3.connect(store.path, isolation_level=None)]
        lost.append(lost)  # type: ignore[arg-type]
        lost[0].execute("BEGIN IMMEDIATE")
        del lost
        with pytest.raises(StoreError, match="database is locked"):
            store.purge("job", timeout=0.1)
        assert store.purge("job", timeout=0.1) == 0
    finally:
        gc.enable()


def test_a_turn_that_comes_in_the_instant_of_its_time_out_is_given_back(store: SQLiteStore, clock: Clock) -> None:
    """Else nobody in this process could ever write again."""
    store.ping()
    turn = threading.Lock()

    class LastMoment(Turns):
        def acquire(self, timeout: float) -> bool:
            clock.pause(timeout)
            return turn.acquire(blocking=False)

    late = store.turn = LastMoment()  # type: ignore[assignment]
    late.between = turn.release  # type: ignore[assignment]
    with suppress(StoreError):
        store.purge("job", timeout=1)
    assert not turn.locked()


def test_a_store_that_nobody_closed_leaves_no_connection_open(tmp_path: Path) -> None:
    store = SQLiteStore(tmp_path / "leases.db")
    store.ping()
    raw = store._spare[0]._opened.raw  # type: ignore[attr-defined]
    del store
    gc.collect()
    with pytest.raises(sqlite3.ProgrammingError, match="closed"):
        raw.execute("SELECT 1")


def test_threads_that_write_at_once_all_get_their_turn(store: SQLiteStore) -> None:
    """And a turn that can't come in time is an error of that call alone."""
    with store.turn:
        waiting = threading.Thread(target=store.purge, args=("job",))
        waiting.start()
        with pytest.raises(StoreError, match="other threads of this process") as caught:
            store.purge("job", timeout=0.01)
        assert caught.value.transient
    waiting.join(10)
    assert not store.turn.locked()
