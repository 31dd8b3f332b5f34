"""A poll costs the same however many handlers are idle, and still finds the jobs of each."""

import pytest

from leaselib import At
from leaselib._util.clock import from_ms
from tests.support.harness import World


def instance_with(handlers):
    world = World()
    instance = world.instance()
    for number in range(handlers):
        instance.add_handler(f"task{number}")
    world.advance(2_000)
    return world, instance


def put(world, name, handler, delay_ms=0):
    world.store.put_job(name, handler, At(from_ms(world.store_ms + delay_ms)))


def scanned_handlers(world, duration_ms):
    before = len(world.sent("find_jobs"))
    world.advance(duration_ms)
    return [sent.body.handler for sent in world.sent("find_jobs")[before:] if sent.body.index_name == "due"]


def test_poll_does_not_scan_handlers_whose_jobs_are_far_ahead():
    counts = []
    for handlers in (30, 300):
        world, _ = instance_with(handlers)
        for number in range(handlers):
            put(world, f"job{number}", f"task{number}", delay_ms=86_400_000)
        counts.append(len(scanned_handlers(world, 5_000)))
    assert counts[0] == counts[1] > 0


@pytest.mark.parametrize("delay_ms", [0, 5_000])
def test_each_handler_gets_its_job_with_the_next_poll_or_on_time(delay_ms):
    world, instance = instance_with(30)
    for number in range(30):
        put(world, f"job{number}", f"task{number}", delay_ms)
    put(world, "foreign", "of another program")
    world.advance(delay_ms + 20 if delay_ms else 1_300)
    assert sorted(event.job for event in instance.events("start")) == sorted(f"job{number}" for number in range(30))


def test_handler_that_has_had_a_job_is_scanned_without_the_further_round_trip():
    world, _ = instance_with(30)
    assert "task29" not in scanned_handlers(world, 2_000)
    put(world, "job", "task29")
    world.advance(2_000)
    assert "task29" in scanned_handlers(world, 2_000)


def test_enqueued_job_costs_a_scan_of_only_its_handler():
    world, instance = instance_with(30)
    instance.decide(lambda _: instance.coordinator.core.poll_stored_jobs({}))
    world.advance(50)
    put(world, "job", "task29")
    before = len(world.sent("find_jobs"))
    instance.decide(lambda _: instance.coordinator.core.poll_stored_jobs({"task29": "job"}))
    world.advance(50)
    assert [sent.body.handler for sent in world.sent("find_jobs")[before:]] == ["task29"]
    assert [event.job for event in instance.events("start")] == ["job"]


@pytest.mark.parametrize("found_by", ["poll", "hint", "enqueue"])
@pytest.mark.parametrize("moment_ms", range(5))
def test_job_that_is_stored_just_after_its_handlers_pause_does_not_start(found_by, moment_ms):
    world, instance = instance_with(30)
    core = instance.coordinator.core
    put(world, "soon", "task29", delay_ms=2_000)
    instance.decide(lambda _: core.poll_stored_jobs({}))
    world.advance(moment_ms)
    world.store.pause(handler="task29")
    put(world, "job", "task29")
    if found_by != "poll":
        instance.decide(lambda _: core.poll_stored_jobs({"task29": "job" if found_by == "enqueue" else ""}))
    world.advance(5_000)
    assert instance.events("start") == []
