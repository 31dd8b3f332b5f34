"""Which takeovers a backup keeps planning as it learns about newer runs."""

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import (
    HEARTBEAT_MS,
    LEASE_MS,
    MINUTE_MS,
    create_dead_run,
    fail_requests,
    locked,
    running_attempt,
    takeover_times,
    without_catch_up,
)


def backup_of_a_dead_run(**options):
    """Return a world and an instance that is going to claim a dead run in half a second."""
    world = World()
    create_dead_run(world)
    world.advance(LEASE_MS)
    b = world.instance(without_catch_up(every=3_600, jitter=1, **options), name="b")
    world.advance(0)
    return world, b


@pytest.mark.parametrize(
    ("overlap", "is_unconfirmed", "is_kept"), [("skip", False, False), ("skip", True, True), ("allow", False, True)]
)
def test_newer_live_run_ends_an_unsent_takeover_unless_runs_may_overlap(overlap, is_unconfirmed, is_kept):
    world, b = backup_of_a_dead_run(overlap=overlap)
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


def test_repeated_suspensions_defer_a_takeover_only_once():
    world, b = backup_of_a_dead_run()
    for expected in ([], [("start", "takeover")]):
        b.freeze(4 * HEARTBEAT_MS)
        world.advance(4 * HEARTBEAT_MS)
        assert b.summary("start") == expected


def test_takeover_with_a_lost_response_is_resent_although_its_run_looks_live():
    world, b = backup_of_a_dead_run()
    world.inject(lost_response(), "claim", times=1)
    world.advance(2_000)
    b.run_now()
    world.advance(2 * HEARTBEAT_MS)
    assert (b.manual_outcomes, [event.attempt for event in b.events("success")]) == (["overlap"], [2])


def test_takeover_that_was_brought_forward_is_not_retried_at_its_old_time():
    world, b = backup_of_a_dead_run()
    fail_requests(world, locked(), lambda request: request.kind == "claim" and request.body.takeover_of)
    b.run_now()  # The refusal names the dead run.
    world.advance(1_000)
    assert takeover_times(world) == [START_MS + LEASE_MS + 100]


def test_takeover_after_an_outage_does_not_wait_for_the_retries_of_a_slot():
    world = World()
    world.instance(without_catch_up(), name="b", share=0)
    world.advance(1_000)
    create_dead_run(world)
    world.cut()
    world.advance(MINUTE_MS)
    fail_requests(world, locked(), lambda request: request.kind == "claim" and not request.body.takeover_of)
    world.advance(3 * HEARTBEAT_MS)
    first_slot_claim = world.sent("claim")[0]
    assert first_slot_claim.sent_ms < takeover_times(world)[0] < first_slot_claim.sent_ms + 1_000


def test_instance_without_loaded_jobs_does_not_scan():
    world = World()
    b = world.instance(without_catch_up(), name="b")
    b.add_handler()
    b.remove()
    world.advance(LEASE_MS)
    assert world.sent("find_jobs")
    assert world.sent("scan") == []


def test_suspension_during_a_scan_lets_the_runner_renew_first():
    world = World()
    b = world.instance(without_catch_up(every=3_600), name="b")
    world.advance(0)
    create_dead_run(world)
    world.inject(Delivery(out_ms=LEASE_MS), "scan", times=1)
    world.advance(2 * LEASE_MS)
    assert b.summary("start") == [("start", "takeover")]
    answered_ms = world.sent("scan")[0].sent_ms + LEASE_MS
    assert takeover_times(world)[0] >= answered_ms + HEARTBEAT_MS
