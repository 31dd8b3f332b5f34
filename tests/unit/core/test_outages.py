"""Reporting of store outages, backoff, and the slots that fall into an outage."""

import itertools

import pytest

from leaselib.errors import StoreError
from tests.support.harness import DELIVERED, START_MS, Delivery, Work, World, lost_request, spec, transient_error
from tests.support.harness.core_scenarios import (
    ERROR_THEN_OK,
    SLOT_MS,
    hourly,
    outage_over_a_slot,
    store_events,
    without_catch_up,
)

WRITES = ("claim", "heartbeat", "finish", "release", "probe")


@pytest.mark.slow
@pytest.mark.parametrize("every", [10, 600, 86_400])
@pytest.mark.parametrize("refused", [(), WRITES], ids=["unreachable", "full"])
def test_outage_emits_one_error_and_a_prompt_store_ok(every: int, refused):
    """A full store still serves reads, which must not end the outage."""
    world = World()
    a = world.instance(spec(every=every, max_late=5))
    world.advance(5_000)
    world.cut(*refused)
    a.run_now()
    world.advance(3_600_000)
    assert store_events(a) == ERROR_THEN_OK[:1]
    world.restore()
    world.advance(2_100)
    assert store_events(a) == ERROR_THEN_OK
    assert (a.coordinator.health.failing_since_ms, a.free_workers) == (None, 4)


def test_backoff_doubles_up_to_two_seconds():
    world = World()
    world.instance(spec(every=10), share=1.0)
    world.advance(5_000)
    world.cut()
    world.advance(60_000)
    sent = sorted({request.sent_ms for request in world.requests if request.sent_ms > START_MS + 5_000})
    gaps = [later - earlier for earlier, later in itertools.pairwise(sent)]
    assert gaps[:6] == [100, 200, 400, 800, 1_600, 2_000]
    assert set(gaps[6:]) == {2_000}


def test_permanent_error_is_retried_with_long_backoff():
    world = World()
    a = world.instance(spec(every=10))
    world.advance(5_000)
    world.inject(Delivery(error=StoreError("no such table")))
    world.advance(120_000)
    assert [(event.reason, event.error) for event in a.events("store_error")] == [("permanent", "no such table")]
    assert 3 <= len(world.sent("probe")) <= 8


def test_claims_are_sent_one_at_a_time_until_one_succeeds():
    world = World()
    a = world.instance(*(spec(f"job{n}", every=10, catch_up=0) for n in range(4)))
    world.advance(5_000)
    world.inject(Delivery(out_ms=10, back_ms=10, error=transient_error("disk full")), "claim")
    world.advance(5_100)
    first = len(world.sent("claim"))
    world.advance(60_000)
    times = [request.sent_ms for request in world.sent("claim")[first:]]
    assert len(times) > 10
    assert all(later > earlier for earlier, later in itertools.pairwise(times))
    assert store_events(a) == ERROR_THEN_OK[:1]


def test_replica_shortage_is_one_outage_although_heartbeats_succeed():
    world = World()
    a = world.instance(spec(every=10, catch_up=0), spec("long", every=3_600), share=1.0)
    world.work = lambda instance, attempt: Work(900_000 if attempt.job.name == "long" else 10)
    world.advance(15_000)
    world.inject(
        Delivery(back_ms=300, error=StoreError("0 instead of 1 replicas", transient=True, unreplicated=True)),
        "claim",
        "probe",
    )
    world.advance(60_000)
    assert store_events(a) == ERROR_THEN_OK[:1]
    assert len([request for request in world.sent("claim") if request.sent_ms > START_MS + 15_000]) <= 2
    world.restore()
    world.advance(12_100)
    assert store_events(a) == ERROR_THEN_OK
    assert a.events("start")[-1].slot_ms == START_MS + 80_000
    assert a.events("lost") == []


def test_heartbeat_outage_ends_when_no_heartbeats_are_left():
    world = World()
    world.work = lambda instance, attempt: Work(12_000)
    a = world.instance(spec(every=3_600))
    world.advance(1_000)
    world.cut("heartbeat")
    world.advance(9_000)
    assert store_events(a) == ERROR_THEN_OK[:1]
    world.advance(5_000)
    assert store_events(a) == ERROR_THEN_OK
    assert a.summary("success", "lost") == [("success", None)]


def test_outage_ends_even_if_the_failed_query_is_obsolete():
    world = World()
    a = world.instance(spec(every=86_400, catch_up=0))
    world.advance(5_000)
    world.cut()
    a.add(spec("other", every=86_400, catch_up=0))
    world.advance(5_000)
    a.remove("other")
    world.restore()
    world.advance(3_000)
    assert store_events(a) == ERROR_THEN_OK
    poll_count = len(world.sent("find_jobs"))
    while len(world.sent("find_jobs")) == poll_count:  # Each poll has a ping of its own, so step between two polls.
        world.advance(10)
    ping_count = len(world.sent("ping"))
    a.wall_offset_ms += 3_600_000
    world.advance(1_100)
    assert len(world.sent("ping")) == ping_count + 1


def test_slots_missed_in_an_outage_become_one_skip_and_one_catch_up():
    world = World()
    a = world.instance(spec(max_late=30))
    world.advance(30_000)
    world.cut()
    world.advance(300_000)
    assert a.events("skip") == []
    world.restore()
    world.advance(5_000)
    assert [(event.slot_ms, event.reason, event.count) for event in a.events("skip")] == [(SLOT_MS, "missed", 4)]
    assert [(event.slot_ms, event.reason) for event in a.events("start")][1:] == [(START_MS + 300_000, "catch-up")]


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 4])
def test_slot_due_in_an_outage_is_caught_up_rather_than_skipped_as_busy(workers: int):
    world = World()
    a = world.instance(spec("often", every=7), spec("hourly", every=3_600), workers=workers)
    world.advance(3_590_000)
    world.cut()
    world.advance(100_000)
    world.restore()
    world.advance(20_000)
    assert [event.reason for event in a.events("start", "skip") if event.job == "hourly"][-1] == "catch-up"
    assert "busy" not in [event.reason for event in a.events("skip")]


def test_slots_start_immediately_after_an_outage_shorter_than_the_lease():
    world = World()
    a = world.instance(spec(every=10, catch_up=0))
    world.advance(9_000)
    world.cut()
    world.advance(3_000)
    world.restore()
    world.advance(2_000)
    assert a.summary("start") == [("start", "scheduled")]


@pytest.mark.slow
@pytest.mark.parametrize("permanent", [False, True])
def test_slots_resume_after_an_outage_even_if_state_queries_keep_failing(permanent: bool):
    world = World()
    b = world.instance(spec(every=10), name="b", share=None)
    world.advance(25_000)
    world.cut()
    world.advance(60_000)
    started = len(b.events("start"))
    unreadable = StoreError("reads of runs fail", transient=not permanent, job="job")
    world.delivery = lambda batch: Delivery(error=unreadable, affects=lambda request: request.kind == "states")
    world.advance(300_000)
    assert len(b.events("start")) - started >= 28


def test_outage_lasts_until_heartbeats_get_through_too():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600))
    world.advance(1_000)
    world.cut()
    world.advance(6_000)
    world.delivery = lambda batch: lost_request() if batch.channel == "heartbeat" else DELIVERED
    world.advance(5_000)
    assert store_events(a) == ERROR_THEN_OK[:1]
    world.restore()
    world.advance(3_000)
    assert store_events(a) == ERROR_THEN_OK


@pytest.mark.parametrize("channels", [("heartbeat",), ("main", "heartbeat")], ids=["heartbeats", "all requests"])
def test_short_outage_at_the_first_heartbeat_delays_no_slot(channels):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=10, overlap="allow"))
    world.advance(2_000)
    world.delivery = lambda batch: lost_request() if batch.channel in channels else DELIVERED
    world.advance(4_000)
    world.restore()
    world.advance(14_000)
    assert store_events(a) == ERROR_THEN_OK
    assert [at_ms - START_MS for at_ms, event in a.emitted if event.name == "start"] == [0, 10_000, 20_000]


def test_unanswered_poll_delays_a_slot_by_at_most_a_third_of_its_lease():
    def time_out(batch):
        world.restore()
        return lost_request(after_ms=batch.timeout_ms)

    world = World()
    a = world.instance(spec("hourly", every=3_600, catch_up=0), spec(every=10, lease=3, catch_up=0))
    world.advance(9_000)
    world.delivery = time_out
    world.advance(3_000)
    assert store_events(a) == ERROR_THEN_OK
    ((started_ms, start),) = (each for each in a.emitted if each[1].name == "start")
    assert start.slot_ms == START_MS + 10_000
    assert started_ms - start.slot_ms <= 1_000


def test_jobs_that_wait_for_a_worker_keep_their_order_through_an_outage():
    world = World()
    world.work = lambda instance, attempt: Work(5_000 if attempt.job.name == "job2" else 0)
    names = [f"job{number}" for number in range(8)]
    a = world.instance(*map(hourly, names), workers=1)
    world.advance(1_000)
    world.inject(lost_request(), times=1)
    world.advance(5_000)
    assert (store_events(a), [event.job for event in a.events("start")]) == (ERROR_THEN_OK, names)


def test_slots_of_an_outage_are_missed_rather_than_busy_although_no_worker_was_free():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(
        spec("long", every=3_600, on_store_loss="continue"), without_catch_up(every=10, max_late=5), workers=1
    )
    world.advance(11_000)
    world.cut()
    world.advance(10_000)
    world.restore()
    world.advance(8_000)
    assert [(event.reason, event.slot_ms - START_MS) for event in a.events("skip")] == [
        ("missed", 10_000),
        ("missed", 20_000),
    ]


def test_outage_does_not_end_while_the_claim_that_would_test_a_full_store_is_deferred():
    world, a = outage_over_a_slot()
    world.cut("claim")
    world.advance(15_000)
    assert store_events(a) == ERROR_THEN_OK[:1]


def test_first_claim_that_gets_through_ends_the_outage_and_the_others_start_together():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(*(without_catch_up(f"job{number}", every=10) for number in range(4)))
    world.advance(9_000)
    world.inject(lost_request(), "claim", times=1)
    world.advance(1_000)
    world.inject(Delivery(back_ms=100))
    world.advance(1_000)
    first_ms, *others_ms = (at_ms for at_ms, event in a.emitted if event.name == "start")
    assert others_ms == [first_ms + 100] * 3
