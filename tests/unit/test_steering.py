"""What people do through a store: which names and times are taken, and what is told of it."""

from __future__ import annotations

import json
import threading
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from leaselib import ConfigurationError, Every, MemoryStore, RunContext, Scheduler, StoreError, overview
from leaselib._model.checkpoints import encode_result
from leaselib._model.requests import PutEntry
from leaselib._monitoring.overdue import find_overdue
from leaselib._util.clock import to_ms
from leaselib.testing import FakeContext
from tests.support.instance_info import appear
from tests.support.store_registry import ManualClock
from tests.support.waiting import until

NOW = datetime(2026, 3, 2, 12, tzinfo=timezone.utc)


@pytest.fixture
def store() -> MemoryStore:
    """One in which a job has run."""
    store = MemoryStore(clock=ManualClock(to_ms(NOW)))
    assert store.claim("sync", NOW, "token", "api-1").outcome == "won"
    assert store.finish("sync", NOW, "token", "success")
    return store


@pytest.mark.parametrize("verb", ["pause", "resume", "run_now", "cancel", "reschedule"])
def test_a_misspelt_job_is_told_which_one_may_be_meant(store: MemoryStore, verb: str) -> None:
    with pytest.raises(ConfigurationError, match="do you mean 'sync'"):
        getattr(store, verb)("snyc", *([None] if verb == "reschedule" else []))
    assert store.acts() == []


@pytest.mark.parametrize("until", [NOW, NOW.replace(tzinfo=None), NOW.replace(year=9999), "18:00"])
def test_a_pause_ends_at_an_aware_time_to_come(store: MemoryStore, until: object) -> None:
    with pytest.raises(ConfigurationError, match="until must be"):
        store.pause("sync", until=until)  # type: ignore[arg-type]
    assert store.status(["sync"])[0].paused is None


def test_what_was_done_is_remembered_with_who_and_why_the_newest_first(store: MemoryStore) -> None:
    later, tick = NOW + timedelta(hours=1), store._clock.advance  # type: ignore[attr-defined]
    assert store.pause(until=later, by="ann", why="a  long\nday") == ["sync"]
    tick(1)
    assert store.pause("sync", by="ben") == ["sync"]
    paused = store.status()[0].paused
    assert paused is not None
    assert (paused.by, paused.until) == ("ben", None)
    tick(1)
    assert store.resume(by="ann") == ["sync"]
    assert store.resume(by="ann") == [], "it isn't paused"
    tick(1)
    store.reschedule("sync", "every 5 min", by="ann")
    acts = store.acts()
    assert [(act.verb, act.by, act.job) for act in acts] == [
        ("reschedule", "ann", "sync"), ("resume", "ann", "sync"), ("pause", "ben", "sync"), ("pause", "ann", "sync")
    ]  # fmt: skip
    assert (acts[0].schedule, acts[3].until, acts[3].why) == ("every 5 min", later, "a long day")


def test_what_others_wrote_on_the_board_hides_nothing_else(store: MemoryStore) -> None:
    store.pause("sync", by="ann")
    slot = NOW + timedelta(seconds=1)
    store.claim("sync", slot, "another", "api-1", reason="manual")
    for text in ("no JSON", "[]", "{}", '{"jobs": []}', f"[1, null, 0, {10**20}]", '["1", null, "", 0]'):
        posts = [PutEntry(kind, text, text) for kind in ("acts", "instances", "code", "overdue")]
        store.send_requests([*posts, PutEntry("progress", f"{to_ms(slot)} sync", text)], 1)
        assert [act.by for act in store.acts()] == ["ann"]
        assert store.instances() == list(find_overdue(store, lambda: True)) == []
        (view,) = overview(store, ["sync"], [], NOW)
        assert (len(view.unfinished), view.progress) == (1, {})


def test_nobody_waits_for_a_run_that_can_not_come(store: MemoryStore) -> None:
    with pytest.raises(StoreError, match="no instance that runs has the job 'sync'"):
        store.run_now("sync")


def test_a_scheduled_run_that_comes_first_is_the_one_that_was_asked_for() -> None:
    """The job never overlaps, so the store refuses the older one."""
    store = MemoryStore()
    appear(store, "api-1", {"work": {}}, to_ms(store.now()))

    def start_next() -> None:
        asked = until(store.acts, "the run is asked for")[0].slot
        assert asked is not None
        store.claim("work", asked + timedelta(milliseconds=2), "token", "api-1")

    instance = threading.Thread(target=start_next)
    instance.start()
    assert store.run_now("work").reason == "scheduled"
    instance.join()


def test_a_run_is_asked_for_progresses_and_keeps_what_it_returned() -> None:
    def work(ctx: RunContext) -> dict[str, int]:
        ctx.progress(1, 4, "invoices")
        ctx.signal.wait(5)
        return {"invoices": 4}

    with Scheduler(MemoryStore(), lease=1, heartbeat=0.1, catch_up=0) as scheduler:
        store = scheduler.store
        scheduler.add(work, Every(days=10**5), name="work")
        until(lambda: any(instance.jobs for instance in store.instances()), "the instance has told of its job")
        run = store.run_now("work")
        assert run.reason == "manual"
        with pytest.raises(StoreError, match="runs already"):
            store.run_now("work")

        def progress() -> object:
            (view,) = overview(store, ["work"], store.instances(), store.now())
            return view.progress.get(run.slot)

        until(progress, "it tells how far it is")
        assert [cancelled.slot for cancelled in store.cancel("work", why="wrong file", by="ann")] == [run.slot]
        ended = until(lambda: (found := store.get("work", run.slot)) and found.ended_at and found, "it has ended")
        assert (ended.status, ended.error) == ("failed", "cancelled by ann: wrong file")
        assert (ended.progress[:3], ended.result) == ([1, 4, "invoices"], {"invoices": 4})


@pytest.mark.parametrize("given", [(None,), (None, 4), ("5", 10), (True,), (1, float("inf")), (10**400, 1)])
def test_a_progress_that_is_no_number_is_told_to_the_handler(given: Any) -> None:
    with pytest.raises(ConfigurationError, match=r"progress is told in numbers.*; this is "):
        FakeContext().progress(*given)


def test_a_request_that_nobody_took_in_time_starts_nothing_later() -> None:
    """Whoever asks again would get two runs."""
    release = threading.Event()
    with Scheduler(MemoryStore(), max_workers=1, catch_up=0) as scheduler:
        store = scheduler.store
        scheduler.add(lambda: release.wait(20) and None, Every(days=10**5), name="long")
        scheduler.add(lambda: None, Every(days=10**5), name="invoice")
        until(lambda: any("invoice" in instance.jobs for instance in store.instances()), "it has told of its jobs")
        store.run_now("long")
        with pytest.raises(StoreError, match="no instance has taken up"):
            store.run_now("invoice", wait=4)
        release.set()
        until(lambda: store.runs("long")[0].status == "success", "the worker is free")
        asked = store.run_now("invoice")
        assert [run.slot for run in store.runs("invoice")] == [asked.slot]


def test_many_jobs_are_paused_at_once_and_as_many_acts_remembered_as_are_kept() -> None:
    store = MemoryStore()
    for number in range(250):
        store.claim(f"job {number:03}", store.now(), str(number), "api-1")
    assert len(store.pause(why="caf\udce9\0 ")) == 250
    assert [act.job for act in store.acts()] == [f"job {number:03}" for number in range(249, 149, -1)]
    assert store.acts(1)[0].why == "caf?"
    assert all(status.paused for status in store.status())


@pytest.mark.parametrize("schedule", [None, "every 1 min"])
def test_the_schedule_that_holds_already_costs_no_slot(store: MemoryStore, schedule: str | None) -> None:
    """Programs and deploy scripts say it with each start."""
    store.reschedule("sync", schedule)
    store._clock.advance(61)  # type: ignore[attr-defined]
    store.reschedule("sync", schedule)
    assert store.claim("sync", NOW + timedelta(minutes=1), "next", "api-1", schedule="every 1 min").outcome == "won"


@pytest.mark.parametrize("slot", [NOW.replace(tzinfo=None), NOW.isoformat(), "wrong file"])
def test_a_slot_that_no_run_can_have_is_not_taken_for_one_that_is_over(store: MemoryStore, slot: Any) -> None:
    with pytest.raises(ConfigurationError, match="slot must be an aware datetime"):
        store.cancel("sync", slot)


def test_how_long_to_wait_for_a_run_is_a_duration_like_others(store: MemoryStore) -> None:
    appear(store, "api-1", {"new": {}}, to_ms(NOW))
    with pytest.raises(StoreError, match=r"within 0\.01 s"):
        store.run_now("new", wait=timedelta(milliseconds=10))


def test_a_result_is_measured_as_a_checkpoint_is() -> None:
    assert encode_result("я" * 8000) is not None
    assert encode_result("я" * 8200) is encode_result(object()) is None
    assert encode_result(json.loads("[" * 501 + "]" * 501)) is None


def test_an_overview_needs_nothing_but_the_store(store: MemoryStore) -> None:
    """It has jobs that never ran too, and of all programs the living instances first."""
    appear(store, "a", {"new": "every 1 h"}, to_ms(NOW))
    appear(store, "b", {"new": "every 1 h"}, to_ms(NOW), ended=True)
    appear(store, "c", {"new": "every 1 h", "sync": "every 1 h"}, to_ms(NOW))
    new, _ = overview(store)
    assert (new.name, new.next, new.versions[0].instances) == ("new", NOW + timedelta(hours=1), ("a", "c", "b"))


def test_a_scheduler_pauses_all_jobs(store: MemoryStore) -> None:
    scheduler = Scheduler(store)
    scheduler.pause()
    scheduler.resume()
    assert {act.verb for act in store.acts()} == {"pause", "resume"}
