"""A job that an instance's own process enqueues is loaded along with the poll that finds it."""

import pytest

from leaselib import At, Scheduler
from leaselib._util.clock import from_ms
from tests.support.harness import Delivery, Work, World, lost_request
from tests.support.harness.core_scenarios import fail_requests, locked

ROUND_TRIP_MS = 20


def idle_worker(**options):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    instance = world.instance(**options)
    instance.add_handler("send", jitter=0)
    world.advance(2_100)
    world.inject(Delivery(back_ms=ROUND_TRIP_MS))
    return world, instance


def enqueue(world, instance, name="job"):
    world.store.put_job(name, "send", At(from_ms(world.store_ms)))
    instance.decide(lambda _: instance.coordinator.core.poll_stored_jobs({"send": name}))


def test_job_starts_two_round_trips_after_it_was_stored():
    world, instance = idle_worker()
    enqueue(world, instance)
    world.advance(2 * ROUND_TRIP_MS + 1)
    assert [event.job for event in instance.events("start")] == ["job"]
    world.advance(5_000)
    assert len(world.sent("claim")) == 1


@pytest.mark.parametrize("failed_batches", [0, 1])
def test_job_does_not_start_if_its_handler_was_paused_just_before(failed_batches):
    world, instance = idle_worker()
    world.store.pause(handler="send")
    world.inject(lost_request(), times=failed_batches)
    enqueue(world, instance)
    world.advance(10_000)
    assert instance.events("start") == []
    world.store.resume(handler="send")
    world.advance(2_000)
    assert [event.job for event in instance.events("start")] == ["job"]


def test_job_behind_a_backlog_stays_in_the_store():
    world, instance = idle_worker(workers=1)
    for number in range(20):
        world.store.put_job(f"older{number}", "send", At(from_ms(world.store_ms)))
    world.advance(2_000)
    enqueue(world, instance)
    world.advance(2_000)
    assert "job" not in {name for names in world.loads() for name in names}


def test_job_does_not_start_after_a_stop():
    world, instance = idle_worker()
    enqueue(world, instance)
    world.advance(ROUND_TRIP_MS // 2)
    instance.stop()
    world.advance(2_000)
    assert world.sent("claim") == []


def test_stopping_instance_does_not_give_up_a_job_that_has_become_late():
    world, instance = idle_worker()
    instance.add_handler("send", max_late=1, catch_up=0)
    enqueue(world, instance)
    world.advance(ROUND_TRIP_MS // 2)
    instance.stop()
    instance.freeze(2_000)
    world.advance(3_000)
    successor = world.instance(name="successor")
    successor.add_handler("send")
    world.advance(1_000)
    assert (instance.events(), successor.summary()) == ([], [("start", "scheduled")])


def test_job_that_is_locked_at_first_starts_after_a_later_poll():
    world, instance = idle_worker()
    fail_requests(world, locked(), lambda request: request.kind == "states")
    enqueue(world, instance)
    world.advance(2_000)
    assert (instance.summary(), len(instance.warnings)) == ([], 1)
    assert "cannot be loaded: lock timeout" in instance.warnings[0]
    world.restore()
    world.advance(10_000)
    assert instance.summary() == [("start", "scheduled")]


def fail_polls(world):
    fail_requests(world, locked("index"), lambda request: request.kind in ("find_jobs", "list_entries"))


def test_job_does_not_overtake_a_backlog_while_the_polls_fail():
    world, instance = idle_worker(workers=1)
    world.work = lambda instance, attempt: Work(200)
    older = [f"older{number:02}" for number in range(20)]
    for name in older:
        world.store.put_job(name, "send", At(from_ms(world.store_ms)))
    while not instance.events("start"):
        world.advance(10)
    fail_polls(world)
    enqueue(world, instance)
    world.advance(4_000)
    world.restore()
    world.advance(5_000)
    assert [event.job for event in instance.events("start")] == [*older, "job"]


@pytest.mark.parametrize(("delay", "is_announced"), [(0, True), (60, False)])
def test_enqueue_announces_only_a_job_that_is_due(monkeypatch, delay, is_announced):
    scheduler, announced = Scheduler("memory://"), []
    scheduler.handler("send")(lambda: None)
    monkeypatch.setattr(scheduler._internals, "poll_stored_jobs", announced.append)
    name = scheduler.enqueue("send", delay=delay)
    assert announced == [{"send": name} if is_announced else {}]
