"""Stored records are untrusted: what somebody wrote into the file stops its own job with a clear error, no other."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from leaselib._model.requests import GetJobStates, Heartbeat
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.stores.sqlite import SQLiteStore
from tests.support.store_registry import ManualClock

NOW_MS = 1_800_000_000_000
SLOT = from_ms(NOW_MS)
HOSTILE: dict[str, list[str]] = {
    "slot_ms": ["'abc'", "99999999999999999", "x'00'", "1.5"],
    "status": ["''", "'RUNNING'", "x'72756e6e696e67'", "5", "'success '"],
    "attempt": ["0", "-1", "99999999999999999", "'x'", "1.5", "x'31'"],
    "handovers": ["-1", "'x'", "99999999999999999"],
    "token": ["x'74'", "CAST(x'ff' AS TEXT)"],
    "runner": ["x'74'", "CAST(x'c328' AS TEXT)"],
    "fence": ["-1", "9223372036854775807", "'x'", "9e99"],
    "lease_ms": ["-1", "999999999999999999", "'x'", "0.5"],
    "lease_end_ms": ["253402300800000", "-9223372036854775808", "'soon'"],
    "released": ["2", "-1", "'no'"],
    "reason": ["''", "'because'", "5"],
    "started_ms": ["253402300800000", "'x'"],
    "ended_ms": ["253402300800000", "'x'", "0.5", "x'00'"],
    "error": ["x'00'", "CAST(x'ff' AS TEXT)"],
    "checkpoint": ["'{'", "''", "'[1'", "x'31'", "CAST(x'22ff22' AS TEXT)"],
    "past": [
        "''",
        "'5'",
        "'null'",
        "'[5]'",
        '\'[[1,"r",1,2,"won"]]\'',
        "'[[1,\"r\",1,2]]'",
        '\'[[1,"r",1,99999999999999999,"expired"]]\'',
        '\'[[true,"r",1,2,"expired"]]\'',
        f"'{'[' * 20_000}'",
    ],
}


class Scene:
    """A store with one job under way that somebody tampers with, one that has ended, and one that is left alone."""

    def __init__(self, path: Path) -> None:
        self.clock = ManualClock(NOW_MS)
        self.store = SQLiteStore(path, synchronous="NORMAL", clock=self.clock)
        self.raw = sqlite3.connect(path, isolation_level=None)
        self.raw.text_factory = lambda text: text.decode("utf-8", "surrogateescape")
        for job in ("running", "ended", "good"):
            assert self.store.claim(job, SLOT, "token", "runner").outcome == "won"
        self.store.finish("ended", SLOT, "token", "success")
        self.saved = self.raw.execute("SELECT * FROM leaselib_runs").fetchall()
        self.clock.advance(10)

    def tamper(self, job: str, column: str, value: str) -> None:
        """Writes that value, whatever the type of the column."""
        self.raw.execute(
            f"UPDATE leaselib_runs SET {column} = {value} WHERE job_id = (SELECT id FROM leaselib_jobs WHERE name = ?)",
            (job,),
        )

    def restore(self) -> None:
        """Puts the rows back."""
        self.raw.execute("DELETE FROM leaselib_runs")
        marks = ", ".join("?" * len(self.saved[0]))
        self.raw.executemany(f"INSERT INTO leaselib_runs VALUES ({marks})", self.saved)

    def everything(self, job: str) -> list[StoreError]:
        """Calls each operation on the job; returns the errors. Anything but a StoreError gets out."""
        store, later = self.store, SLOT + timedelta(seconds=9)
        calls = [
            lambda: store.get(job, SLOT),
            lambda: store.runs(job),
            lambda: store.unfinished(["good", job]),
            lambda: store.claim(job, SLOT, "other", "runner").run,
            lambda: store.claim(job, SLOT, "other", "runner", takeover_of=1).run,
            lambda: store.claim(job, later, "later", "runner", overlap="allow", history_size=0).run,
            lambda: store.heartbeat(job, SLOT, "token", 30),
            lambda: store.release(job, SLOT, "token"),
            lambda: store.finish(job, SLOT, "token", "success"),
            lambda: store.purge(job, force=True),
        ]
        errors = []
        for call in calls:
            before = self.rows()
            try:
                call()
            except StoreError as error:
                errors.append(error)
                assert self.rows() == before, "what can't be read is left as it is"
        return errors

    def rows(self) -> list[list[tuple[object, ...]]]:
        """Everything that is stored."""
        return [self.raw.execute(f"SELECT * FROM leaselib_{name}").fetchall() for name in ("jobs", "runs")]

    def check_others(self) -> None:
        """The job beside it, and the store as a whole, are as before."""
        assert self.store.heartbeat("good", SLOT, "token", 30)
        run = self.store.get("good", SLOT)
        assert run is not None
        assert run.status == "running"
        assert set(self.store.jobs()) >= {"running", "ended", "good"}


@pytest.fixture
def scene(tmp_path: Path) -> Iterator[Scene]:
    """A fresh scene."""
    scene = Scene(tmp_path / "leases.db")
    yield scene
    scene.raw.close()
    scene.store.close()


@pytest.mark.parametrize("job", ["running", "ended"])
@pytest.mark.parametrize("column", HOSTILE)
def test_a_malformed_run_is_an_error_that_names_its_job_and_changes_nothing(
    scene: Scene, job: str, column: str
) -> None:
    for value in HOSTILE[column]:
        scene.tamper(job, column, value)
        errors = scene.everything(job)
        assert errors, value
        for error in errors:
            assert (error.transient, error.job) == (False, job), error
            assert repr(job) in str(error)
            assert "leaselib_runs" in str(error)
            assert len(str(error)) < 900
        scene.check_others()
        scene.restore()


def test_a_takeover_does_not_overwrite_numbers_that_nobody_can_read(scene: Scene) -> None:
    scene.store.release("running", SLOT, "token")
    scene.tamper("running", "fence", "-5")
    with pytest.raises(StoreError, match="malformed"):
        scene.store.claim("running", SLOT, "other", "runner", takeover_of=1)


def test_one_trip_carries_the_calls_of_sound_jobs_past_those_of_a_malformed_one(scene: Scene) -> None:
    scene.tamper("running", "lease_ms", "'x'")
    jobs = ("good", "running", "ended")
    line = scene.store.open_connection()
    answers = line.execute([Heartbeat(job, NOW_MS, "token", 60_000) for job in jobs] + [GetJobStates(("good",))], 10)
    line.close()
    assert [answers[0], answers[2]] == [True, False]
    assert isinstance(answers[1], StoreError)
    assert answers[1].job == "running"
    assert [record.lease_ms for state in answers[3] for record in state.unfinished] == [60_000]


def test_an_error_that_somebody_keeps_does_not_keep_the_store_from_writing(scene: Scene) -> None:
    """What was being read when a text turned out to be none stayed open as long as the error, and blocked the file."""
    scene.tamper("running", "runner", "CAST(x'ff' AS TEXT)")
    errors = scene.everything("running")
    scene.tamper("running", "runner", "'r'")
    assert scene.store.heartbeat("good", SLOT, "token", 30, timeout=1)
    assert errors


def test_values_that_are_odd_but_possible_are_worked_with(scene: Scene) -> None:
    """A lease end in the year 9999 is brought down, a billion attempts are no more than too many."""
    scene.tamper("running", "lease_end_ms", "253402300799999")
    scene.tamper("running", "attempt", "1000000000")
    assert scene.store.claim("running", SLOT, "other", "runner").outcome == "running"
    run = scene.store.get("running", SLOT)
    assert run is not None
    assert run.lease_end <= from_ms(scene.clock.wall_ms()) + timedelta(seconds=30)
    scene.clock.advance(100)
    assert scene.store.claim("running", SLOT, "other", "runner", takeover_of=10**9).outcome == "interrupted"


@pytest.mark.parametrize("name", ["x'ff'", "CAST(x'ff' AS TEXT)", "5", "x'00'"])
def test_a_name_that_is_none_hides_no_other(scene: Scene, name: str) -> None:
    scene.raw.execute(f"INSERT INTO leaselib_jobs VALUES (99, 'default', {name}, 0, NULL, 0, '{{}}')")
    assert len(scene.store.jobs()) == 4
    scene.check_others()


@pytest.mark.parametrize("column", ["fence", "floor_ms", "ended"])
@pytest.mark.parametrize("value", ["'x'", "-9223372036854775808", "9223372036854775807", "1.5", "x'00'"])
def test_a_malformed_job_stops_only_itself(scene: Scene, column: str, value: str) -> None:
    scene.raw.execute(f"UPDATE leaselib_jobs SET {column} = {value} WHERE name = 'running'")
    errors = scene.everything("running")
    assert errors
    assert {(error.transient, error.job) for error in errors} <= {(False, "running")}
    scene.check_others()
