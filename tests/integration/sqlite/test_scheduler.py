"""A scheduler on a SQLite store."""

import pytest

from leaselib import Scheduler, SQLiteStore
from leaselib._monitoring.reports.store_clock import read_clock
from leaselib._util import clock
from tests.support.stores.sql_stores import (
    RARELY,
)
from tests.support.waiting import until


@pytest.mark.parametrize("pass_store", [False, True])
def test_stop_closes_the_store_only_if_the_scheduler_created_it(tmp_path, pass_store):
    """SQLite deletes the -wal and -shm files when the last connection closes."""
    path = tmp_path / "jobs.db"
    store = SQLiteStore(path)
    scheduler = Scheduler(store if pass_store else f"sqlite:///{path}")
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        until(lambda: scheduler.health().store_reachable, "the store's first response")
        assert scheduler.store.jobs() == []
        assert len(list(tmp_path.iterdir())) == 3
    assert len(list(tmp_path.iterdir())) == (3 if pass_store else 1)
    store.close()
    assert len(list(tmp_path.iterdir())) == 1


class OffsetClock(clock.SystemClock):
    def __init__(self, ahead_ms):
        self._ahead_ms = ahead_ms

    def wall_ms(self):
        return super().wall_ms() + self._ahead_ms


@pytest.mark.parametrize("ahead_s", [3600, -3600])
def test_clock_offset_is_positive_when_the_store_is_ahead(tmp_path, ahead_s):
    store = SQLiteStore(tmp_path / "jobs.db", clock=OffsetClock(ahead_s * 1000))
    scheduler = Scheduler(store)
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        offset_s = until(lambda: scheduler.health().clock_offset, "the store's first response")
        offsets = [offset_s, read_clock(store, 5).offset_s]
    store.close()
    assert offsets == pytest.approx([ahead_s] * 2, abs=60)
