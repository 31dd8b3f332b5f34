"""How attempts start and end, including during a shutdown."""

import itertools

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import END_EVENTS, HEARTBEAT_MS, LEASE_MS, heartbeat_times, running_attempt


def test_attempt_past_its_deadline_does_not_start_and_is_taken_over_later():
    world = World()
    world.inject(Delivery(back_ms=28_000), "claim", times=1)
    a = world.instance(spec(every=3_600))
    world.advance(28_000)
    assert a.summary() == [("lost", "unreachable")]
    world.advance(2 * HEARTBEAT_MS)
    assert a.summary("start", "success") == [("start", "takeover"), ("success", None)]


def test_attempt_taken_over_before_its_claim_response_arrives_does_not_start():
    world = World()
    world.work = lambda instance, attempt: Work(60_000)
    world.inject(Delivery(back_ms=60_000), "claim", of="a")
    a = world.instance(spec(every=3_600))
    world.advance(10)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(61_000)
    assert b.summary("start") == [("start", "takeover")]
    assert a.summary() == [("lost", "unreachable")]
    assert a.watched == [START_MS]


@pytest.mark.parametrize(
    ("reason", "raises", "reported"),
    [
        (None, False, ("success", None)),
        (None, True, ("failed", None)),
        ("stopping", False, ("success", None)),
        ("stopping", True, ("interrupted", "stopping")),
        ("unreachable", False, ("success", None)),
        ("timeout", False, ("success", None)),
        ("timeout", True, ("failed", None)),
    ],
)
def test_outcome_depends_on_abort_reason_and_exception(reason, raises, reported):
    world, a, attempt = running_attempt(
        Work(26_000, "boom" if raises else None), max_runtime=20 if reason == "timeout" else None
    )
    if reason == "unreachable":
        world.cut()
        world.advance(25_500)
        world.restore()
    world.advance(START_MS + 25_500 - world.now_ms)
    if reason == "stopping":
        a.stop()
    assert attempt.abort.reason == reason
    world.advance(3_000)
    (event,) = a.events(*END_EVENTS)[-1:]
    assert (event.name, event.reason) == reported
    assert event.handed_over is (reported[0] == "interrupted")
    assert (event.error, event.duration_ms) == ("boom" if reported[0] == "failed" else None, 26_000)
    assert (world.run(START_MS).released, world.run(START_MS).status == reported[0]) == (
        event.handed_over,
        not event.handed_over,
    )


def test_error_text_is_truncated_to_the_stored_limit():
    world, a, _ = running_attempt(Work(10, "x" * 10_000 + "\0"))
    world.advance(10)
    assert len(world.run(START_MS).error) == len(a.events("failed")[0].error) == 4_096


def test_refused_finish_emits_lost_with_the_handler_error():
    world, a, attempt = running_attempt(Work(1_000, "boom"))
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(1_000)
    assert [(event.name, event.reason, event.error) for event in a.events(*END_EVENTS)] == [("lost", "refused", "boom")]


@pytest.mark.parametrize(
    ("work", "stop", "reported"),
    [(Work(1_000), False, "success"), (Work(9_000, abort_delay_ms=10), True, "interrupted")],
)
def test_resent_outcome_is_reported_once(work: Work, stop: bool, reported: str):
    """A resent release is refused if a backup has taken over, but the hand-over still happened."""
    world, a, _ = running_attempt(work)
    b = world.instance(spec(every=3_600), name="b", share=0.0)
    world.advance(990)
    world.inject(lost_response(6_000 if stop else 200), "finish", "release", of="a", times=2)
    if stop:
        a.stop()
    world.advance(30_000)
    assert [event.name for event in a.events(*END_EVENTS)] == [reported]
    assert b.summary("start") == ([("start", "hand-over")] if stop else [])


def test_finished_run_does_not_restart_after_a_long_outage():
    world, a, _ = running_attempt(Work(10_000))
    b = world.instance(spec(every=3_600), name="b")
    world.advance(9_000)
    world.cut()
    world.advance(2 * LEASE_MS)
    world.restore()
    world.advance(30_000)
    assert a.summary(*END_EVENTS) == [("success", None)]
    assert b.events("start") == []


def test_heartbeats_continue_while_a_finish_is_retried():
    world, a, _ = running_attempt(Work(2_000))
    b = world.instance(spec(every=3_600), name="b")
    world.cut("finish")
    world.advance(3 * LEASE_MS)
    gaps = [later - earlier for earlier, later in itertools.pairwise(heartbeat_times(world))]
    assert max(gaps) <= HEARTBEAT_MS
    world.restore()
    world.advance(5_000)
    assert (a.summary(*END_EVENTS), b.events("start")) == ([("success", None)], [])


def test_stop_hands_over_the_run_with_its_checkpoint():
    world, a, attempt = running_attempt(Work(60_000, abort_delay_ms=20))
    world.advance(1_000)
    a.decide(lambda now_ms: attempt.set_checkpoint('{"n": 1}', now_ms, flush=False))
    a.stop()
    world.advance(100)
    assert [(event.reason, event.handed_over) for event in a.events("interrupted")] == [("stopping", True)]
    b = world.instance(spec(every=3_600), name="b")
    world.advance(100)
    assert b.summary("start") == [("start", "hand-over")]
    assert world.run(START_MS).checkpoint == {"n": 1}


def test_unacknowledged_finish_is_reported_lost_at_the_stop_timeout():
    world, a, _ = running_attempt(Work(1_000))
    world.cut()
    world.advance(2_000)
    a.stop()
    world.advance(1_000)
    assert a.events(*END_EVENTS) == []
    a.abandon()
    world.advance(60_000)
    assert a.summary(*END_EVENTS) == [("lost", "unreachable")]


def test_handler_that_outlasts_stop_is_not_renewed_but_still_finishes():
    world, a, _ = running_attempt(Work(20_000))
    world.advance(1_000)
    a.stop()
    a.abandon()
    world.advance(30_000)
    assert heartbeat_times(world) == []
    assert world.run(START_MS).status == "success"
