"""When an instance splits its threads between two batches. `tests/search/seeded_core` adds random faults."""

import pytest

from leaselib import At
from leaselib._engine.core import InstanceSettings, WorkerCapacity
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World, lost_request, lost_response

JOBS = 200


class Backlog(World):
    def __init__(self, threads=20, round_trip_ms=2, *, has_server=True, work_ms=0):
        super().__init__()
        self.batches, self.faults = [], {}
        self.work = lambda *_: Work(work_ms)
        self.normal = Delivery(out_ms=round_trip_ms // 2, back_ms=round_trip_ms // 2)
        self.delivery = self.record
        for number in range(JOBS):
            self.store.put_job(f"mail:{number}", "send", At(from_ms(START_MS)))
        self.a = self.instance(workers=InstanceSettings("a", WorkerCapacity(threads), has_server=has_server))
        self.a.add_handler()

    def record(self, batch):
        self.batches.append([request.kind for request in batch.requests])
        return self.faults.pop(len(self.claim_counts()), self.normal)

    def claim_counts(self):
        return [kinds.count("claim") for kinds in self.batches if "claim" in kinds]


def test_backlog_on_a_near_server_is_split_and_each_claim_has_a_free_thread():
    world = Backlog()
    for _ in range(200):
        world.advance(1)
        assert world.a.free_workers >= 0
    assert (max(world.claim_counts()[1:]), len(world.a.events("success"))) == (10, JOBS)
    assert world.a.overlaps["sent"] >= 10


@pytest.mark.parametrize(
    "setup", [{"threads": 19}, {"round_trip_ms": 20}, {"has_server": False}], ids=["few threads", "far", "SQLite"]
)
def test_batches_stay_whole_where_the_overlap_would_not_pay(setup):
    world = Backlog(**setup)
    world.advance(2_000)
    assert (world.a.overlaps, len(world.a.events("success"))) == ({}, JOBS)
    assert max(world.claim_counts()[1:]) == setup.get("threads", 20)


def test_long_runs_still_fill_every_thread():
    world = Backlog(work_ms=500)
    world.advance(700)
    assert (world.a.free_workers, len(world.a.events("start"))) == (0, 40)


@pytest.mark.parametrize("fault", [lost_request(after_ms=2), lost_response(after_ms=2)], ids=["request", "response"])
def test_outage_withholds_the_following_batch_and_costs_no_attempt(fault):
    world = Backlog()
    world.faults[5] = fault
    world.advance(20_000)
    assert world.a.overlaps["withheld"] == 1
    failed = [index for index, kinds in enumerate(world.batches) if "claim" in kinds][4]
    assert ("claim" in world.batches[failed + 1], "finish" in world.batches[failed + 1]) == (False, True)
    assert [event.attempt for event in world.a.events("success")] == [1] * JOBS


def test_jobs_are_loaded_in_large_queries_again_after_a_backlog():
    world = Backlog()
    world.advance(60_000)
    assert world.a.overlaps["sent"]
    world.requests.clear()
    world.a.decide(lambda _: [world.a.coordinator.refresh_job(f"mail:{number}") for number in range(JOBS)])
    world.advance(100)
    assert [len(request.body.jobs) for request in world.requests if request.is_load] == [JOBS]
