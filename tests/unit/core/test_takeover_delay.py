"""Takeovers wait after an outage or a suspension, but never indefinitely."""

import pytest

from tests.support.harness import START_MS, Work, World, lost_request, spec
from tests.support.harness.core_scenarios import (
    HEARTBEAT_MS,
    LEASE_MS,
    TAKEOVER_BOUND_MS,
    hourly,
    runner_and_backup,
    takeover_times,
)


def test_takeover_waits_a_heartbeat_after_a_long_outage():
    world, a, _ = runner_and_backup(share=0.0)
    world.cut()
    world.advance(2 * LEASE_MS)
    world.cut(of="a")  # The runner reconnects later than the backup.
    restored_ms = world.now_ms
    world.advance(4_000)
    world.restore()
    world.advance(60_000)
    back_ms = min(request.sent_ms for request in world.sent("probe", "b") if request.sent_ms >= restored_ms)
    assert next(at for at in takeover_times(world) if at >= restored_ms) == back_ms + HEARTBEAT_MS
    assert (world.run(START_MS).attempt, len(a.coordinator.attempts)) == (1, 1)


def test_takeover_does_not_wait_after_a_short_outage():
    world, a, b = runner_and_backup(share=0.0)
    a.kill()
    world.advance(LEASE_MS - 1_000)
    world.cut(of="b")
    world.advance(2_000)
    world.restore()
    world.advance(HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_no_takeover_is_sent_during_an_outage():
    world, a, b = runner_and_backup()
    a.kill()
    world.cut()
    world.advance(128_000)
    assert takeover_times(world) == []
    world.restore()
    world.advance(2_000 + 2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_takeover_that_was_waiting_for_a_worker_also_waits_after_an_outage():
    world = World()
    world.work = lambda instance, attempt: Work(20_000 if instance.name == "b" else 600_000)
    world.instance(hourly(), name="a")
    world.advance(0)
    b = world.instance(hourly(), hourly("busy"), name="b", workers=1, share=0.0)
    world.advance(15_000)
    world.cut()
    world.advance(60_000)
    world.restore()
    world.advance(23_000)
    (back_ms,) = [at for at, event in b.emitted if event.name == "store_ok"]
    assert min(at for at in takeover_times(world) if at >= back_ms) >= back_ms + HEARTBEAT_MS


def test_frequent_short_failures_do_not_prevent_a_takeover():
    world = World()
    a = world.instance(hourly(), name="a")
    world.work = lambda instance, attempt: Work(600_000)
    b = world.instance(hourly(), spec("often", every=1), name="b", share=0.9)
    world.advance(10_000)
    a.kill()
    for _ in range((TAKEOVER_BOUND_MS + 2_000) // 1_000):
        world.inject(lost_request(), "claim", of="b", times=1)
        world.advance(1_000)
    assert ("start", "takeover") in b.summary("start")


@pytest.mark.parametrize("sleeps", [1, 2, 3])
def test_suspended_backup_lets_a_suspended_runner_renew_first(sleeps: int):
    world, a, b = runner_and_backup(work_ms=3_000_000, share=0.0)
    for _ in range(sleeps):
        world.advance(20_000)
        a.freeze(61_000)
        b.freeze(60_000)
        world.advance(60_000)
        woke_ms = world.now_ms
        world.advance(HEARTBEAT_MS - 1)
        assert [at for at in takeover_times(world) if at >= woke_ms] == []
        world.advance(15_000)
    assert (b.events("start"), world.run(START_MS).attempt) == ([], 1)


def test_repeatedly_suspended_backup_still_takes_over():
    world, a, b = runner_and_backup(share=0.0)
    a.kill()
    for _ in range(8):
        b.freeze(2 * HEARTBEAT_MS + 1)
        world.advance(2 * HEARTBEAT_MS + 2)
    assert b.summary("start") == [("start", "takeover")]
