"""A scheduler and its SQLite store: which of them closes the file, and whose clock is ahead."""

from __future__ import annotations

from pathlib import Path

import pytest

from leaselib import Every, Scheduler, SQLiteStore
from leaselib._monitoring.overview import clock_of
from leaselib._util import clock
from tests.support.waiting import until

RARELY = Every(days=300)


@pytest.mark.parametrize("own", [False, True])
def test_stop_closes_the_store_that_was_made_from_a_url_and_no_other(tmp_path: Path, own: bool) -> None:
    """SQLite takes -wal and -shm away once nobody has the file open."""
    path = tmp_path / "jobs.db"
    store = SQLiteStore(path)
    scheduler = Scheduler(store if own else f"sqlite:///{path}")
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        until(lambda: scheduler.health().store_reachable, "the store's first answer")
        assert scheduler.store.jobs() == []
        assert len(list(tmp_path.iterdir())) == 3
    assert len(list(tmp_path.iterdir())) == (3 if own else 1)
    store.close()
    assert len(list(tmp_path.iterdir())) == 1


class OtherClock(clock.SystemClock):
    """A machine's clocks, whose time of day is another one."""

    def __init__(self, ahead_ms: int) -> None:
        self._ahead_ms = ahead_ms

    def wall_ms(self) -> int:
        """See leaselib._clock.Clock."""
        return super().wall_ms() + self._ahead_ms


@pytest.mark.parametrize("ahead_s", [3600, -3600])
def test_the_clock_offset_is_above_0_if_the_stores_clock_is_ahead(tmp_path: Path, ahead_s: int) -> None:
    store = SQLiteStore(tmp_path / "jobs.db", clock=OtherClock(ahead_s * 1000))
    scheduler = Scheduler(store)
    scheduler.add(lambda: None, RARELY, name="job")
    with scheduler:
        offset_s = until(lambda: scheduler.health().clock_offset, "the store's first answer")
        offsets = [offset_s, clock_of(store, 5).offset]
    store.close()
    assert offsets == pytest.approx([ahead_s] * 2, abs=60)
