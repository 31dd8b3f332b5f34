"""Slots that aren't due: refused before as overlaps, or at a local time that has had its run."""

from __future__ import annotations

from datetime import timedelta

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, LocalTimes, Work, World, spec

HOUR_MS = 3_600_000


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_instances_with_different_time_zone_data_run_a_job_once_for_each_local_time(overlap: str):
    """Whoever comes later says once that the data differ, and goes on with what the other one leaves."""
    world = World()
    world.advance(21 * 60_000)
    zones = (LocalTimes(3600, 0), LocalTimes(3600, 20 * 60_000))
    jobs = [spec(overlap=overlap, catch_up=0)._replace(schedule=schedule) for schedule in zones]
    a, b = (world.instance(job, name=name) for job, name in zip(jobs, "ab", strict=True))
    world.advance(5 * HOUR_MS)
    assert (len(a.events("start")), b.events("start")) == (5, [])
    skips = b.events("skip")
    assert [event.reason for event in skips] == ["repeated"] * 5
    assert [event.error is not None for event in skips] == [True] + [False] * 4
    a.kill()
    world.advance(3 * HOUR_MS)
    assert len(b.events("start")) == 3


def test_a_later_instance_takes_over_what_the_other_one_left_at_that_local_time():
    """It asks for its own slot, and is told of the run in hand."""
    world = World()
    world.advance(60_000)
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(catch_up=0)._replace(schedule=LocalTimes(3600, 0)))
    world.advance(HOUR_MS)
    a.kill()
    b = world.instance(spec(catch_up=0)._replace(schedule=LocalTimes(3600, 20 * 60_000)), name="b")
    world.advance(20 * 60_000)
    assert b.summary("start") == [("start", "takeover")]


@pytest.mark.parametrize("catch_up", [0, 300])
@pytest.mark.parametrize("others", [0, 1])
def test_a_run_longer_than_its_interval_goes_on_after_a_restart(catch_up: int, others: int):
    """The slot that was refused meanwhile isn't missed, and replaces nothing."""
    world = World()
    world.work = lambda instance, attempt: Work(90_000, heeds_ms=10)
    job = spec(catch_up=catch_up)
    a, *_ = [world.instance(job, name=name) for name in "abc"[: 1 + others]]
    wait_ms = 0 if catch_up else 60_000
    first = from_ms(START_MS + wait_ms)
    world.advance(wait_ms + 70_000)
    a.stop()
    world.advance(1_000)
    a.kill()
    world.instance(job, name="z")
    world.advance(1_000)
    assert world.store.get("job", first).attempt == 2, "at its start, not when it first looks for dead runs"
    world.advance(39_000)
    run = world.store.get("job", first)
    assert run is not None
    assert (run.attempt, run.reason, run.status) == (2, "hand-over", "running")
    assert world.store.get("job", first + timedelta(minutes=1)) is None
    world.advance(100_000)
    run = world.store.get("job", first)
    assert run is not None
    assert (run.status, run.ended_at) == ("success", run.started_at + timedelta(seconds=90))
