"""The polls for stored jobs, when they span pages, a stop or a change of the clock."""

import pytest

from leaselib import At, Every
from leaselib._engine.core import shared_state
from leaselib._engine.core.stored_poll import due_scan, unfinished_jobs
from leaselib._engine.core.stored_poll.setback import SetbackPass
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, lost_request
from tests.support.harness.core_scenarios import (
    LEASE_MS,
    MINUTE_MS,
    TAKEOVER_BOUND_MS,
    hourly,
    started,
    without_catch_up,
)
from tests.support.records.stored_runs import run


def world_with_due_jobs(count, handler="send"):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    for number in range(count):
        world.store.put_job(f"job{number}", handler, At(from_ms(START_MS)))
    return world


def worker(world, *specs, handlers=("send",), **options):
    instance = world.instance(*specs, **options)
    for handler in handlers:
        instance.add_handler(handler)
    return instance


def due_pages(world):
    return [sent for sent in world.sent("find_jobs") if sent.body.index_name == "due"]


def loaded(world):
    return [name for names in world.loads() for name in names]


def test_no_further_page_is_read_after_a_stop(monkeypatch):
    monkeypatch.setattr(due_scan, "PAGE_SIZE", 2)
    world = world_with_due_jobs(5)
    world.inject(Delivery(back_ms=100), "find_jobs")
    a = worker(world)
    world.advance(50)
    a.stop()
    world.advance(1_000)
    assert len(due_pages(world)) == 1


def test_backlog_is_not_scanned_again_after_a_stop():
    world = world_with_due_jobs(20)
    a = worker(world, workers=1)
    world.advance(100)
    world.requests.clear()
    a.stop()
    world.advance(100)
    assert due_pages(world) == []


def test_backlog_is_not_scanned_again_while_its_jobs_are_loaded_and_wait():
    world = world_with_due_jobs(20)
    worker(world, workers=1)
    world.advance(100)
    assert (len(due_pages(world)), len(loaded(world))) == (1, due_scan.MIN_WAITING_PER_WORKER)


def test_job_whose_name_is_taken_by_a_job_in_code_is_not_loaded_in_every_round():
    world = world_with_due_jobs(1)
    worker(world, without_catch_up("job0"))
    world.advance(100)
    world.requests.clear()
    world.advance(5_000)
    assert loaded(world) == []


def test_job_in_code_withdraws_the_claim_of_a_loaded_job_of_its_name():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS + 2_000)))
    a = worker(world)
    world.advance(1_000)
    assert "job" in a.coordinator.jobs
    a.add(without_catch_up())
    world.advance(2_000)
    assert world.sent("claim") == []


def test_pause_of_a_handler_reloads_only_its_own_jobs():
    world = world_with_due_jobs(0)
    worker(world, hourly("long"), handlers=("send", "sync"), workers=1)
    world.advance(100)
    for handler in ("send", "sync"):
        world.store.put_job(f"{handler}-job", handler, At(from_ms(START_MS)))
    world.advance(2_000)
    world.requests.clear()
    world.store.pause(handler="send")
    world.advance(2_000)
    assert set(loaded(world)) == {"send-job"}


def test_dead_run_is_found_behind_a_full_page_of_those_of_other_handlers(monkeypatch):
    monkeypatch.setattr(unfinished_jobs, "PAGE_SIZE", 2)
    world = world_with_due_jobs(2, "other")
    runner = worker(world, handlers=("other", "send"), name="runner")
    backup = worker(world, name="backup", start=False)
    world.advance(100)
    world.store.put_job("last", "send", At(from_ms(START_MS)))
    world.advance(2_000)
    runner.kill()
    world.advance(LEASE_MS)
    backup.start()
    world.advance(3_000)
    assert [(event.job, event.reason) for event in backup.events("start")] == [("last", "takeover")]


def test_page_of_an_earlier_pass_does_not_end_the_pass_after_a_second_step_of_the_clock():
    world = World()
    world.store.put_job("job", "send", Every(60))
    a = worker(world)
    world.advance(100)
    setback_pass = SetbackPass(a.coordinator.core)
    setback_pass.begin(START_MS + 5 * MINUTE_MS)
    a.decide(lambda _: setback_pass.step())
    setback_pass.begin(START_MS)
    world.advance(10)
    a.decide(lambda _: setback_pass.step())
    world.advance(10)
    assert loaded(world) == ["job"]


def test_rescan_that_is_due_during_a_scan_follows_it(monkeypatch):
    monkeypatch.setattr(due_scan, "PAGE_SIZE", 2)
    world = world_with_due_jobs(3)
    a = world.instance()
    world.advance(100)
    for name in ("job0", "job1"):
        a.coordinator.core.load_backoffs.add(name, a.boot_ms)
    scan = due_scan.DueScan(a.coordinator.core, "send")
    a.decide(scan.start_round)
    scan.start_round(a.boot_ms + due_scan.RESCAN_INTERVAL_MS)
    world.advance(due_scan.RESCAN_INTERVAL_MS)
    a.decide(scan.start_round)
    world.advance(10)
    assert [sent.body.offset for sent in due_pages(world)] == [0, 2, 0, 2]


def test_removal_of_a_name_unloads_the_stored_job_that_has_it():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS + 2_000)))
    a = worker(world)
    world.advance(1_000)
    claim = a.coordinator.jobs["job"].next_claim
    a.remove()
    assert ("job" in a.coordinator.jobs, claim.withdrawn) == (False, True)


def test_each_suspension_defers_a_takeover_because_the_runner_may_have_been_suspended_too():
    world = World()
    backup = worker(world)
    world.advance(5_000)
    world.store.put_job("job", "send", At(from_ms(world.store_ms)))
    run(world.store, "job", "running", lease_ms=LEASE_MS)
    for _ in range(3):
        backup.freeze(2 * LEASE_MS)
        world.advance(2 * LEASE_MS + 400)
        assert backup.events("start") == []
    world.advance(TAKEOVER_BOUND_MS)
    assert backup.summary("start") == [("start", "takeover")]


def test_due_time_is_corrected_after_a_step_of_the_clock_although_the_first_read_of_the_job_fails():
    world = World()
    world.store_offset_ms = 60 * MINUTE_MS
    world.store.put_job("job", "send", Every(10))
    a = worker(world)
    world.advance(100)
    world.store_offset_ms = 0
    world.inject(lost_request(), "states", times=1)
    world.advance(11_000)
    assert [event.slot_ms for event in a.events("start")] == [START_MS + 10_000]


def test_job_that_has_run_leaves_room_to_load_another_ahead_of_its_time(monkeypatch):
    monkeypatch.setattr(due_scan, "MAX_EARLY_JOBS", 1)
    world = World()
    world.store.put_job("hourly", "send", Every(hours=1, start=from_ms(START_MS + 1_000)))
    world.store.put_job("once", "send", At(from_ms(START_MS + 5_500)))
    a = worker(world)
    world.advance(5_500)
    assert started(a) == ["hourly", "once"]


@pytest.mark.parametrize("obstacle", ["pages of jobs that cannot start", "full queue"])
def test_older_job_that_is_stored_during_a_backlog_starts_next(obstacle, monkeypatch):
    world = world_with_due_jobs(5)
    world.work = lambda instance, attempt: Work(3_000)
    in_code = []
    if obstacle == "full queue":
        monkeypatch.setattr(shared_state, "MAX_WAITING_JOBS", 2)
        monkeypatch.setattr(shared_state, "MAX_EARLY_JOBS", 0)
    else:
        monkeypatch.setattr(due_scan, "PAGE_SIZE", 2)
        in_code = [without_catch_up("job2"), without_catch_up("job3")]  # These hide the stored jobs of their names.
    a = worker(world, *in_code, workers=1)
    world.advance(100)
    world.store.put_job("older", "send", At(from_ms(START_MS - 1_000)))
    world.advance(3_000)
    assert started(a) == ["job0", "older"]


def test_job_that_is_moved_to_an_earlier_time_does_not_wait_for_the_retry_of_its_old_claim():
    world = world_with_due_jobs(1)
    world.inject(Delivery(error=StoreError("malformed", job="job0")), "claim", times=1)
    a = worker(world)
    world.advance(100)
    world.store.put_job("job0", "send", At(from_ms(START_MS - 1_000)))
    world.advance(2_000)
    assert [event.slot_ms for event in a.events("start")] == [START_MS - 1_000]


def test_run_that_is_claimed_while_the_pause_of_its_handler_is_read_is_not_interrupted():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS + 2_000)))
    a = worker(world)
    world.advance(1_500)
    world.store.pause(handler="send")
    world.advance(500)  # The next poll shares its batch with the claim.
    assert a.summary() == [("start", "scheduled"), ("success", None)]


def test_newer_instance_continues_a_handed_over_run_after_the_next_poll():
    world = world_with_due_jobs(1)
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=0)
    old = worker(world, name="old")
    world.advance(100)
    new = worker(world, name="new")
    world.advance(100)
    old.stop()
    world.advance(1_500)
    assert new.summary("start") == [("start", "hand-over")]


def test_slot_that_replaces_a_dead_run_moves_ahead_of_a_backlog():
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    world.store.put_job("job", "send", Every(hours=1, start=from_ms(START_MS + 2_000)), overlap="allow")
    run(world.store, "job", "running", slot_ms=START_MS, reason="manual", sets_due=False, lease_ms=3_000)
    for name in ("first", "second"):
        world.store.put_job(name, "send", At(from_ms(START_MS)))
    a = worker(world, workers=1)
    world.advance(5_000)
    assert [(event.job, event.reason) for event in a.events("start")] == [("first", "scheduled"), ("job", "scheduled")]


def test_takeover_leaves_the_slots_of_a_job_that_has_moved_to_another_handler():
    world = World()
    world.store.put_job("job", "send", Every(1))
    world.advance(1_000)
    run(world.store, "job", "released")
    world.store.put_job("job", "other", Every(10))
    world.advance(15_000)
    a = worker(world)
    world.advance(100)
    assert a.summary("start", "skip") == [("start", "hand-over")]
    b = worker(world, handlers=("other",), name="b")
    world.advance(100)
    assert [event.slot_ms for event in b.events("start")] == [START_MS + 10_000]
