"""Recording repairs and late successes while reads fail and other writers interfere."""

import pytest

from leaselib._leases.metadata import QUEUED_DEADLINE_MS, SINGLE_CALL_ID_PREFIX
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._leases.rules import MAX_KEPT_FAILURES
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Delivery, Work, World, spec
from tests.support.harness.core_scenarios import fail_requests, locked, running_attempt, without_catch_up
from tests.support.harness.incidents import Incident, lost, slot, start
from tests.support.records.stored_runs import run


@pytest.mark.parametrize(
    ("error", "is_recorded"),
    [(StoreError("malformed", job="job"), True), (locked(), False), (StoreError("wrong password"), False)],
    ids=["malformed run", "locked job", "outage"],
)
def test_ended_rerun_is_recorded_without_its_run_only_if_that_is_malformed(error, is_recorded):
    world = World()
    ended = [QUEUED_DEADLINE_MS, START_MS - 5, START_MS - 60_000]
    world.store.send_request(UpdateJobMetadata.of("job", {"request:id": ended}))
    fail_requests(world, error, lambda request: request.kind == "get")
    world.instance(without_catch_up())
    world.advance(31_000)
    assert ("request:id" not in world.metadata()) == is_recorded


def test_review_during_a_stop_sees_a_success_that_is_newer_than_the_single_call():
    job = Incident("code", 0, overlap="allow", max_late=1, catch_up=0)
    job.duration_ms = 150_000
    world = job.world
    single_call = {f"request:{SINGLE_CALL_ID_PREFIX}a": [QUEUED_DEADLINE_MS, None, slot(0)]}
    world.store.send_request(UpdateJobMetadata.of("job", single_call))
    world.advance(5_000)
    job.instance.stop()
    world.advance(slot(2) - 5_000 - world.now_ms)
    other = start(world, "code", "b", **job.options)
    world.advance(4_000)
    other.kill()
    world.advance(1_000)
    run(world.store, "job", overlap="allow")  # An instance runs slot 2, and dies before it records what that covers.
    assert (job.reruns, lost(world)) == ([0], [slot(0), slot(1)])
    world.advance(50_000)
    assert lost(world) == []


def closed_run_that_is_about_to_return():
    world, a, _ = running_attempt(Work(20_000), max_runtime=1, lease=6)
    world.instance(spec(every=3_600, max_attempts=1, lease=6), name="b")
    world.advance(19_999)
    assert world.metadata()["failures"] == [START_MS]
    return world, a


def test_late_success_is_recorded_although_another_failure_arrives_meanwhile():
    world, a = closed_run_that_is_about_to_return()
    world.inject(Delivery(out_ms=100), "update_metadata", times=1)
    world.advance(50)
    world.store.send_request(UpdateJobMetadata.of("job", {"failures": [START_MS, START_MS + 5]}))
    world.advance(1_000)
    assert world.metadata()["failures"] == [START_MS + 5]
    assert sum("needs no rerun" in warning for warning in a.warnings) == 1


def test_slot_stays_listed_if_the_job_cannot_be_read_after_its_late_success():
    world, a = closed_run_that_is_about_to_return()
    fail_requests(world, locked(), lambda request: request.kind == "states")
    world.advance(1_000)
    assert (world.metadata()["failures"], a.warnings) == ([START_MS], [])


def test_failed_slots_stay_listed_although_more_fail_than_the_record_can_name():
    world = World()
    world.work = lambda instance, attempt: Work(0, "boom")
    world.instance(spec(every=1, history_size=10))
    world.advance(MAX_KEPT_FAILURES * 1_000)
    assert sorted(lost(world) + world.metadata()["failures"]) == list(range(START_MS, world.now_ms + 1, 1_000))
