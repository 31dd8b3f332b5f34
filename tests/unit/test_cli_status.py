"""What `status`, `watch` and `instances` tell of jobs while none runs in this process, on SQLite files."""

from __future__ import annotations

import json
from datetime import timedelta
from typing import Any

import pytest

from leaselib._model.requests import Finish, PutEntry
from leaselib._util.clock import to_ms
from leaselib.cli import _status, _text
from tests.support import instance_info
from tests.unit import test_cli
from tests.unit.test_cli import HOSTILE, NAMES, Made

do, made, no_url = test_cli.do, test_cli.made, test_cli.no_url
HOUR = 3600
OFTEN = "every 5 min"


def appear(made: Made, name: str, jobs: dict[str, Any], *, since: float = HOUR, seen: float = 0) -> None:
    """An instance tells that it has these jobs, as so many seconds ago."""
    started_ms = made.clock.wall_ms() - since * 1000
    made.clock.offset_s -= seen
    instance_info.appear(made.store, name, jobs, round(started_ms))
    made.clock.offset_s += seen


# ---- status ----------------------------------------------------------------------------------------------------------


def test_a_job_that_never_ran_is_shown_with_its_next_slot_and_who_has_it(do: Any, made: Made) -> None:
    appear(made, "app-1", {"sync": OFTEN}, since=0)
    appear(made, "app-2", {"sync": OFTEN}, since=0)
    appear(made, "app-0", {"sync": OFTEN}, seen=HOUR)
    did = do("status", made.url)
    assert "\nalive  2 instances\n" in did.out
    assert "app-1 + 1  every 5 min" in did.row("sync")
    (job,) = do("status", made.url, "--json").json()["jobs"]
    assert job["next"].endswith(":00.000Z")
    assert (job["schedule"], job["versions"][0]["alive"], job["last"]) == (OFTEN, 2, None)


def test_what_programs_read_from_json_before_is_still_there(do: Any, made: Made) -> None:
    made.run("sync", 60)
    found = do("status", made.url, "--json").json()
    figures = {"store", "namespace", "reachable", "now", "clock_offset", "clock_offset_error", "epoch", "malformed"}
    assert figures <= set(found)
    assert {"job", "last", "unfinished", "counts", "skipped", "error", "counted"} <= set(found["jobs"][0])


def test_instances_that_differ_are_told_apart(do: Any, made: Made) -> None:
    appear(made, "old", {"sync": OFTEN})
    appear(made, "new", {"sync": {"schedule": "every 1 min", "lease_ms": 5000}}, since=60)
    assert "instances differ: every 1 min, lease_ms=5000 on new; every 5 min on old" in do("status", made.url).out


def test_a_job_that_nobody_has_any_more_says_since_when(do: Any, made: Made) -> None:
    appear(made, "app-1", {"sync": OFTEN}, since=2 * HOUR, seen=HOUR)
    did = do("status", made.url)
    assert "alive  no instances" in did.out
    assert "no instance that lives has it, since " in did.out


def test_an_overdue_job_is_told_and_by_watch_only_once(do: Any, made: Made) -> None:
    """Not again for each slot that passes."""
    appear(made, "app-1", {"sync": OFTEN}, since=0)
    assert made.news() == []
    assert do("status", made.url, "--json").json()["jobs"][0]["overdue"] is None
    told = []
    for _ in range(3):
        made.clock.offset_s += 600
        appear(made, "app-1", {"sync": OFTEN}, since=made.clock.offset_s)
        told += made.news()
    assert len(told) == 1
    assert told[0].startswith("overdue since slot ")
    assert told[0].endswith("; no run is kept")


def test_a_pause_and_another_schedule_are_shown_with_who_and_why_and_told_when_they_end(do: Any, made: Made) -> None:
    made.run("sync", 60)
    made.news()
    made.store.pause("sync", by="ann", why=f"moving {HOSTILE}")
    made.store.reschedule("sync", "every 7 min", by="bob")
    pause, schedule = made.news()
    assert pause.startswith("paused by ann at ")
    assert pause.endswith(f": moving {HOSTILE}")
    assert schedule.startswith("due every 7 min, as set by bob at ")
    did = do("status", made.url)
    assert f"    {_text.escape(pause)}\n    {schedule}\n" in did.out
    assert "  paused  " in did.row("sync")
    made.store.resume("sync")
    made.store.reschedule("sync", None)
    assert made.news() == ["resumed", "due as its programs say, again"]


@pytest.mark.parametrize(
    ("told", "shown"),
    [
        ([5, 20, "inv\x1boices"], r"[#####...............] 5/20 inv\x1boices, "),
        ([7, None, "rows"], "    7 rows\n"),
        ([9, 3, ""], "[####################] 9/3\n"),
        ([0, 3, ""], "[....................] 0/3\n"),
    ],
)
def test_a_run_that_tells_its_progress_has_a_bar(do: Any, made: Made, told: list[Any], shown: str) -> None:
    slot = made.run("sync", 60, None, lease=1000)
    words = json.dumps([*told, made.clock.wall_ms()])
    made.store.send_requests([PutEntry("progress", f"{to_ms(slot)} sync", words)], 5)
    assert shown in do("status", made.url).out
    (job,) = do("status", made.url, "--json").json()["jobs"]
    assert job["last"]["progress"][:3] == job["unfinished"][0]["progress"][:3] == told


@pytest.mark.parametrize("ahead_s", [-HOUR, HOUR])
def test_the_time_that_is_left_goes_by_the_stores_clock_and_is_not_told_once_it_is_over(
    made: Made, ahead_s: int
) -> None:
    slot = made.run("sync", 60, None, lease=1000)
    made.clock.held_ms = to_ms(slot) + 60_000
    words = json.dumps([1, 3, "", made.clock.wall_ms() + ahead_s * 1000])
    made.store.send_request(PutEntry("progress", f"{to_ms(slot)} sync", words), 5)
    assert _status.look(made.store, 5).jobs[0].progress[slot].left == timedelta(seconds=120)
    made.clock.offset_s = 121
    assert _status.look(made.store, 5).jobs[0].progress[slot].left is None


def test_how_far_a_run_came_is_shown_when_it_has_ended(do: Any, made: Made) -> None:
    slot = made.run("sync", 60, None, lease=1000)
    words = json.dumps({"progress": [0.1 + 0.2, 1, "invoices", 0]})
    made.store.send_request(Finish("sync", to_ms(slot), "secret-token-1", "failed", "no", words), 5)
    assert "progress: [######..............] 0.3/1 invoices\n" in do("runs", made.url, "sync", "--attempts").out


def test_a_run_that_was_cancelled_and_goes_on_is_told_apart(do: Any, made: Made) -> None:
    made.run("sync", 60, None, lease=1000)
    assert "cancelled by" not in do("status", made.url).out
    made.store.cancel("sync", by="ann", why="wrong file")
    assert "\n    cancelled by ann: wrong file; its handler is told to stop\n" in do("status", made.url).out


def test_a_progress_that_will_take_for_ever_is_shown_without_its_end(do: Any, made: Made) -> None:
    slot = made.run("sync", 60, None, lease=1000)
    words = json.dumps([1, 10**15, "bytes", made.clock.wall_ms() + 1000])
    made.store.send_requests([PutEntry("progress", f"{to_ms(slot)} sync", words)], 5)
    assert " 1/1000000000000000 bytes\n" in do("status", made.url).out


@pytest.mark.parametrize("command", ["status", "watch"])
def test_a_name_or_a_part_of_it_chooses_jobs(do: Any, made: Made, command: str) -> None:
    for job in ("import", "import-orders", "Re-Import", "sync"):
        made.run(job, 60)
    count = ["--count", "1"] if command == "watch" else []

    def jobs(text: str) -> list[str]:
        return [job["job"] for job in do(command, made.url, text, "--json", *count).json()["jobs"]]

    assert jobs("import") == ["import"]
    assert jobs("IMPORT") == ["Re-Import", "import", "import-orders"]
    did = do(command, made.url, "synk", *count)
    assert did.code == 1
    assert "do you mean 'sync'?" in did.err


def test_what_does_not_fit_a_small_screen_comes_page_after_page(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LINES", "6")
    lines = ["head", "", "JOB", "a", "b", " 1", " 2", "c"]
    pages = [_text.fitting(lines, turn, "now") for turn in range(4)]
    assert pages[0] == pages[3] == ["JOB", "a", "", "page 1 of 3  now"]
    assert [page[1:3] for page in pages[1:3]] == [["b", " 1"], [" 2", "c"]]
    assert _text.fitting(lines[:4], 1, "now") == lines[:4]


@pytest.mark.parametrize("width", [40, 80])
def test_jobs_are_told_apart_on_a_narrow_screen(
    do: Any, made: Made, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    made.run("import-orders-europe", 60, runner="a-long-host-name-20167-4c09e6")
    monkeypatch.setattr(_text, "columns", lambda: width)
    assert "success" in do("status", made.url).row("import-orders-europe")


def test_watch_tells_of_instances_that_come_and_go_and_not_of_each_of_their_jobs(made: Made) -> None:
    made.news()
    appear(made, "app-1", dict.fromkeys(("sync", "import"), "every 9000 d"), since=0)
    assert made.news() == ["instance app-1 runs"]
    made.clock.offset_s += 100
    assert made.news() == ["instance app-1 is gone"]


# ---- instances -------------------------------------------------------------------------------------------------------


def test_instances_are_listed_the_living_first(do: Any, made: Made) -> None:
    assert do("instances", made.url) == (0, "no instance has said that it runs\n", "")
    appear(made, "gone", {"old": OFTEN}, seen=HOUR)
    appear(made, HOSTILE, {"sync": OFTEN})
    did = do("instances", made.url)
    assert not set(did.out) & set("\x1b\x07\x9b\u202e")
    assert [line.split()[1:5] for line in did.out.splitlines()] == [
        ["STATE", "VERSION", "WORKERS", "JOBS"], ["up", "0.1.0", "4", "1"], ["gone", "0.1.0", "4", "1"]
    ]  # fmt: skip
    assert "1 more; --limit shows them" in do("instances", made.url, "--limit", "1").out
    (found,) = do("instances", made.url, "old", "--json").json()["instances"]
    assert (found["name"], found["alive"], found["jobs"]) == ("gone", False, 1)
    assert do("instances", made.url, "other").code == 1


@pytest.mark.parametrize("width", [20, 80])
def test_any_name_fits_also_with_all_that_is_said_of_a_job(
    do: Any, made: Made, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    appear(made, NAMES[0], dict.fromkeys(NAMES, OFTEN))
    appear(made, NAMES[5], dict.fromkeys(NAMES, "every 1 h"))
    for name in NAMES:
        made.store.pause(name, by=name, why=HOSTILE * 10)
    monkeypatch.setattr(_text, "columns", lambda: width)
    for command in ("status", "instances", "log"):
        lines = do(command, made.url).out.replace("\u2068", "").replace("\u2069", "").splitlines()
        assert max(map(_text.width_of, lines)) <= width
