"""Heartbeats, the local lease deadline and checkpoints."""

import pytest

from leaselib._engine.core.attempts.leases import STALLED
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, lost_request, lost_response, spec
from tests.support.harness.core_scenarios import (
    DEADLINE_MS,
    END_EVENTS,
    HEARTBEAT_MS,
    LEASE_MS,
    locked,
    running_attempt,
    set_checkpoint,
    store_events,
)


@pytest.mark.parametrize(
    "delivery", [Delivery(back_ms=4_000), lost_response(4_000)], ids=["slow", "lost and sent again"]
)
def test_deadline_counts_from_the_last_acknowledged_send(delivery: Delivery):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    world.inject(delivery, "claim", times=1)
    a = world.instance(spec(every=3_600))
    world.advance(4_200)
    sent_ms = world.sent("claim")[-1].sent_ms
    assert a.true_ms(a.attempt().lease.deadline_ms) == sent_ms + DEADLINE_MS
    world.inject(Delivery(back_ms=4_000), "heartbeat")
    world.advance(9_000)
    assert a.true_ms(a.attempt().lease.deadline_ms) == sent_ms + HEARTBEAT_MS + DEADLINE_MS


def test_disconnected_runner_stops_before_the_takeover():
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=0))
    b = world.instance(spec(every=3_600), name="b", share=None)
    world.advance(12_000)
    world.inject(lost_request(100), of="a")
    world.advance(60_000)
    ((stopped_ms, _),) = a.signals.values()
    assert stopped_ms == START_MS + 10_000 + DEADLINE_MS
    assert next(at for at, event in b.emitted if event.name == "start") >= START_MS + 10_000 + LEASE_MS


def test_heartbeat_accepted_after_the_deadline_renews_the_lease():
    world, a, attempt = running_attempt(Work(40_000))
    world.cut()
    world.advance(DEADLINE_MS + 1_000)
    world.restore()
    world.advance(3_000)
    assert not attempt.is_expired(a.boot_ms)
    world.advance(20_000)
    assert a.summary(*END_EVENTS) == [("lost", "unreachable"), ("success", None)]


def test_continue_policy_reports_each_outage_without_aborting():
    world, a, _ = running_attempt(on_store_loss="continue")
    for _ in range(2):
        world.cut("heartbeat")
        world.advance(60_000)
        world.restore()
        world.advance(10_000)
    reported = [event.reason for event in a.events("store_error") if event.job == "job"]
    assert reported == ["unreachable"] * 2
    assert (a.signals, a.events("lost")) == ({}, [])


def test_checkpoint_is_sent_with_heartbeats_until_it_is_stored():
    world, a, attempt = running_attempt()
    set_checkpoint(a, attempt, "1")
    world.inject(lost_request(), "heartbeat", times=1)
    world.advance(3 * HEARTBEAT_MS + 1_000)
    assert [request.body.checkpoint for request in world.sent("heartbeat")] == ["1", "1", None, None]


@pytest.mark.parametrize("flush", [False, True])
def test_checkpoint_set_during_a_heartbeat_is_sent_with_the_next(flush: bool):
    world, a, attempt = running_attempt()
    world.inject(Delivery(out_ms=50, back_ms=50))
    set_checkpoint(a, attempt, "1", flush=True)
    world.advance(10)
    set_checkpoint(a, attempt, "2", flush=flush)
    world.advance(HEARTBEAT_MS)
    sent = [(request.sent_ms - START_MS, request.body.checkpoint) for request in world.sent("heartbeat")]
    assert sent == [(0, "1"), (100 if flush else HEARTBEAT_MS, "2")]
    assert attempt.checkpoint.saved_serial == (2 if flush else 1)


@pytest.mark.parametrize(
    "failure",
    [lost_request(), lost_request(5_000), Delivery(error=StoreError("wrong password"))],
    ids=["refused", "timeout", "permanent"],
)
def test_heartbeats_use_the_main_connection_while_their_own_is_down(failure):
    world, a, _ = running_attempt(Work(200_000, abort_delay_ms=0))
    world.delivery = lambda batch: failure if batch.channel == "heartbeat" else Delivery()
    world.advance(201_000)
    assert a.summary(*END_EVENTS) == [("success", None)]
    world.restore()
    world.advance(31_000)
    assert [name for name, _ in store_events(a)] == ["store_error", "store_ok"]


@pytest.mark.parametrize("stall_at_ms", [1_000, 5_010], ids=["between heartbeats", "during a heartbeat"])
def test_stall_is_attributed_to_the_process(stall_at_ms):
    world, a, _ = running_attempt()
    world.inject(Delivery(back_ms=50))
    world.advance(stall_at_ms)
    a.freeze(40_000)
    world.advance(41_000)
    assert [event.error for event in a.events("lost")] == [STALLED]
    assert store_events(a) == []


@pytest.mark.parametrize("failure", [lost_request(), Delivery(back_ms=60_000)], ids=["refused", "no response"])
def test_outage_is_not_attributed_to_the_process(failure):
    world, a, attempt = running_attempt()
    world.inject(failure)
    world.advance(40_000)
    assert [event.error for event in a.events("lost")] == [None]
    assert not attempt.lease.stalled


def test_outage_does_not_report_a_handler_as_lost_that_has_already_returned():
    world, a, _ = running_attempt(Work(1_000))
    world.inject(Delivery(error=locked(), affects=lambda request: request.kind == "finish"))
    world.advance(6_000)  # A heartbeat renews the lease while the outcome cannot be stored.
    world.cut()
    world.advance(27_000)
    world.restore()
    world.advance(3_000)
    assert a.summary("success", "lost") == [("success", None)]
