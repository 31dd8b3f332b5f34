"""Which of a job's queued reruns get a claim."""

import itertools

import pytest

from tests.support.harness import Delivery, Work
from tests.support.harness.core_scenarios import MINUTE_MS
from tests.support.harness.incidents import after_downtime, lost, queue_reruns
from tests.support.records.stored_runs import state_of


def with_queued_reruns(count, overlap):
    """Return a world in which the first reruns have started. Each takes 15 seconds."""
    world, _ = after_downtime("code", count + 1, overlap=overlap)
    world.work = lambda instance, attempt: Work(15_000)
    assert queue_reruns(world) == count
    world.advance(5_000)
    return world


@pytest.mark.parametrize(("overlap", "running"), [("skip", 1), ("allow", 3)])
def test_reruns_run_side_by_side_only_if_overlaps_are_allowed(overlap, running):
    world = with_queued_reruns(3, overlap)
    assert len(state_of(world.store, "job").unfinished) == running


def test_pause_stops_the_reruns_that_are_waiting_for_a_worker():
    world = with_queued_reruns(30, "allow")
    waiting = 30 - len(state_of(world.store, "job").unfinished)
    world.store.pause("job")
    world.advance(MINUTE_MS)
    assert len(lost(world)) == waiting > 0
    world.store.resume("job")
    world.work = lambda instance, attempt: Work()
    world.advance(10_000)
    assert lost(world) == []


def test_pause_stops_the_reruns_of_a_stored_job_that_claims_one_in_every_round_trip():
    world, a = after_downtime("stored", 21, overlap="allow")
    durations_ms = itertools.cycle([5, 15])  # The threads become free at different times.
    world.work = lambda instance, attempt: Work(next(durations_ms))
    world.inject(Delivery(back_ms=20))
    assert queue_reruns(world) == 20
    while ("start", "manual") not in a.summary("start"):
        world.advance(10)
    world.store.pause("job")
    world.advance(5_000)
    assert len(lost(world)) >= 10  # Some of the 20 reruns start before the instance learns of the pause.
