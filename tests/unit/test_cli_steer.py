"""What people do to jobs from the command line, on SQLite files; runs that instances take are in tests/system."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from leaselib._util.formatting import format_iso
from leaselib._util.timeparse import parse_duration, parse_time
from leaselib.cli import VARIABLE
from leaselib.errors import ConfigurationError
from tests.unit import test_cli
from tests.unit.test_cli import HOSTILE, Made

do, made, no_url = test_cli.do, test_cli.made, test_cli.no_url
NOON = datetime(2026, 12, 22, 12, tzinfo=timezone.utc)


@pytest.fixture
def in_paris(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """This machine's clocks show the time of Paris."""
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Paris")
        time.tzset()
        yield
    time.tzset()


# ---- what people type ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("typed", "seconds"),
    [("2h", 7200), ("5min", 300), ("5 min", 300), ("1h30min", 5400), ("1 hour 30 mins", 5400), ("1.5h", 5400),
     ("90S", 90), ("2 weeks", 1_209_600), ("1d", 86_400), ("2m", 120), ("500ms", 0.5), ("1s 20 milliseconds", 1.02)],
)  # fmt: skip
def test_durations_are_read_as_people_write_them(typed: str, seconds: float) -> None:
    assert parse_duration(typed) == timedelta(seconds=seconds)


@pytest.mark.parametrize("typed", ["", "5", "min", "h2", "0s", "2 moons", "-2h", "2h!", "9" * 400 + "h", HOSTILE])
def test_what_is_no_duration_is_none(typed: str) -> None:
    assert parse_duration(typed) is None


@pytest.mark.usefixtures("in_paris")
@pytest.mark.parametrize(
    ("typed", "utc"),
    [
        ("2h", "2026-12-22 14:00"),
        ("18:00", "2026-12-22 17:00"),
        ("13:00", "2026-12-23 12:00"),  # it is that now
        ("8:00", "2026-12-23 07:00"),
        ("18:00Z", "2026-12-22 18:00"),
        ("18:00+05:00", "2026-12-22 13:00"),
        ("2026-12-24 08:00", "2026-12-24 07:00"),
        ("2026-07-24 8:00:30", "2026-07-24 06:00:30"),
        ("2026-12-24T08:00:00.000Z", "2026-12-24 08:00"),
        ("2026-12-24", "2026-12-23 23:00"),
    ],
)
def test_times_are_this_machines_unless_a_zone_is_named(typed: str, utc: str) -> None:
    assert parse_time(typed, NOON) == datetime.fromisoformat(utc).replace(tzinfo=timezone.utc)


@pytest.mark.parametrize(
    "typed", ["", "tomorrow", "18", "25:00", "2026-13-01", "9999-12-31 23:59-05:00", "0001-01-01 00:00+05:00", HOSTILE]
)
def test_other_times_are_answered_with_what_to_write(typed: str) -> None:
    with pytest.raises(ConfigurationError, match="write '2026-12-24 08:00', 18:00 or"):
        parse_time(typed, NOON)


# ---- pause and resume ------------------------------------------------------------------------------------------------


def test_a_pause_holds_and_is_told_with_its_end_and_zone(do: Any, made: Made) -> None:
    made.run("sync", 60)
    did = do("pause", made.url, "sync", "--until", "2h", "--why", "the \x1b[2Jdisk", "--by", "ann")
    (state,) = made.store.status(["sync"])
    assert state.paused is not None
    assert (state.paused.by, state.paused.why) == ("ann", "the \x1b[2Jdisk")
    until = state.paused.until
    assert until is not None
    assert did == (0, f"paused sync until {until.astimezone():%Y-%m-%d %H:%M:%S %Z} ({did.out.partition('(')[2]}", "")
    assert f"{until:%H:%M:%S}Z" in did.out
    assert do("resume", made.url, "sync") == (0, "resumed sync\n", "")
    assert made.store.status(["sync"])[0].paused is None
    assert do("resume", made.url, "sync") == (0, "sync was not paused\n", "")


def test_without_a_name_all_jobs_are_paused_and_named(do: Any, made: Made) -> None:
    assert do("pause", made.url) == (0, "this store knows no jobs yet\n", "")
    for job in ("a", HOSTILE.replace("\x1b", "").replace("\x07", "").replace("\x9b", "")):
        made.run(job, 60)
    did = do("pause", made.url)
    assert did.out.startswith("paused [2J]0;owned<script>&\\u202e31m\npaused a\n")
    assert do("pause", made.url, "--json").json()["until"] is None
    assert len(do("resume", made.url, "--json").json()["resumed"]) == 2
    assert do("resume", made.url) == (0, "no job was paused\n", "")


@pytest.mark.parametrize(
    "command", ["pause", "resume", "run", "cancel", "reschedule --back"], ids=lambda command: command.split()[0]
)
def test_a_misspelt_job_is_trouble_and_the_one_that_is_meant_is_named(do: Any, made: Made, command: str) -> None:
    """Nothing was done, also not to another job."""
    made.run("report", 60)
    name, *options = command.split()
    did = do(name, made.url, "raport", *options)
    assert (did.code, did.out) == (1, "")
    assert "do you mean 'report'?" in did.err
    assert made.store.acts() == []


def test_the_url_may_be_left_out_also_before_what_may_be_left_out_itself(
    do: Any, made: Made, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(VARIABLE, made.url)
    slot = made.run("sync", 60, None, lease=1000)
    assert do("pause", "sync", "--json").json()["paused"] == ["sync"]
    assert do("pause", "--json").json()["paused"] == ["sync"]
    assert do("pause", made.url, "sync", "--json").json()["paused"] == ["sync"]
    assert do("cancel", "sync", format_iso(slot), "--json").json()["cancelled"][0]["job"] == "sync"


# ---- cancel ----------------------------------------------------------------------------------------------------------


def test_one_run_or_all_of_a_job_are_cancelled(do: Any, made: Made) -> None:
    slots = [made.run("sync", ago, None, lease=10_000) for ago in (300, 200, 100)]
    did = do("cancel", made.url, "sync", "12:00")
    assert (did.code, did.out) == (1, "")
    assert "write one of those that are: " in did.err
    shown = did.err.rpartition("are: ")[2].strip().split(", ")[1]
    assert do("cancel", made.url, "sync", shown).out == f"cancelled sync, slot {shown}, on api-1\n"
    errors = {run.slot: run.error for run in made.store.unfinished(["sync"])}
    assert [errors[slot] is not None for slot in slots] == [False, True, False]
    told = do("cancel", made.url, "sync", "--why", "enough", "--by", "ann", "--json").json()["cancelled"]
    assert "token" not in told[0]
    assert {run.error for run in made.store.unfinished(["sync"])} == {"cancelled by ann: enough"}
    made.run("other", 60)
    assert do("cancel", made.url, "other") == (0, "no run of other is under way\n", "")


# ---- reschedule ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("options", "schedule"),
    [
        (["--every", "5min"], "every 5 min"),
        (["--cron", "0 6 * * *"], "cron '0 6 * * *' UTC"),
        (["--cron", "0 6 * * *", "--tz", "Europe/Paris"], "cron '0 6 * * *' Europe/Paris"),
    ],
)
def test_another_schedule_holds_until_it_is_taken_back(do: Any, made: Made, options: list[str], schedule: str) -> None:
    made.run("sync", 60)
    assert f"sync is now due {schedule}, next at " in do("reschedule", made.url, "sync", *options).out
    (state,) = made.store.status(["sync"])
    assert state.rescheduled is not None
    assert state.rescheduled.schedule == schedule
    assert do("reschedule", made.url, "sync", "--back") == (0, "sync is due as its programs say\n", "")
    assert made.store.status(["sync"])[0].rescheduled is None


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        ([], "write one of"),
        (["--back", "--every", "5min"], "write one of"),
        (["--every", "5min", "--tz", "UTC"], "--tz goes with --cron"),
        (["--every", "5"], "write one such as 30s"),
        (["--every", "9000000d"], "write one such as 30s"),
        (["--cron", "whenever"], "whenever"),
        (["--cron", "0 6 * * *", "--tz", "Paris"], "Europe/Paris"),
    ],
)
def test_what_is_no_schedule_is_wrong_use(do: Any, made: Made, options: list[str], hint: str) -> None:
    made.run("sync", 60)
    did = do("reschedule", made.url, "sync", *options)
    assert (did.code, did.out) == (2, "")
    assert hint in did.err


# ---- log -------------------------------------------------------------------------------------------------------------


def test_the_log_tells_who_did_what_and_why_newest_first(do: Any, made: Made) -> None:
    assert do("log", made.url) == (0, "nobody has done anything to the jobs yet\n", "")
    made.run("sync", 60, None, lease=1000)
    do("pause", made.url, "sync", "--until", "2h", "--why", HOSTILE, "--by", "ann")
    do("reschedule", made.url, "sync", "--every", "5min")
    do("cancel", made.url, "sync")
    did = do("log", made.url)
    assert not set(did.out) & set("\x1b\x07\x9b\u202e")
    assert [line.split()[3] for line in did.out.splitlines()[1:]] == ["cancel", "reschedule:", "pause"]
    told = do("log", made.url, "--json", "--limit", "2").json()["acts"]
    assert [act["verb"] for act in told] == ["cancel", "reschedule"]
    assert {act["by"] for act in told} != {"ann"}
    assert os.environ.get("USER", "") in told[0]["by"]
