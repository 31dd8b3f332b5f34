"""What programs stored with an earlier version opens whole, and work goes on with it.

A folder for each format, `1` is the first, and in it one for each store: `make.py` has made them with that version.
"""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from dataclasses import asdict
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

import psycopg
import pytest
import redis

from leaselib import MemoryStore, Scheduler, SQLiteStore, Store, open_store
from leaselib._model.requests import Finish, GetJobStates, GetRun, Heartbeat, ListRuns, Release
from tests.support.postgres_servers import postgres_server
from tests.support.redis_servers import RedisServer

PLACES = sorted(path.parent for path in Path(__file__).parent.glob("*/*/runs.json"))


@pytest.fixture(params=PLACES, ids=lambda place: "-".join(place.parts[-2:]))
def place(request: pytest.FixtureRequest) -> Path:
    """A folder with data."""
    return request.param


@pytest.fixture
def old(place: Path, tmp_path: Path) -> Iterator[Store]:
    """Today's store on those data."""
    data = next(place.glob("data.*")).read_text("utf-8")
    if place.name == "sqlite":
        database = sqlite3.connect(tmp_path / "old.db")
        database.executescript(data)
        database.close()
        store = open_store(f"sqlite:///{tmp_path}/old.db")
        yield store
        store.close()
    elif place.name == "redis":
        with RedisServer() as server:
            client = redis.Redis.from_url(server.url())
            for command in json.loads(data):
                client.execute_command(*command)
            client.close()
            store = open_store(server.url())
            yield store
            store.close()
    else:
        with postgres_server() as server:
            with psycopg.connect(server.url()) as connection:
                connection.execute(data.encode())
            store = open_store(server.url())
            yield store
            store.close()


def test_every_run_is_what_the_version_that_stored_it_said(old: Store, place: Path) -> None:
    """In each field that it knew."""
    expected = json.loads((place / "runs.json").read_text("utf-8"))
    assert old.jobs() == sorted(expected)
    for job, runs in expected.items():
        found = json.loads(json.dumps([asdict(run) for run in old.runs(job, limit=1_000)], default=str))
        assert [{name: run[name] for name in told} for run, told in zip(found, runs, strict=True)] == runs


def test_work_goes_on_where_it_was(old: Store, place: Path) -> None:
    """A living runner renews, a dead one is replaced, a run that was handed over goes on, what is over stays over."""

    def claim(job: str, slot: datetime, **more: Any) -> Any:
        return old.claim(job, slot, f"new-{job}", "today", max_late=1e9, keep=1e9, **more)

    (lives,), (dead,), (handed,) = (old.runs(job) for job in ("lives", "dead", "handed over"))
    assert lives.checkpoint["page"] == 7
    assert old.heartbeat("lives", lives.slot, lives.token, 30)
    assert old.finish("lives", lives.slot, lives.token, "success")

    assert claim("dead", dead.slot, takeover_of=1).run.attempt == 2
    assert not old.heartbeat("dead", dead.slot, dead.token, 30)
    taken = claim("handed over", handed.slot, takeover_of=1).run
    assert (taken.reason, taken.handovers, taken.checkpoint) == ("hand-over", 1, [1, 2, 3])

    over = {job: claim(job, old.runs(job)[0].slot).outcome for job in ("report", "died", "superseded", "purged")}
    assert set(over.values()) == {"finished"}, over
    now = old.now()
    assert claim("report", now).run.fence > max(run.fence for run in old.runs("report")[1:])
    forgotten = old.runs("purged")[0].slot - timedelta(seconds=50)
    assert claim("purged", forgotten).outcome == "superseded"

    (died,) = old.runs("died")  # how late its claims may come, the first versions didn't note
    assert old.purge("died") == 1
    if place.parent.name in ("1", "2"):
        assert "died" not in old.jobs()
        assert claim("died", died.slot).outcome == "superseded"


DIES_BEFORE_THE_COMMIT = """
import os, sqlite3, sys
from leaselib import SQLiteStore

class Connection(sqlite3.Connection):
    def execute(self, statement, *arguments):
        return os._exit(9) if statement == "COMMIT" else super().execute(statement, *arguments)

connect = sqlite3.connect
sqlite3.connect = lambda *given, **named: connect(*given, **named, factory=Connection)
SQLiteStore(sys.argv[1]).ping()
"""


def test_an_upgrade_that_was_killed_in_its_middle_has_changed_nothing_and_the_next_is_whole(
    old: Store, place: Path
) -> None:
    """In Redis there is none to kill: what is new there are fields that come with the next claim."""
    if isinstance(old, SQLiteStore):
        command = [sys.executable, "-c", DIES_BEFORE_THE_COMMIT, old.path]
        environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
        assert subprocess.run(command, env=environment, timeout=60, check=False).returncode == 9
    elif place.name == "postgres":
        from leaselib.stores.postgres._schema import migration

        url = old.shown  # type: ignore[attr-defined]
        with psycopg.connect(url, autocommit=True) as admin:
            upgrading = psycopg.connect(url)
            upgrading.execute(migration("leaselib").encode())
            admin.execute("SELECT pg_terminate_backend(%s)", (upgrading.info.backend_pid,))
            with pytest.raises(psycopg.OperationalError):
                upgrading.execute("SELECT 1")
    test_every_run_is_what_the_version_that_stored_it_said(old, place)
    test_work_goes_on_where_it_was(old, place)


PROGRAMS = sorted(Path(__file__).parent.glob("*/program.py"))


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.parent.name)
def test_a_program_that_was_written_against_that_version_works(program: Path, tmp_path: Path) -> None:
    """It uses every public name as that version offered it."""
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
    command = [sys.executable, "-W", "error", str(program)]
    ended = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "all of it works\n", "")


class Own(Store):
    """A store as programs could bring one from the first version on: an operation for each call."""

    def __init__(self) -> None:
        super().__init__("own")
        self._kept = MemoryStore()

    def _claim(self, request: Any, timeout: float) -> Any:
        return self._kept.send_request(request, timeout)

    def _heartbeat(self, job: str, slot_ms: int, token: str, lease_ms: int, checkpoint: Any, timeout: float) -> bool:
        return self._kept.send_request(Heartbeat(job, slot_ms, token, lease_ms, checkpoint), timeout)

    def _finish(self, job: str, slot_ms: int, token: str, status: Any, error: Any, timeout: float) -> bool:
        return self._kept.send_request(Finish(job, slot_ms, token, status, error), timeout)

    def _release(self, job: str, slot_ms: int, token: str, checkpoint: Any, timeout: float) -> bool:
        return self._kept.send_request(Release(job, slot_ms, token, checkpoint), timeout)

    def _unfinished(self, jobs: list[str], timeout: float) -> Any:
        return [
            run for state in self._kept.send_request(GetJobStates(tuple(jobs)), timeout) for run in state.unfinished
        ]

    def _get(self, job: str, slot_ms: int, timeout: float) -> Any:
        return self._kept.send_request(GetRun(job, slot_ms), timeout)

    def _runs(self, job: str, limit: int, timeout: float) -> Any:
        return self._kept.send_request(ListRuns(job, limit), timeout)

    def ping(self, *, timeout: float = 10) -> Any:
        return self._kept.ping(timeout=timeout)

    def probe(self, *, timeout: float = 10) -> Any:
        return self._kept.probe(timeout=timeout)


def test_a_store_that_a_program_brings_itself_works() -> None:
    store, ended = Own(), threading.Event()
    with Scheduler(store, catch_up=0) as scheduler:
        scheduler.on("success", lambda event: ended.set())
        scheduler.every(days=1, name="job")(lambda ctx: ctx.checkpoint(1, flush=True))
        assert scheduler.run_now("job") == "won"
        assert ended.wait(10)
    (run,) = store.runs("job")
    assert store.get("job", run.slot) == run
    assert run.status == "success"
