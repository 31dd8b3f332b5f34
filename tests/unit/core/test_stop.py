"""What a stopped instance still sends."""

import pytest

from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import (
    END_EVENTS,
    HEARTBEAT_MS,
    LEASE_MS,
    locked,
    running_attempt,
    without_catch_up,
)


def test_nothing_is_claimed_after_stop():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(1_000)
    a.run_now()
    a.stop()
    world.advance(600_000)
    assert world.sent("claim") == []
    assert "stopped before" in str(a.manual_outcomes[0])
    a.run_now()
    assert a.manual_outcomes[1:] == ["busy"]


def test_clock_set_back_after_stop_plans_no_slots():
    world = World()
    world.work = lambda instance, attempt: Work(60_000)
    a = world.instance(spec(every=10, catch_up=0, lease=12, heartbeat=2))
    world.advance(12_000)
    a.stop()
    claims = len(world.sent("claim"))
    world.store_offset_ms = -3_600_000
    a.coordinator._clock_sync.probe_needed = True
    world.advance(60_000)
    assert len(world.sent("claim")) == claims


@pytest.mark.parametrize("transient", [True, False])
@pytest.mark.parametrize("left", ["query", "release"])
def test_stop_tries_dispensable_requests_at_most_once(left: str, transient: bool):
    world = World()
    a = world.instance(spec(catch_up=0))
    refused = Delivery(error=StoreError("no", transient=transient))
    world.inject(refused, *(["claim"] if left == "release" else []))
    world.advance(60_010)
    a.stop()
    world.inject(refused)
    world.advance(10)
    assert a.coordinator.main.queue == []
    assert a.coordinator.is_drained()


@pytest.mark.parametrize("dead", [False, True])
@pytest.mark.parametrize("kind", ["states", "claim"])
def test_response_after_stop_plans_no_takeover(kind: str, dead: bool):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(catch_up=0))
    world.advance(60_000 if kind == "states" else 0)
    if dead:
        a.kill()
    world.advance(40_000 if kind == "states" else 0)
    world.inject(Delivery(out_ms=50, back_ms=50), kind, of="b")
    b = world.instance(spec(catch_up=0), name="b")
    world.advance(10 if kind == "states" else 60_010)
    assert len(world.sent(kind, "b")) == 1
    b.stop()
    world.advance(200_000)
    assert (b.watched, len(world.sent("claim", "b")), b.free_workers) == ([], 1 if kind == "claim" else 0, 4)


@pytest.mark.parametrize("error", [locked(), StoreError("read-only")], ids=["job", "store"])
def test_stop_immediately_resends_a_finish_that_awaits_a_retry(error):
    world, a, _ = running_attempt(Work(1_000))
    world.inject(Delivery(error=error), "finish", times=1)
    world.advance(1_010)
    assert world.run(START_MS).status == "running"
    a.stop()
    world.advance(0)
    assert a.summary(*END_EVENTS) == [("success", None)]
    assert a.coordinator.is_drained()


def test_error_that_is_final_fails_the_run_instead_of_handing_it_over():
    world, a, attempt = running_attempt(Work(600_000, abort_delay_ms=10))
    attempt.ending.error_is_final = True
    a.stop()
    world.advance(100)
    assert (a.summary(*END_EVENTS), world.run(START_MS).status) == ([("failed", None)], "failed")


@pytest.mark.parametrize("check", [Delivery(back_ms=1_000), Delivery(error=locked())], ids=["slow", "fails"])
def test_release_is_reported_once_although_the_run_cannot_be_read_before_the_stop_timeout(check):
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=10))
    world.inject(check, "get")
    a.stop()
    world.advance(100)
    a.abandon()
    world.advance(2_000)
    assert [(event.name, event.handed_over) for event in a.events(*END_EVENTS)] == [("interrupted", True)]


def test_attempt_that_is_stopped_before_its_thread_starts_late_is_only_handed_over():
    world = World()
    a = world.instance(spec(), start=False)
    start_attempt, won = a.start_attempt, []
    a.start_attempt = won.append  # The thread does not begin yet.
    a.start()
    world.advance(0)
    a.stop()
    a.freeze(LEASE_MS)
    start_attempt(*won)
    world.advance(LEASE_MS + 1_000)
    assert [(event.name, event.handed_over) for event in a.events()] == [("interrupted", True)]


def test_hand_over_is_not_reported_as_a_failure_if_the_next_attempt_fails_at_once():
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=0))
    world.work = lambda instance, attempt: Work(0, "boom")
    world.inject(Delivery(out_ms=1_000), "get", of="a")
    a.stop()
    world.advance(10)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(2_000)
    assert (a.summary(*END_EVENTS), b.summary(*END_EVENTS)) == ([("interrupted", "stopping")], [("failed", None)])


def test_stop_during_an_outage_does_not_wait_for_the_scan_for_dead_runs():
    world = World()
    a = world.instance(without_catch_up())
    world.advance(1_000)
    world.cut()
    world.advance(3 * HEARTBEAT_MS)
    assert world.sent("scan")
    a.stop()
    world.advance(10)
    assert a.coordinator.is_drained()
