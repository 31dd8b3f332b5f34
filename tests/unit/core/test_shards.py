"""An instance with several shards, of which one is slow, down or out of workers."""

import dataclasses

import pytest

from leaselib import At
from leaselib._engine.core import InstanceState, WorkerCapacity
from leaselib._engine.core.attendance import DOWNTIME_MS
from leaselib._engine.core.shared_state import MAX_HUNG_HANDLERS, SLOW_BATCH_MS
from leaselib._leases.metadata import RunRequest
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec, transient_error
from tests.support.harness.core_scenarios import (
    MINUTE_MS,
    SLOT_MS,
    fail_requests,
    hourly,
    locked,
    started,
    without_catch_up,
)

SHARD_DOWN = Delivery(back_ms=10, error=transient_error("node is down"), shard_error=True)


def two_shards(world, first_jobs, second_jobs, workers=4):
    state = InstanceState("a", WorkerCapacity(workers))
    return world.instance(*first_jobs, workers=state, shard="1"), world.instance(*second_jobs, workers=state, shard="2")


def test_each_hung_job_and_handler_is_listed_by_one_shard():
    first, second = two_shards(World(), [hourly("x")], [hourly("y")])
    first.coordinator.instance.hung_handlers.update(dict.fromkeys(["x", "y", "handler:send"], MAX_HUNG_HANDLERS))
    assert (first.coordinator.hung_jobs(), second.coordinator.hung_jobs()) == (["x", "handler:send"], ["y"])


def test_shard_is_not_down_while_only_some_of_its_requests_fail():
    world = World()
    fail_requests(world, locked("held"), lambda request: (request.kind, request.job) == ("claim", "held"))
    a = world.instance(hourly("held"), hourly("free"), shard="node")
    world.advance(300)
    assert (started(a), a.coordinator.main.is_healthy) == (["free"], True)


def test_worker_is_kept_only_briefly_for_a_shard_whose_batch_is_slow():
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    first, second = two_shards(world, [hourly("running"), hourly("waiting")], [], workers=1)
    world.advance(900)
    world.inject(Delivery(back_ms=4_000), of="a1")
    first.decide(lambda _: first.coordinator.refresh_job("running"))
    world.advance(50)
    second.add(without_catch_up("later", every=1))
    world.advance(SLOW_BATCH_MS - 100)
    assert started(second) == []
    world.advance(2_000)
    assert (len(started(first)), started(second)[:1]) == (1, ["later"])


def test_shard_whose_handler_is_at_its_limit_keeps_no_worker_from_another():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    for name in "xy":
        world.store.put_job(name, "send", At(from_ms(START_MS)))
    first, second = two_shards(world, [], [], workers=2)
    first.add_handler(max_workers=1)
    world.advance(100)
    second.add(hourly())
    world.advance(100)
    assert (len(started(first)), started(second)) == (1, ["job"])


def test_long_outage_of_one_shard_counts_as_downtime_for_its_jobs():
    world = World()
    slow_scans = {"lease": 600, "heartbeat": 100}
    once = spec(**slow_scans)._replace(schedule=At(from_ms(SLOT_MS)))
    first, _ = two_shards(world, [], [without_catch_up("other", every=3_600, **slow_scans)])
    first.add(once)
    world.advance(MINUTE_MS - 10)
    world.inject(SHARD_DOWN, of="a1")
    world.advance(DOWNTIME_MS + 1_000)
    world.restore()
    world.advance(10_000)
    assert first.summary("start", "skip") == [("skip", "missed")]


def test_outage_of_a_shard_is_not_reported_for_a_requested_run_that_it_ends():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(hourly("long"), without_catch_up(every=3_600), workers=1, shard="node")
    world.advance(100)
    world.store.send_request(UpdateJobMetadata.of("job", {"request:id": RunRequest(START_MS + MINUTE_MS).to_json()}))
    a.decide(lambda _: a.coordinator.refresh_job("job"))
    world.advance(100)
    assert a.coordinator.jobs["job"].run_requests
    world.inject(SHARD_DOWN)
    world.advance(15_000)
    assert {event.job for event in a.events("store_error")} == {"long"}


@pytest.mark.parametrize("transient", [False, True])
def test_error_of_a_probe_is_not_reported_for_a_job_that_was_removed_meanwhile(transient):
    world = World()
    world.inject(Delivery(back_ms=100, error=StoreError("refused", transient=transient, job="job")), "ping", times=1)
    a = world.instance(hourly(), hourly("other"), shard="node")
    world.advance(50)
    a.remove()
    world.advance(10_000)
    assert (a.events("store_error"), started(a)) == ([], ["other"])


def test_data_loss_of_a_job_is_reported_although_it_was_removed_during_its_claim():
    class NewEpochEachTime(Delivery):
        def execute(self, store, request):
            response = super().execute(store, request)
            if request.kind != "claim":
                return response
            return dataclasses.replace(response, job_epoch=f"{START_MS}-{request.sent_ms}")

    world = World()
    world.inject(NewEpochEachTime(back_ms=100), "claim")
    a = world.instance(without_catch_up(every=1), shard="node")
    world.advance(2_050)
    a.remove()
    world.advance(1_000)
    assert (a.summary("store_error"), a.free_workers) == ([("store_error", "reset")], 4)


def test_backlog_that_waits_on_a_slow_shard_is_scanned_once_per_round():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    first, second = two_shards(world, [hourly("long")], [], workers=1)
    first.add_handler()
    world.advance(100)
    for number in range(20):
        world.store.put_job(f"job{number:02}", "send", At(from_ms(START_MS)))
    for number in range(10):
        second.decide(lambda _, number=number: second.coordinator.refresh_job(f"job{number:02}"))
    world.advance(100)
    world.delivery = lambda batch: Delivery(back_ms=4_000 if batch.requests[0].instance == "a2" else 10)
    second.decide(lambda _: second.coordinator.refresh_job("job00"))
    world.requests.clear()
    world.advance(3_000)
    assert len([sent for sent in world.sent("find_jobs") if sent.body.index_name == "due"]) == 3


@pytest.mark.parametrize("delivery", [SHARD_DOWN, Delivery(back_ms=4_000)], ids=["down", "silent since the start"])
def test_stored_job_starts_although_the_first_shard_does_not_respond(delivery):
    world = World()
    if delivery.error is None:
        world.inject(delivery, of="a1")
    first, second = two_shards(world, [without_catch_up(every=1)], [])
    first.add_handler()
    world.advance(100)
    world.inject(delivery, of="a1")
    world.advance(1_000)
    world.store.put_job("stored", "send", At(from_ms(world.store_ms)))
    world.advance(2_000)
    assert started(second) == ["stored"]


def test_backlog_does_not_wait_for_the_jobs_that_a_slow_shard_is_loading():
    world = World()
    first, second = two_shards(world, [], [without_catch_up()], workers=1)
    world.advance(100)
    world.inject(Delivery(back_ms=4_000), of="a2")
    second.decide(lambda _: second.coordinator.refresh_job("job"))
    world.advance(SLOW_BATCH_MS + 1)
    for number in range(20):
        world.store.put_job(f"job{number:02}", "send", At(from_ms(START_MS)))
    first.add_handler()
    world.advance(100)
    assert len(started(first)) == 20


def test_backlog_on_a_shard_that_is_down_does_not_slow_the_jobs_of_another():
    world = World()
    world.work = lambda instance, attempt: Work(2_000 if attempt.job.name == "long" else 10)
    first, second = two_shards(world, [hourly("long")], [], workers=1)
    first.add_handler()
    world.advance(100)
    for name in (f"stuck:{number}" for number in range(8)):
        world.store.put_job(name, "send", At(from_ms(START_MS)))
        second.route_stored_job(name)
    world.advance(100)
    world.inject(SHARD_DOWN, of="a2")
    world.advance(2_000)
    for number in range(30):
        world.store.put_job(f"mail:{number}", "send", At(from_ms(world.store_ms)))
    world.advance(1_500)
    assert (len(started(first)), started(second)) == (1 + 30, [])


def test_data_loss_on_the_shard_of_the_entry_table_does_not_cost_another_shard_its_slot():
    class NewEpoch(Delivery):
        def execute(self, store, request):
            response = super().execute(store, request)
            return dataclasses.replace(response, epoch=f"{SLOT_MS + 500}-0") if request.kind == "claim" else response

    world = World()
    a = world.instance(without_catch_up(jitter=2), shard="node")
    world.inject(NewEpoch())
    world.advance(MINUTE_MS + 2_000)
    assert a.summary() == [("start", "scheduled"), ("success", None)]


def test_stored_jobs_run_although_the_only_job_in_code_of_the_shard_is_malformed():
    world = World()
    fail_requests(world, StoreError("malformed", job="bad"), lambda request: request.job == "bad")
    world.store.put_job("job", "send", At(from_ms(START_MS)))
    a = world.instance(without_catch_up("bad"), shard="node")
    a.add_handler()
    world.advance(2_000)
    assert [event.job for event in a.events("success")] == ["job"]


def test_shard_is_not_down_if_a_write_only_lacks_replicas():
    world = World()
    a = world.instance(without_catch_up(), without_catch_up("other"), shard="node")
    world.advance(1_000)
    too_few = StoreError("0 instead of 1 replicas", transient=True, unreplicated=True, job="job")
    world.inject(Delivery(error=too_few, executed=True), "claim", times=1)
    for name in ("job", "other"):
        a.run_now(name)
        world.advance(0)
    assert a.manual_outcomes == [too_few, "won"]
