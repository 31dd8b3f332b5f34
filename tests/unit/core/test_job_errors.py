"""Store errors that affect a single job, such as locked or malformed records."""

import itertools

import pytest

from leaselib import At
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import (
    ERROR_THEN_OK,
    fail_requests,
    hourly,
    locked,
    started,
    store_events,
    without_catch_up,
)


def test_locked_job_is_retried_without_delaying_other_jobs():
    world = World()
    a = world.instance(spec("free", every=1, catch_up=0), spec("held", every=10, max_late=9, catch_up=0))
    world.advance(3_000)
    fail_requests(world, locked("held"), lambda request: request.job == "held")
    world.advance(13_000)
    world.restore()
    world.advance(2_500)
    assert [(event.job, event.name, event.reason) for event in a.events("store_error", "store_ok")] == [
        ("held", "store_error", "unreachable"),
        ("held", "store_ok", None),
    ]
    assert [event.slot_ms for event in a.events("start") if event.job == "held"] == [START_MS + 10_000]
    assert a.events("skip") == []
    starts = [event.slot_ms for event in a.events("start") if event.job == "free"]
    assert starts == list(range(START_MS + 1_000, START_MS + 18_001, 1_000))


def test_malformed_record_skips_only_the_slots_of_its_job():
    world = World()
    fail_requests(
        world, StoreError("malformed", job="bad"), lambda request: request.kind == "claim" and request.job == "bad"
    )
    a = world.instance(spec("bad", catch_up=0), spec("good", catch_up=0))
    world.advance(185_000)
    assert {event.job for event in a.events("success")} == {"good"}
    (reported,) = a.events("store_error", "store_ok")
    assert (reported.job, reported.reason, reported.slot_ms) == ("bad", "malformed", START_MS + 60_000)
    skipped = [(event.job, event.reason, event.slot_ms) for event in a.events("skip")]
    assert skipped == [("bad", "missed", START_MS + n * 60_000) for n in (1, 2)]
    assert (a.coordinator.health.failing_since_ms, a.free_workers) == (None, 4)


def test_takeover_of_a_malformed_run_is_dropped():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600), name="a")
    world.advance(0)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(10)
    a.kill()
    fail_requests(world, StoreError("malformed", job="job"), lambda request: request.kind == "claim")
    world.advance(120_000)
    assert (b.coordinator.jobs["job"].takeovers, b.summary()) == ({}, [("store_error", "malformed")])


@pytest.mark.parametrize("kind", ["heartbeat", "finish"])
def test_error_of_one_run_is_not_cleared_by_other_runs_of_the_job(kind: str):
    world = World()
    a = world.instance(spec(lease=120, heartbeat=5, overlap="allow", catch_up=0))
    world.work = lambda instance, attempt: Work(240_000 if kind == "heartbeat" else 5_000)
    world.advance(63_000)
    for _ in range(2):
        token = next(iter(a.coordinator.attempts)) if a.coordinator.attempts else None
        fail_requests(world, locked(), lambda request, token=token: request.kind == kind and request.token == token)
        world.advance(50_000)
        world.restore()
        world.advance(10_000)
    assert store_events(a) == ERROR_THEN_OK * 2
    assert {event.job for event in a.events("store_error", "store_ok")} == {"job"}
    assert a.events("lost") == []


def test_replica_shortage_of_one_job_leaves_heartbeats_and_other_jobs_working():
    world = World()
    a = world.instance(spec("short", every=20, overlap="allow", catch_up=0), spec("free", every=1), share=1.0)
    world.work = lambda instance, attempt: Work(30_000 if attempt.job.name == "short" else 0)
    world.advance(45_000)
    too_few = StoreError("0 instead of 1 replicas", transient=True, unreplicated=True, job="short")
    fail_requests(
        world, too_few, lambda request: request.job == "short" and request.kind in ("claim", "finish"), executed=True
    )
    world.advance(60_000)
    assert [(event.job, event.reason) for event in a.events("store_error", "store_ok")] == [("short", "unreachable")]
    assert len([request for request in world.sent("heartbeat") if request.job == "short"]) > 5
    world.restore()
    world.advance(30_000)
    assert store_events(a) == ERROR_THEN_OK
    starts = [event.slot_ms for event in a.events("start") if event.job == "free"]
    assert {later - earlier for earlier, later in itertools.pairwise(starts)} == {1_000}


@pytest.mark.parametrize("what", ["scan", "refresh"])
def test_successful_read_does_not_clear_a_claim_error(what: str):
    world = World()
    world.work = lambda instance, attempt: Work(33_000)
    a, b = (world.instance(spec(every=10, overlap="allow"), name=name, share=0.0) for name in "ab")
    world.advance(10_100)
    assert len(a.watched) + len(b.watched) == 2, "the runs of two slots"
    refused = StoreError("permission denied", transient=True, job="job")
    fail_requests(world, refused, lambda request: request.kind == "claim" and request.body.takeover_of is None)
    world.advance(10_000)
    if what == "refresh":
        for instance in (a, b):
            instance.coordinator.refresh_job("job")
    world.advance(20_000)
    assert [store_events(instance) for instance in (a, b)] == [ERROR_THEN_OK[:1]] * 2
    world.restore()
    world.advance(12_000)
    assert [store_events(instance) for instance in (a, b)] == [ERROR_THEN_OK] * 2


def test_error_of_a_removed_job_ends_with_its_last_run():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.work = lambda instance, attempt: Work(10_000)
    for error_count in (1, 2):
        world.advance(60_000 - world.now_ms % 60_000 + 2_000)
        assert len(a.coordinator.attempts) == 1
        a.remove()
        fail_requests(world, locked(), lambda request: request.kind == "finish")
        world.advance(12_000)
        assert len(a.events("store_error")) == error_count
        world.store.purge("job", force=True)
        world.restore()
        world.advance(10_000)
        assert len(a.events("lost")) == error_count
        a.add(spec(catch_up=0))
    assert store_events(a) == ERROR_THEN_OK * 2


def test_replaced_job_and_its_earlier_run_report_one_error():
    world = World()
    a = world.instance(spec(every=10, overlap="allow", catch_up=0))
    world.work = lambda instance, attempt: Work(25_000)
    world.advance(12_000)
    a.remove()
    a.add(spec(every=10, overlap="allow", catch_up=0))
    fail_requests(world, locked(), lambda request: request.job == "job")
    world.advance(13_000)
    world.restore()
    world.advance(20_000)
    assert store_events(a) == ERROR_THEN_OK


def test_store_is_not_down_while_only_the_claims_of_one_job_fail():
    world = World()
    fail_requests(world, locked("held"), lambda request: (request.kind, request.job) == ("claim", "held"))
    a = world.instance(hourly("held"), hourly("free"))
    world.advance(300)
    assert (started(a), a.coordinator.main.is_healthy) == (["free"], True)


def test_stored_jobs_run_although_the_only_job_in_code_is_malformed():
    world = World()
    fail_requests(world, StoreError("malformed", job="bad"), lambda request: request.job == "bad")
    world.store.put_job("job", "send", At(from_ms(START_MS)))
    a = world.instance(without_catch_up("bad"))
    a.add_handler()
    world.advance(2_000)
    assert [event.job for event in a.events("success")] == ["job"]


def test_store_is_not_down_if_the_write_of_one_job_lacks_replicas():
    world = World()
    a = world.instance(without_catch_up(), without_catch_up("other"))
    world.advance(1_000)
    too_few = StoreError("0 instead of 1 replicas", transient=True, unreplicated=True, job="job")
    world.inject(Delivery(error=too_few, executed=True), "claim", times=1)
    for name in ("job", "other"):
        a.run_now(name)
        world.advance(0)
    assert a.manual_outcomes == [too_few, "won"]
