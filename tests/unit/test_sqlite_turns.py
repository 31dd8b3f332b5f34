"""How programs take turns in writing to a SQLite file."""

from __future__ import annotations

import os
import sqlite3
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from leaselib import SQLiteStore
from leaselib.stores.sqlite import _line
from leaselib.stores.sqlite._line import await_turn, end_turn

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="there are no such locks there")


@pytest.fixture
def files(tmp_path: Path) -> Iterator[list[int]]:
    """The same file, as three programs have it open."""
    opened = [os.open(tmp_path / "leases.db-wal", os.O_CREAT | os.O_RDWR) for _ in range(3)]
    yield opened
    for file in opened:
        os.close(file)


def test_who_comes_later_writes_as_soon_as_the_others_have(files: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_line, "MOST_ASKED_S", 50)
    asked, came = threading.Semaphore(0), list[int]()
    pause = _line._pause

    def ask_again(seconds: float) -> None:
        asked.release()
        pause(seconds)

    def come(file: int) -> None:
        await_turn(file)
        came.append(file)
        end_turn(file)

    monkeypatch.setattr(_line, "_pause", ask_again)
    await_turn(files[0])
    waiting = [threading.Thread(target=come, args=(file,)) for file in files[1:]]
    for thread in waiting:
        thread.start()
    for _ in range(10):
        asked.acquire()
    assert came == []
    end_turn(files[0])
    for thread in waiting:
        thread.join(10)
    assert sorted(came) == sorted(files[1:])


def test_nobody_waits_long_for_a_program_that_is_frozen(files: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    pauses: list[float] = []
    eager: list[float] = []
    monkeypatch.setattr(_line, "_pause", pauses.append)
    monkeypatch.setattr(os, "sched_yield", lambda: eager.append(0.00001))
    monkeypatch.setattr(_line, "_now_s", lambda: sum(pauses) + sum(eager))
    await_turn(files[0])
    assert pauses == []
    await_turn(files[1])
    assert _line._now_s() == pytest.approx(0.1, abs=0.003)
    assert 0 < sum(eager) < sum(pauses) / 5, "it mostly leaves the processor to others"


def test_who_found_the_file_locked_waits_for_no_turn_again(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Turns go by chance: on a slow disk some programs waited three times as long as others."""
    path, turns, pauses = tmp_path / "jobs.db", [], []
    with closing(SQLiteStore(path)) as store, closing(sqlite3.connect(path, isolation_level=None)) as other:

        def pause(seconds: float) -> None:
            pauses.append(seconds)
            if len(pauses) == 5:
                other.execute("ROLLBACK")

        store.ping()
        other.execute("BEGIN IMMEDIATE")
        monkeypatch.setattr(_line, "await_turn", turns.append)
        monkeypatch.setattr(_line, "_pause", pause)
        store.probe()
    assert (len(turns), len(pauses)) == (1, 5)
