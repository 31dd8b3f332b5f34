"""A start: the instance first recovers unfinished runs, and then catches up on the latest missed slot."""

import pytest

from leaselib import At
from leaselib._util.clock import from_ms
from tests.lease_rules.one_job import HOUR, LEASE
from tests.support.harness import START_MS, Work, World, spec
from tests.support.harness.core_scenarios import LEASE_MS, TAKEOVER_BOUND_MS, create_dead_run, hourly, running_attempt
from tests.support.harness.incidents import lost

# Unfinished runs


def test_start_makes_the_instance_a_backup_of_a_live_run():
    world = World()
    create_dead_run(world)
    world.advance(1_000)
    a = world.instance(spec(every=600))
    world.advance(1)
    assert (a.watched, world.sent("claim")) == ([START_MS], [])
    world.advance(LEASE_MS + 10_000)
    assert world.run(START_MS).attempt == 2
    assert a.summary("start") == [("start", "takeover")]


def test_run_whose_lease_ends_after_the_start_is_taken_over():
    """This is the last run of its schedule, so the restarted instance relies on its scan for expired leases."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    once = hourly()._replace(schedule=At(from_ms(START_MS)))
    runner = world.instance(once, name="runner")
    world.advance(100)
    other = world.instance(once, name="other")
    world.advance(2_000)
    runner.kill()
    other.kill()
    restarted = world.instance(once, name="restarted")
    world.advance(TAKEOVER_BOUND_MS)
    assert restarted.summary("start") == [("start", "takeover")]


def test_start_takes_over_a_dead_run_that_is_still_the_latest():
    world = World()
    create_dead_run(world)
    world.advance(LEASE_MS + 5_000)
    a = world.instance(spec(jitter=2), share=1.0)
    world.advance(1_999)
    assert a.events("start") == []
    world.advance(1)
    assert a.summary("start") == [("start", "takeover")]


def test_start_takes_over_a_released_run_that_is_still_the_latest():
    world = World()
    create_dead_run(world)
    assert world.store.release("job", from_ms(START_MS), f"dead-{START_MS}")
    a = world.instance(spec())
    world.advance(0)
    assert a.summary("start") == [("start", "hand-over")]


def test_start_leaves_a_dead_run_if_a_newer_slot_is_due():
    world = World()
    create_dead_run(world)
    world.advance(61_000)
    a = world.instance(spec(catch_up=0))
    world.advance(50_000)
    assert (world.sent("claim"), a.watched) == ([], [])
    world.advance(10_000)
    assert a.summary("start", "interrupted") == [("interrupted", "superseded"), ("start", "scheduled")]


def test_catch_up_of_the_newer_slot_replaces_the_dead_run():
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=10), every=60)
    world.advance(59_000)
    a.stop()
    world.advance(2_000)
    b = world.instance(spec(), name="b")
    world.advance(0)
    assert b.summary() == [("interrupted", "superseded"), ("start", "catch-up")]


def test_instance_that_starts_beside_a_healthy_runner_takes_over_when_that_dies(job):
    runner = job.start_first_run()
    job.advance(10)
    job.start_instance()
    job.advance(40)
    runner.kill()
    job.expect_takeover()


@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_restart_shortly_before_the_next_slot_continues_the_run(job, fault):
    job.start_first_run(every=120, catch_up=0)
    job.end_lease_at(110, fault)
    job.advance_to(115)
    job.start_instance()
    job.advance_to(125)
    assert (job.run().attempt, job.overlaps()) == (2, [120])


@pytest.mark.parametrize("restart", [121, 135, 181])
@pytest.mark.parametrize("fault", ["kill", "stop"])
def test_restart_after_the_next_slot_leaves_the_run_however_recently_it_died(job, fault, restart):
    job.start_first_run(every=120, catch_up=0)
    job.end_lease_at(110, fault)
    job.advance_to(restart)
    job.start_instance()
    job.advance_to(239)
    assert job.run().attempt == 1
    job.advance_to(240)
    assert (job.run().status, job.run().attempt) == ("interrupted", 1)


def test_dead_run_is_not_resumed_while_the_newer_slot_waits_out_its_jitter(job):
    job.start_first_run(every=120, jitter=30)
    job.end_lease_at(110, "kill")
    job.advance_to(121)
    job.start_instance(share=1.0)
    job.advance(31)
    assert [slot for slot, _ in job.starts()] == [0, 120]


def test_run_whose_lease_ends_at_the_moment_of_the_start_is_replaced_by_the_catch_up(job):
    job.start_first_run(every=120, jitter=20, overlap="allow")
    job.end_lease_at(145, "kill")
    job.advance_to(145)
    job.start_instance(share=1.0)
    job.advance(31)
    assert job.starts() == [(0, "scheduled"), (120, "catch-up")]


# A missed slot


def test_only_the_latest_missed_slot_is_caught_up(job):
    job.work = Work()
    job.start_first_run(every=60).kill()
    job.advance_to(HOUR + 20)
    job.start_instance()
    job.start_instance()
    job.advance(30)
    assert job.starts() == [(0, "scheduled"), (HOUR, "catch-up")]


@pytest.mark.parametrize(("age_ms", "caught"), [(299_999, True), (300_000, False)])
def test_latest_slot_is_caught_up_only_within_the_catch_up_window(age_ms: int, caught: bool):
    world = World()
    world.advance(3_600_000 + age_ms)
    a = world.instance(spec(every=1_800))
    world.advance(1)
    expected = [(START_MS + 3_600_000, "catch-up")] if caught else []
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == expected


@pytest.mark.parametrize(("age", "is_caught_up"), [(99, True), (101, False)])
def test_catch_up_option_sets_that_window(job, age, is_caught_up):
    job.define(catch_up=100)
    job.advance_to(age)
    job.start_instance()
    job.advance(30)
    assert job.starts() == ([(0, "catch-up")] if is_caught_up else [])


@pytest.mark.parametrize(("age", "is_caught_up"), [(9, True), (30, False)])
def test_longer_max_late_does_not_widen_that_window_for_a_job_in_code(age, is_caught_up):
    world = World()
    world.advance(age * 1000)
    a = world.instance(spec(every=HOUR, catch_up=10, max_late=60))
    world.advance(30_000)
    assert a.summary("start") == ([("start", "catch-up")] if is_caught_up else [])


@pytest.mark.parametrize("work_ms", [1_000, 70_000], ids=["it ran", "it overlapped"])
def test_slot_that_was_claimed_is_not_caught_up(job, work_ms):
    job.work = Work(work_ms)
    runner = job.start_first_run(every=60)
    job.advance_to(80)
    runner.kill()
    restarted = job.start_instance()
    job.advance(30)
    assert restarted.events("start") == []


@pytest.mark.parametrize("share", [0.0, 0.25, 1.0])
def test_catch_up_is_delayed_by_jitter(share: float):
    world = World()
    world.advance(10_000)
    a = world.instance(spec(jitter=2), share=share)
    world.advance(2_000)
    assert [at - START_MS for at, e in a.emitted if e.name == "start"] == [10_000 + round(2_000 * share)]


def test_instance_that_loses_a_catch_up_becomes_its_backup():
    world = World()
    world.work = lambda instance, attempt: Work(20_000)
    world.advance(10_000)
    a, b = (world.instance(spec(every=600), name=name) for name in "ab")
    world.advance(10)
    assert (len(a.coordinator.attempts), b.watched) == (1, [START_MS])
    a.kill()
    world.advance(TAKEOVER_BOUND_MS)
    assert b.summary("start") == [("start", "takeover")]


@pytest.mark.slow
@pytest.mark.parametrize("is_dismissed", [False, True], ids=["listed", "dismissed"])
@pytest.mark.parametrize("starts_first", [True, False], ids=["start, then pause", "pause, then start"])
def test_pause_does_not_start_a_run_that_a_start_leaves(job, starts_first, is_dismissed):
    job.start_first_run().kill()
    job.advance_to(3.5 * HOUR)
    steps = [job.start_instance, lambda: job.world.store.pause("job")]
    for step in steps if starts_first else reversed(steps):
        step()
        job.advance(LEASE)
        if is_dismissed and lost(job.world):
            job.world.store.dismiss("job")
    job.advance_to(4.1 * HOUR)
    job.world.store.resume("job")
    job.advance_to(5 * HOUR + 1)
    assert job.starts() == [(0, "scheduled"), (5 * HOUR, "scheduled")]
    assert job.run().status == "interrupted"


def test_run_that_dies_during_a_pause_is_taken_over(job):
    runner = job.start_first_run(backups=1)
    job.world.store.pause("job")
    job.advance(LEASE)
    runner.kill()
    job.expect_takeover()
