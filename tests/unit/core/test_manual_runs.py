"""Claims made by run_now."""

import pytest

from leaselib import At
from leaselib._engine.core import CodeJob
from leaselib._engine.core.shared_state import MAX_HUNG_HANDLERS
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import (
    LEASE_MS,
    MINUTE_MS,
    SLOT_MS,
    create_dead_run,
    create_finished_run,
    fail_requests,
    locked,
    outage_over_a_slot,
    without_catch_up,
)


def test_manual_run_uses_the_current_time_as_its_slot():
    world = World()
    a = world.instance(spec(catch_up=0, overlap="allow"))
    world.advance(1_234)
    a.run_now()
    world.advance(0)
    assert (a.manual_outcomes, a.summary()) == (["won"], [("start", "manual"), ("success", None)])
    assert world.run(START_MS + 1_234).status == "success"
    a.run_now()
    a.run_now()
    world.advance(0)
    assert [event.slot_ms - START_MS for event in a.events("start")] == [1_234, 1_235, 1_236], "slots must be unique"


@pytest.mark.parametrize("step_ms", [-(10**9), 10**9])
def test_clock_step_between_responses_in_the_same_millisecond_is_detected(step_ms: int):
    world = World()
    a = world.instance(spec(catch_up=0, overlap="allow"))
    world.advance(1_234)
    for moved_ms in (0, step_ms, 0):
        world.store_offset_ms += moved_ms
        a.run_now()
        world.advance(0)
    assert a.manual_outcomes == ["won", "late" if step_ms > 0 else "early", "won"]


def test_manual_run_without_a_free_worker_is_skipped_as_busy():
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(spec(), workers=1)
    world.advance(100)
    a.run_now()
    assert (a.manual_outcomes, a.summary("skip")) == (["busy"], [("skip", "busy")])


def test_manual_claim_with_a_lost_response_is_released_and_not_resent():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(1_000)
    world.inject(lost_response(100), "claim")
    a.run_now()
    world.advance(3_000)
    assert [str(outcome) for outcome in a.manual_outcomes] == ["timed out"]
    assert world.run(START_MS + 1_000).released is True
    assert len(world.sent("claim")) == 1
    assert a.summary("store_error", "store_ok") == [("store_error", "unreachable"), ("store_ok", None)]


@pytest.mark.parametrize("connected_before", [False, True])
def test_manual_run_fails_immediately_during_an_outage(connected_before: bool):
    world = World()
    if not connected_before:
        world.cut()
    a = world.instance(spec(every=3_600, catch_up=0))
    a.run_now()
    world.advance(10)
    world.cut()
    a.run_now()
    world.advance(10)
    a.run_now()
    won = 1 if connected_before else 0
    assert [type(outcome) for outcome in a.manual_outcomes[won:]] == [StoreError] * (3 - won)
    world.restore()
    world.advance(20_000)
    assert len(a.events("start")) == won, "none of them starts later"


def test_manual_run_after_an_outage_does_not_supersede_a_healthy_run():
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(spec(every=3_600, on_store_loss="continue"), name="a")
    world.advance(10)
    b = world.instance(spec(every=3_600, catch_up=0), name="b", share=0.0)
    world.advance(1_000)
    world.cut()
    world.advance(60_000)
    world.cut(of="a")
    while b.coordinator.health.failing_since_ms is not None:
        world.advance(10)
    b.run_now()
    world.advance(10)
    world.restore()
    world.advance(60_000)
    assert b.manual_outcomes == ["busy"]
    assert a.summary("lost", "success") == [("success", None)]


@pytest.mark.slow
@pytest.mark.parametrize("after_ms", [0, 10, 1_000, 3_000, 5_000])
@pytest.mark.parametrize("began_ms", [1_000, 16_000, 29_000])
def test_manual_run_on_an_instance_that_was_idle_during_an_outage_supersedes_nothing(began_ms: int, after_ms: int):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a, b = (world.instance(spec(every=86_400, catch_up=0, on_store_loss="continue"), name=name) for name in "ab")
    world.advance(10)
    a.run_now()
    world.advance(began_ms)
    world.cut()
    world.advance(26_000)
    world.cut(of="a")  # The runner reconnects later than the backup.
    world.advance(after_ms)
    b.run_now()
    world.advance(10)
    world.restore()
    world.advance(40_000)
    assert (a.events("lost"), b.events("start", "interrupted")) == ([], [])


def test_concurrent_manual_runs_do_not_wait_for_handlers():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    jobs = [without_catch_up(f"job{number}") for number in range(4)]
    a = world.instance(*jobs, workers=2)
    world.advance(1_000)
    for job in jobs:
        a.run_now(job.name)
    world.advance(0)
    assert sorted(a.manual_outcomes) == ["busy", "busy", "won", "won"]


def test_manual_run_that_yields_the_only_worker_to_a_due_slot_is_reported_as_an_overlap():
    world = World()
    a = world.instance(without_catch_up(jitter=10), workers=1)
    world.advance(61_000)
    a.run_now()
    world.advance(10)
    assert a.manual_outcomes == ["overlap"]
    assert a.summary("skip", "start") == [("skip", "overlap"), ("start", "scheduled")]


def test_manual_run_follows_a_due_slot_that_has_finished_elsewhere():
    world = World()
    a = world.instance(without_catch_up(jitter=10))
    world.advance(61_000)
    create_finished_run(world, SLOT_MS)
    a.run_now()
    world.advance(0)
    assert a.manual_outcomes == ["won"]


@pytest.mark.parametrize(("age_ms", "is_live"), [(0, True), (LEASE_MS, False)])
def test_refusal_says_that_a_run_is_still_running_only_if_it_has_a_lease(age_ms, is_live):
    world = World()
    a = world.instance(without_catch_up())
    world.advance(1_000)
    create_dead_run(world)
    world.advance(age_ms)
    a.run_now()
    world.advance(0)
    (skip,) = a.events("skip")
    assert (skip.reason, "still running" in str(skip.error)) == ("overlap", is_live)


@pytest.mark.parametrize(
    ("delivery", "outcome"), [(Delivery(back_ms=100), "overlap"), (lost_response(100), "timed out")]
)
def test_manual_claim_that_is_in_flight_at_a_stop_only_answers_its_caller(delivery, outcome):
    world = World()
    a = world.instance(without_catch_up())
    world.advance(1_000)
    create_dead_run(world)
    world.inject(delivery, "claim")
    a.run_now()
    world.advance(50)
    a.stop()
    world.advance(1_000)
    assert (list(map(str, a.manual_outcomes)), a.events("skip"), a.watched) == ([outcome], [], [])
    assert (len(world.sent("claim")), a.coordinator.is_drained()) == (1, True)


def test_manual_run_does_not_overtake_a_slot_whose_claim_has_failed():
    world = World()
    a = world.instance(without_catch_up())
    fail_requests(world, locked(), lambda request: request.kind == "claim")
    world.advance(60_200)
    world.restore()
    a.run_now()
    world.advance(5_000)
    assert (a.manual_outcomes, a.summary("start")) == (["overlap"], [("start", "scheduled")])


def test_manual_run_does_not_take_the_place_of_a_slot_in_the_same_millisecond():
    world = World()
    a = world.instance(without_catch_up(overlap="allow", jitter=2))
    world.advance(SLOT_MS - START_MS)
    a.run_now()
    world.advance(3_000)
    assert [(e.reason, e.slot_ms) for e in a.events("start")] == [("manual", SLOT_MS + 1), ("scheduled", SLOT_MS)]


def test_manual_run_is_refused_while_a_due_slot_is_deferred_after_an_outage():
    world, a = outage_over_a_slot()
    world.restore()
    world.advance(2_100)
    a.run_now()
    world.advance(0)
    assert (a.manual_outcomes, a.summary("skip")) == (["overlap"], [("skip", "overlap")])


def test_manual_run_lets_a_due_one_off_go_first():
    world = World()
    a = world.instance(spec(jitter=5)._replace(schedule=At(from_ms(SLOT_MS))))
    world.advance(MINUTE_MS + 1_000)
    a.run_now()
    world.advance(0)
    assert (a.manual_outcomes, a.summary("start")) == (["overlap"], [("start", "scheduled")])


def test_manual_run_follows_a_slot_that_was_left_to_other_instances_and_has_finished_there():
    world = World()
    a = world.instance(without_catch_up())
    a.coordinator.core.hung_handlers["job"] = MAX_HUNG_HANDLERS
    world.advance(MINUTE_MS + 1_000)
    create_finished_run(world, SLOT_MS)
    a.coordinator.core.hung_handlers.clear()
    a.run_now()
    world.advance(0)
    assert a.manual_outcomes == ["won"]


def test_single_run_of_a_new_process_has_the_time_of_the_store_as_its_slot():
    world = World()
    a = world.instance()
    a.decide(lambda now_ms: a.coordinator.run_detached(CodeJob(*spec()), now_ms))
    world.advance(0)
    assert (a.manual_outcomes, [event.slot_ms for event in a.events("success")]) == (["won"], [START_MS])
