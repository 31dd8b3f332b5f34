"""Fences increase although a run's fence reaches the job's row only when the run ends."""

import sqlite3
from datetime import timedelta

from leaselib import SQLiteStore
from leaselib._util.clock import from_ms
from tests.support.stores.store_registry import ManualClock


def test_fence_increases_across_finishes_takeovers_and_purges(tmp_path):
    """The clock mostly stands still or goes back, so the increase must come from stored data."""
    clock = ManualClock()
    store = SQLiteStore(tmp_path / "leases.db", clock=clock)
    base = from_ms(clock.wall_ms()) - timedelta(seconds=50)
    fences: list[int] = []

    def start(number, *, takeover_of=None, overlap="allow"):
        token = f"{number}-{takeover_of}"
        at = base + timedelta(seconds=number)
        won = store.claim("job", at, token, "r", takeover_of=takeover_of, overlap=overlap, max_late=999)
        assert won.outcome == "won"
        assert won.record is not None
        fences.append(won.record.fence)
        return token

    for number in range(3):
        start(number)
    assert store.finish("job", base + timedelta(seconds=2), "2-None", "success")
    start(3)
    assert store.release("job", base + timedelta(seconds=3), "3-None")
    start(3, takeover_of=1)
    clock.step(-10)
    start(4)
    assert store.purge("job") == 1
    start(5)
    assert store.purge("job", force=True) == 5
    start(6)
    assert store.purge("job", force=True) == 1
    start(7)
    clock.advance(40)
    start(8, overlap="skip")
    start(9)
    assert store.purge("job", force=True) == 3
    clock.step(-100)
    store.close()
    store = SQLiteStore(tmp_path / "leases.db", clock=clock)
    assert store.claim("job", base + timedelta(seconds=9.5), "late", "r").outcome == "early"
    clock.step(100)
    start(10)
    assert fences == sorted(set(fences))
    store.close()


def test_starting_a_run_does_not_rewrite_the_job_row(tmp_path):
    clock = ManualClock()
    store = SQLiteStore(tmp_path / "leases.db", clock=clock)
    slot = from_ms(clock.wall_ms())
    db = sqlite3.connect(tmp_path / "leases.db")
    rows = []
    for number in range(3):
        store.claim("job", slot - timedelta(seconds=9 - number), f"{number}", "r", overlap="allow")
        rows.append(db.execute("SELECT fence, floor_ms, ended FROM leaselib_jobs").fetchall())
    assert rows == [[(clock.wall_ms(), None, 0)]] * 3  # Only the first claim writes the row.
    assert store.finish("job", slot - timedelta(seconds=7), "2", "success")
    rows = db.execute("SELECT fence, floor_ms, ended FROM leaselib_jobs").fetchall()
    assert rows == [(clock.wall_ms() + 2, None, 1)]
    db.close()
    store.close()


def test_finished_run_is_found_after_the_clock_is_set_back(tmp_path):
    clock = ManualClock()
    store = SQLiteStore(tmp_path / "leases.db", clock=clock)
    slot = from_ms(clock.wall_ms())
    assert store.claim("job", slot, "a", "r").outcome == "won"
    clock.step(-3600)
    assert store.finish("job", slot, "a", "success")
    assert store.claim("job", slot, "b", "r").outcome == "finished"
    store.close()


def test_interrupted_slots_are_reported_in_slot_order(tmp_path):
    """The index of unfinished runs is ordered by fence, not by slot."""
    clock = ManualClock()
    store = SQLiteStore(tmp_path / "leases.db", clock=clock)
    now = from_ms(clock.wall_ms())
    slots = [now - timedelta(seconds=ago) for ago in (1, 3, 2)]
    for number, slot in enumerate(slots):
        assert store.claim("job", slot, f"{number}", "r", overlap="allow", lease=5).outcome == "won"
    clock.advance(10)
    won = store.claim("job", now + timedelta(seconds=10), "last", "r")
    assert [from_ms(slot_ms) for slot_ms in won.interrupted] == sorted(slots)
    store.close()
