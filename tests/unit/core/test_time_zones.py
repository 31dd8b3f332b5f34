"""Instances whose time zone data differ."""

import pytest

from tests.support.harness import LocalTimes, Work, World, spec

HOUR_MS = 3_600_000


@pytest.mark.slow
@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_job_runs_once_per_local_time_and_the_mismatch_is_explained_once(overlap: str):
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


@pytest.mark.slow
def test_instance_with_a_later_slot_takes_over_the_run_for_the_same_local_time():
    world = World()
    world.advance(60_000)
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(catch_up=0)._replace(schedule=LocalTimes(3600, 0)))
    world.advance(HOUR_MS)
    a.kill()
    b = world.instance(spec(catch_up=0)._replace(schedule=LocalTimes(3600, 20 * 60_000)), name="b")
    world.advance(20 * 60_000)
    assert b.summary("start") == [("start", "takeover")]
