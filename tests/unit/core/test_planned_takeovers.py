"""Which takeovers a backup keeps planning as it learns about newer runs."""

import pytest

from leaselib._util.clock import from_ms
from tests.support.core_scenarios import (
    HEARTBEAT_MS,
    LEASE_MS,
    create_dead_run,
    running_attempt,
    takeover_times,
    without_catch_up,
)
from tests.support.harness import START_MS, Work, World, spec


@pytest.mark.parametrize(
    ("overlap", "is_unconfirmed", "is_kept"), [("skip", False, False), ("skip", True, True), ("allow", False, True)]
)
def test_newer_live_run_ends_an_unsent_takeover_unless_runs_may_overlap(overlap, is_unconfirmed, is_kept):
    world = World()
    create_dead_run(world)
    world.advance(LEASE_MS)
    b = world.instance(without_catch_up(every=3_600, overlap=overlap, jitter=1), name="b")
    world.advance(0)
    job = b.coordinator.jobs["job"]
    job.takeovers[START_MS].unconfirmed = is_unconfirmed
    newer = world.store.claim("job", from_ms(world.now_ms), "newer", "c", overlap="allow").record
    b.decide(lambda now_ms: b.coordinator._takeovers.watch(job, newer, now_ms))
    world.advance(2 * HEARTBEAT_MS)
    assert bool(takeover_times(world)) is is_kept


def test_run_left_unfinished_is_taken_over_with_the_options_of_the_replacement_job():
    world, a, attempt = running_attempt(Work(600_000, abort_delay_ms=0))
    a.remove()
    a.add(spec(every=3_600, lease=90))
    world.advance(1_000)
    a.decide(lambda now_ms: a.coordinator.abort_attempt(attempt, "stopping"))
    world.advance(0)
    assert a.watched == [START_MS]
    world.advance(LEASE_MS)
    assert (world.run(START_MS).attempt, world.run(START_MS).lease) == (2, 90)


def test_scan_after_a_long_outage_covers_the_leases_that_expired_during_it():
    world = World()
    b = world.instance(without_catch_up(every=3_600), name="b")
    world.advance(3 * HEARTBEAT_MS)
    create_dead_run(world)
    world.cut()
    world.advance(4 * LEASE_MS)
    world.restore()
    world.advance(LEASE_MS)
    restored_ms = world.now_ms - LEASE_MS
    first_scan = next(scan for scan in world.sent("scan") if scan.sent_ms >= restored_ms)
    assert first_scan.body.since_ms < START_MS + LEASE_MS
    assert b.summary("start") == [("start", "takeover")]


def test_instance_started_during_an_outage_lets_the_runner_renew_first():
    world = World()
    create_dead_run(world)
    world.advance(LEASE_MS)
    world.cut()
    b = world.instance(without_catch_up(every=3_600), name="b")
    world.advance(1_000)
    world.restore()
    world.advance(LEASE_MS)
    (takeover_ms,) = takeover_times(world)
    assert takeover_ms >= b.true_ms(b.coordinator.health.recovered_ms) + HEARTBEAT_MS


def test_dead_run_is_taken_over_within_its_lease_after_the_clock_is_set_back():
    world = World()
    create_dead_run(world)
    world.store_offset_ms = -600_000
    b = world.instance(without_catch_up(every=86_400), name="b")
    world.advance(LEASE_MS + 3 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_takeover_waits_until_an_older_live_run_has_died_too():
    world = World()
    create_dead_run(world, START_MS - 60_000)
    create_dead_run(world)
    a = world.instance(without_catch_up(every=3_600))
    for _ in range(12):
        world.advance(HEARTBEAT_MS)
        assert world.store.heartbeat("job", from_ms(START_MS - 60_000), f"dead-{START_MS - 60_000}", 30)
    assert takeover_times(world, "a")
    assert a.events("start") == []
    world.advance(LEASE_MS + 2 * HEARTBEAT_MS)
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == [(START_MS, "takeover")]
