"""A run that outlasts its interval survives a restart."""

from datetime import timedelta

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import HEARTBEAT_MS, TAKEOVER_BOUND_MS, running_attempt, set_checkpoint


@pytest.mark.slow
@pytest.mark.parametrize("catch_up", [0, 300])
@pytest.mark.parametrize("others", [0, 1])
def test_long_run_resumes_after_a_restart(catch_up: int, others: int):
    """The slot that was refused as an overlap is not caught up."""
    world = World()
    world.work = lambda instance, attempt: Work(90_000, abort_delay_ms=10)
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
    assert world.store.get("job", first).attempt == 2, "recovery must not wait for the first scan"
    world.advance(39_000)
    run = world.store.get("job", first)
    assert run is not None
    assert (run.attempt, run.reason, run.status) == (2, "hand-over", "running")
    assert world.store.get("job", first + timedelta(minutes=1)) is None
    world.advance(100_000)
    run = world.store.get("job", first)
    assert run is not None
    assert (run.status, run.ended_at) == ("success", run.started_at + timedelta(seconds=90))


@pytest.mark.slow
@pytest.mark.parametrize("catch_up", [0, 300])
@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("end", ["stop", "kill"])
def test_long_run_resumes_whether_or_not_a_worker_was_free(end, workers, catch_up):
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=10)
    a = world.instance(spec(lease=6), workers=workers)
    world.advance(65_000)
    set_checkpoint(a, a.attempt(), "7")
    for name in "bc":
        world.advance(2_000)
        getattr(a, end)()
        world.advance(8_000)
        a = world.instance(spec(lease=6, catch_up=catch_up, jitter=1), name=name, workers=workers, share=None)
        world.advance(1_000)
        record = a.attempt().record
        assert (record.slot_ms, record.resume_checkpoint) == (START_MS, "7")


def test_hand_over_during_the_catch_up_jitter_of_the_new_instance_resumes():
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=10)
    a = world.instance(spec(), workers=1)
    world.advance(65_000)
    b = world.instance(spec(jitter=2), name="b")
    world.advance(500)
    a.stop()
    world.advance(2 * HEARTBEAT_MS)
    assert b.summary() == [("skip", "overlap"), ("start", "hand-over")]


def test_restart_soon_closes_the_older_of_two_concurrent_runs():
    """Only the newer run can continue, and the older one must not look unfinished until the next slot."""
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=10), every=120, overlap="allow")
    world.advance(130_000)
    a.stop()
    world.advance(5_000)
    b = world.instance(spec(every=120, overlap="allow"), name="b")
    world.advance(2 * HEARTBEAT_MS)
    assert world.run(START_MS).status == "interrupted"
    assert [(event.slot_ms, event.reason) for event in b.events("start")] == [(START_MS + 120_000, "hand-over")]


def test_restart_continues_a_run_whose_slot_is_ahead_of_a_clock_that_was_set_back():
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=10))
    world.advance(20_000)
    world.store_offset_ms = -120_000
    world.advance(2 * HEARTBEAT_MS)
    a.stop()
    world.advance(3_000)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "hand-over")]


def test_run_that_was_left_is_taken_over_if_its_runner_renews_and_then_dies():
    world, a, _ = running_attempt(every=120, on_store_loss="continue")
    world.advance(80_000)
    a.freeze(60_000)
    world.advance(45_000)
    b = world.instance(spec(every=120, catch_up=0, max_late=1), name="b")
    world.advance(20_000)
    assert b.events("start") == []
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert b.summary("start") == [("start", "takeover")]
