"""Overdue jobs: which slots are told, once by one instance, and which never are.

The store's clock is the test's. Instances are cards on its board, as real ones leave them; the last
tests run real ones.
"""

from __future__ import annotations

import json
import threading
from collections import Counter
from collections.abc import Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from leaselib import Event, Every, MemoryStore, Scheduler
from leaselib._core import Crew
from leaselib._model.requests import ListEntries, PutEntry, UpdateJobMetadata
from leaselib._monitoring import overdue as _alarms
from leaselib._monitoring.overdue import Overdue, Watch, find_overdue
from leaselib._util import clock as _clock
from leaselib._util.clock import from_ms, to_ms
from tests.support.harness import START_MS, Instance, World, spec
from tests.support.instance_info import appear
from tests.support.waiting import until

START = datetime(2026, 3, 2, tzinfo=timezone.utc)
HOURLY, DAILY = "every 1 h", "cron '0 6 * * *' UTC"


class Clock:
    """Shows what the test says."""

    def __init__(self, now: datetime) -> None:
        self.now = now

    def wall_ms(self) -> int:
        """See leaselib._clock."""
        return to_ms(self.now)

    boot_ms = wall_ms


class Place:
    """A store, and what instances told it of themselves."""

    def __init__(self) -> None:
        self.clock = Clock(START + timedelta(seconds=1))
        self.store = MemoryStore(clock=self.clock)
        self.since: dict[str, datetime] = {}

    def at(self, hour: int, minute: int = 0, second: int = 0) -> None:
        """The time is that of the first day; an hour above 23 is a later one's."""
        self.clock.now = START + timedelta(hours=hour, minutes=minute, seconds=second)

    def seen(self, name: str, jobs: dict[str, Any], **about: Any) -> None:
        """An instance says that it lives, and which jobs it has: by name their schedules, or all of their cards."""
        since = self.since.setdefault(name, self.clock.now)
        appear(self.store, name, jobs, to_ms(since), **about)

    def run(self, job: str, **options: Any) -> None:
        """The job's latest full hour is run."""
        slot = self.clock.now.replace(minute=0, second=0)
        token = f"{job} {slot}"
        if self.store.claim(job, slot, token, "a", max_late=3600, **options).outcome == "won":
            self.store.finish(job, slot, token, "success")

    def overdue(self) -> dict[str, str]:
        """What is told now: the job and its slot, and why."""
        found = list(find_overdue(self.store, lambda: True))
        return {f"{job} {from_ms(slot_ms) - START}": why for job, slot_ms, why in found}


@pytest.fixture
def place() -> Place:
    """It is just after midnight."""
    return Place()


# ---- slots that living instances have missed -------------------------------------------------------------------------


def test_a_slot_that_nobody_started_is_told_once_when_its_time_is_over(place: Place) -> None:
    place.seen("a", {"job": HOURLY})
    place.at(1, 1, 14)
    place.seen("a", {"job": HOURLY})
    assert place.overdue() == {}
    place.at(1, 1, 15)
    (why,) = place.overdue().values()
    assert why == (
        "no instance started it: 1 with the job may be busy, or cut off from the store; a was heard of last, at "
        "2026-03-02 01:01:14 UTC"
    )
    assert place.overdue() == {}
    place.at(2, 5)
    place.seen("a", {"job": HOURLY})
    assert list(place.overdue()) == ["job 2:00:00"]


def test_a_slot_that_ran_or_was_refused_or_may_still_come_is_not(place: Place) -> None:
    jobs = {"ran": HOURLY, "late": {"schedule": HOURLY, "max_late_ms": 600_000}, "runs": HOURLY, "own": "whenever",
            "paused": HOURLY, "refused": HOURLY}  # fmt: skip
    place.seen("a", jobs)
    place.store.claim("runs", START, "token", "a", lease=10_000)
    place.store.claim("refused", START, "token", "a", lease=10_000)
    place.store.send_request(UpdateJobMetadata("paused", json.dumps({"paused": [None, 0, "ann", ""]})), 1)
    place.at(1)
    place.run("ran")
    place.run("refused")
    place.at(1, 5)
    place.seen("a", jobs)
    assert list(place.overdue()) == ["runs 1:00:00"]  # its earlier run hangs, and nobody asked for another
    place.at(1, 11)
    place.seen("a", jobs)
    assert list(place.overdue()) == ["late 1:00:00"]


@pytest.mark.parametrize("how", ["resumed", "paused for a time", "rescheduled"])
def test_what_people_held_up_is_not_once_that_is_over(place: Place, how: str) -> None:
    place.seen("a", {"job": DAILY})
    if how == "rescheduled":
        place.store.reschedule("job", "cron '0 20 * * *' UTC")
    else:
        place.store.pause("job", until=None if how == "resumed" else START + timedelta(hours=7))
    place.at(8)
    place.store.reschedule("job", None) if how == "rescheduled" else place.store.resume("job")
    assert place.overdue() == {}
    place.at(31)
    assert list(place.overdue()) == ["job 1 day, 6:00:00"]


def test_a_slot_whose_claim_came_too_late_is_told(place: Place) -> None:
    place.seen("a", {"job": HOURLY})
    place.run("job")
    place.at(1, 5)
    assert place.store.claim("job", START + timedelta(hours=1), "token", "a").outcome == "late"
    assert list(place.overdue()) == ["job 1:00:00"]


def test_what_was_due_before_there_was_the_job_is_not(place: Place) -> None:
    """It was added to an instance that ran, or comes at another time in a new version."""
    place.at(0, 30)
    place.seen("a", {"old": HOURLY, "moved": "cron '0 20 * * *' UTC"})
    place.at(8, 0)
    place.run("old")
    place.at(8, 30)
    place.seen("a", {"old": HOURLY, "moved": "cron '0 20 * * *' UTC"}, ended=True)
    place.seen("b", {"old": HOURLY, "moved": DAILY, "new": HOURLY}, added=to_ms(place.clock.now))
    assert place.overdue() == {}
    place.at(30, 30)
    place.seen("b", {"old": HOURLY, "moved": DAILY, "new": HOURLY}, added=to_ms(START + timedelta(hours=8)))
    assert list(place.overdue()) == ["moved 1 day, 6:00:00", "new 1 day, 6:00:00", "old 1 day, 6:00:00"]


@pytest.mark.parametrize("options", [{}, {"lease_ms": 90_000}])
def test_a_slot_at_which_no_instance_was_there_is_told_by_the_next(place: Place, options: dict[str, int]) -> None:
    place.seen("a", {"job": DAILY})
    place.at(5)
    place.seen("a", {"job": DAILY}, ended=True)
    place.at(7)
    place.seen("b", {"job": {"schedule": DAILY, **options}})
    assert place.overdue() == {"job 6:00:00": "no instance had the job then; one has it since 2026-03-02 07:00:00 UTC"}


@pytest.mark.parametrize(("away_ms", "missed"), [(2_000, []), (4_000_000, [START_MS + 3_600_000])])
def test_an_instance_that_is_back_under_its_name_tells_what_was_missed(away_ms: int, missed: list[int]) -> None:
    world = World()

    def start() -> Instance:
        card = {"version": "1", "workers": 4, "since": world.now_ms}
        instance = world.instance(spec(every=3_600), name="api-0", workers=Crew(4, card=card))
        world.advance(2_000)
        return instance

    start().kill()
    world.advance(away_ms)
    start()
    assert [(one.name, one.alive) for one in world.store.instances()] == [("api-0", True), ("api-0", False)]
    assert [overdue.slot_ms for overdue in find_overdue(world.store, lambda: True)] == missed


# ---- jobs that no instance has any more ------------------------------------------------------------------------------


def test_a_job_whose_last_instance_died_is_told_once_and_again_when_it_was_back(place: Place) -> None:
    for start in (0, 48):
        place.at(start)
        place.seen("a", {"job": HOURLY, "other": HOURLY})
        place.at(start, 20)
        place.seen("a", {"job": HOURLY, "other": HOURLY})
        told = []
        for hour in range(start + 1, start + 5):
            place.at(hour)
            place.run("other")
            place.at(hour, 5)
            place.seen("b", {"other": HOURLY})
            told.append(place.overdue())
        assert told[1:] == [{}, {}, {}]
        (why,) = told[0].values()
        day = (START + timedelta(hours=start)).date()
        assert why == f"no instance has the job since {day} 00:20:00 UTC, when a was heard of last"


def test_a_job_that_was_removed_is_never_told(place: Place) -> None:
    """Its last instance was stopped in order, also if an earlier one had died, and others of its program go on."""
    place.seen("died", {"gone": HOURLY, "stays": HOURLY})
    place.at(0, 10)
    place.seen("a", {"gone": HOURLY, "stays": HOURLY}, ended=True)
    for hour in range(1, 4):
        place.at(hour)
        place.run("stays")
        place.at(hour, 5)
        place.seen("b", {"stays": HOURLY})
        assert place.overdue() == {}


def test_a_program_that_was_stopped_and_never_came_back_is_told_once_by_another(place: Place) -> None:
    place.seen("a", {"job": HOURLY}, ended=True)
    for hour in range(1, 4):
        place.at(hour)
        place.run("else")
        place.at(hour, 5)
        place.seen("b", {"else": HOURLY})
        why = "no instance has the job since 2026-03-02 00:00:01 UTC, when a was stopped"
        assert list(place.overdue().values()) == [why][hour - 1 :]


# ---- what it costs ---------------------------------------------------------------------------------------------------


def test_the_board_remembers_the_latest_slot_of_each_job_and_of_others_for_a_while(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_alarms, "AT_ONCE", 1)
    place.seen("a", {"job": "every 1 min", "daily": DAILY})
    place.at(6, 2)
    for minutes in [1] * 30 + [60]:
        place.clock.now += timedelta(minutes=minutes)
        place.seen("a", {"job": "every 1 min", "daily": DAILY})
        assert "job" in " ".join(place.overdue())
    told = [name.partition(" ")[2] for name, *_ in place.store.send_request(ListEntries("overdue"), 1)]
    assert Counter(told) == {"daily": 1, "job": 2}  # the one before the latest goes next time


def test_the_progress_that_a_dead_runner_left_goes_once_its_run_has_ended(place: Place) -> None:
    for job in ("is over", "goes on"):
        place.store.claim(job, START, job, "a")
        place.store.send_request(PutEntry("progress", f"{to_ms(START)} {job}", '[1, 2, "", 0]'), 1)
    place.at(1)
    place.run("is over")
    place.overdue()
    assert [name for name, *_ in place.store.send_request(ListEntries("progress"), 1)] == [f"{to_ms(START)} goes on"]


def test_jobs_that_run_are_asked_about_in_few_trips(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    jobs = {f"job{number}": HOURLY for number in range(200)}
    for number in range(50):
        place.seen(f"a{number}", jobs)
    place.at(1)
    for job in jobs:
        place.run(job)
    place.at(1, 5)
    place.seen("a0", jobs)
    trips: list[int] = []
    ask = place.store.send_requests
    monkeypatch.setattr(
        place.store, "send_requests", lambda calls, timeout: trips.append(len(calls)) or ask(calls, timeout)
    )
    assert place.overdue() == {}
    assert len(trips) <= 10


def test_a_search_asks_only_about_what_was_due_since_the_last(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also by a schedule that somebody has set."""
    jobs = {"waits": DAILY, "often": "every 10 min", "moved": DAILY}
    asked, states = set[str](), place.store.job_states
    monkeypatch.setattr(place.store, "job_states", lambda jobs, *rest: asked.update(jobs) or states(jobs, *rest))

    def search(minute: int) -> tuple[set[str], list[str]]:
        place.at(0, minute)
        place.seen("a", jobs)
        asked.clear()
        return asked, list(place.overdue())

    place.seen("a", jobs)
    assert search(2) == (set(jobs), [])
    assert search(3) == (set(), [])
    assert search(12) == ({"often"}, ["often 0:10:00"])
    place.store.reschedule("moved", "every 15 min")
    assert search(13) == (set(jobs), [])
    assert search(17) == ({"moved"}, ["moved 0:15:00"])


def test_who_is_to_stop_tells_nothing_more(place: Place) -> None:
    place.seen("a", {"job": HOURLY})
    place.at(2, 5)
    assert list(find_overdue(place.store, lambda: False)) == []
    go_on = iter([True, False])
    assert list(find_overdue(place.store, lambda: next(go_on, False))) == []
    assert list(place.overdue()) == ["job 2:00:00"]


# ---- real instances --------------------------------------------------------------------------------------------------


class Ahead:
    """This machine's clock, and so much more."""

    def __init__(self) -> None:
        self.ms = 0

    def wall_ms(self) -> int:
        """See leaselib._clock."""
        return _clock.SYSTEM.wall_ms() + self.ms

    def boot_ms(self) -> int:
        """See leaselib._clock."""
        return _clock.SYSTEM.boot_ms() + self.ms


@pytest.fixture
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Instances look all the time."""
    monkeypatch.setattr(Watch, "every_ms", 20)


@pytest.fixture
def dead() -> MemoryStore:
    """A store on which an instance has died two days ago."""
    clock = Ahead()
    clock.ms = -2 * 86_400_000
    place = Place()
    place.store = MemoryStore(clock=clock)
    place.clock.now = place.store.now()
    place.seen("died", {f"job{number}": "every 1 h" for number in range(5)})
    clock.ms = 0
    return place.store


@pytest.mark.usefixtures("often")
def test_of_many_instances_one_tells_each_slot_once(dead: MemoryStore, caplog: pytest.LogCaptureFixture) -> None:
    told: list[Event] = []
    schedulers = [Scheduler(dead, runner=f"runner{number}", catch_up=0) for number in range(8)]
    for scheduler in schedulers:
        scheduler.add(lambda ctx: None, Every(days=36_500), name="own")
        scheduler.on("overdue", told.append)
        scheduler.start()
    until(lambda: len(told) >= 5)
    turns = len(dead.send_request(ListEntries("watch"), 1))
    until(lambda: len(dead.send_request(ListEntries("watch"), 1)) > turns + 10)
    for scheduler in schedulers:
        scheduler.stop()
    assert sorted(str(event.job) for event in told) == [f"job{number}" for number in range(5)]
    assert all(event.slot is not None and "when died was heard of last" in str(event.error) for event in told)
    (record, *_) = (record for record in caplog.records if record.getMessage().startswith("overdue job=job"))
    assert (record.levelname, record.name) == ("WARNING", "leaselib.scheduler")


@pytest.mark.usefixtures("often")
def test_a_search_that_fails_harms_nobody_and_comes_again(
    dead: MemoryStore, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    failed, told = threading.Event(), threading.Event()
    find = _alarms.find_overdue

    def fails_first(*given: Any) -> Iterator[Overdue]:
        if not failed.is_set():
            failed.set()
            raise ValueError("boom")
        return find(*given)

    monkeypatch.setattr("leaselib._runtime.engine.find_overdue", fails_first)
    with Scheduler(dead, catch_up=0) as scheduler:
        scheduler.on("overdue", lambda event: told.set())
        scheduler.add(lambda ctx: None, Every(days=36_500), name="own")
        assert told.wait(20)
        assert scheduler.health().internal_errors == 1
    assert "the search for overdue jobs" in caplog.text


def test_an_instance_looks_neither_at_once_nor_after_a_sleep_nor_after_an_outage() -> None:
    """What was missed is caught up first."""
    looks: list[int] = []
    with Scheduler(MemoryStore(), catch_up=0) as scheduler:
        engine = scheduler._instance
        assert engine is not None
        with engine.lock:
            (core,) = engine.crew.cores
            watch = Watch(core, lambda: looks.append(1))
            now = watch.due_ms
            assert now - _clock.SYSTEM.boot_ms() > 40_000
            waiting = list(core.contact.runs.waiting)
            watch.tick(now + _alarms.LATE_MS + 1)
            assert core.contact.runs.waiting == waiting
            assert watch.due_ms > now + 45_000
            core.contact.back_ms = now
            watch.answered(core, False, now, now + 59_000)
            assert looks == []
            watch.answered(core, True, now, now + 61_000)
            assert looks == []
            watch.answered(core, False, now, now + 61_000)
            assert looks == [1]
