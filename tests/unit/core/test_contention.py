"""Instances that lose claims preview the next ones, and drop only those whose run exists."""

from collections import Counter

import pytest

from leaselib import At
from leaselib._engine.core.claims.previews import MAX_PREVIEWED_CLAIMS
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import MINUTE_MS, SLOT_MS, TAKEOVER_BOUND_MS

JOBS = [f"job{number}" for number in range(100)]
SLOW = Delivery(out_ms=1, back_ms=1)


def start(world, name, jobs=JOBS, workers=4, **options):
    specs = [spec(job, catch_up=0, **options) for job in jobs]
    return world.instance(*specs, name=name, workers=workers, share=None)


def cluster(names, **options):
    """Return a world in which the next slot of every job is `SLOT_MS`."""
    world = World()
    world.advance(30_000)
    world.delivery = lambda batch: SLOW
    for name in names:
        start(world, name, **options)
    return world


def behind_another_instance(jobs=JOBS, work_ms=0):
    """Return a world in which `a` starts every job before `b` gets to claim any."""
    world = cluster("a", jobs=jobs, workers=len(jobs))
    world.work = lambda instance, attempt: Work(work_ms)
    b = start(world, "b", jobs)
    world.advance(SLOT_MS - world.now_ms - 1)
    b.freeze(100)
    return world, b


def starts(world):
    events = [event for instance in world.instances.values() for event in instance.events("start")]
    return Counter((event.job, event.slot_ms) for event in events)


def once_each(*slots_ms):
    return Counter((job, slot_ms) for job in JOBS for slot_ms in slots_ms)


@pytest.mark.slow
@pytest.mark.parametrize("jitter", [0, 1])
def test_every_slot_runs_once_with_a_fraction_of_the_claims(jitter):
    world = cluster("abcdef", jitter=jitter)
    world.advance(2 * MINUTE_MS)
    assert starts(world) == once_each(SLOT_MS, SLOT_MS + MINUTE_MS)
    assert len(world.sent("claim")) < 2.5 * len(world.sent("finish"))
    assert not any(instance.events("skip") for instance in world.instances.values())


def test_single_instance_keeps_the_order_of_its_jobs_and_previews_nothing():
    world = cluster("a")
    world.advance(2 * MINUTE_MS)
    assert [request.job for request in world.sent("claim")] == JOBS * 2
    assert world.sent("preview") == []


@pytest.mark.slow
def test_instances_stop_competing_for_the_same_slots():
    world = cluster("abc")
    world.advance(MINUTE_MS)
    second_batches = {tuple(request.job for request in world.sent("claim", name)[4:8]) for name in "abc"}
    assert len(second_batches) == 3


@pytest.mark.slow
def test_preview_is_limited_and_travels_only_with_claims():
    jobs = [f"job{number}" for number in range(3 * MAX_PREVIEWED_CLAIMS)]
    world, _ = behind_another_instance(jobs)
    world.advance(1_000)
    previews = world.sent("preview", "b")
    assert max(len(request.body.slots) for request in previews) == MAX_PREVIEWED_CLAIMS
    assert {request.sent_ms for request in previews} <= {request.sent_ms for request in world.sent("claim", "b")}


@pytest.mark.slow
def test_slots_that_are_not_due_are_not_previewed():
    world = cluster("abc", jitter=1)
    world.advance(MINUTE_MS)
    assert {slot_ms for request in world.sent("preview") for _, slot_ms in request.body.slots} == {SLOT_MS}


def test_runs_that_were_never_claimed_are_taken_over_in_time():
    world, b = behind_another_instance(work_ms=10 * MINUTE_MS)
    world.advance(1_000)
    assert len(world.sent("claim", "b")) < len(JOBS) / 2
    assert set(b.coordinator._takeovers.live_runs) == set(JOBS)
    world.instances["a"].kill()
    world.work = lambda instance, attempt: Work()
    world.advance(TAKEOVER_BOUND_MS)
    assert Counter((event.job, event.slot_ms) for event in b.events("success")) == once_each(SLOT_MS)


@pytest.mark.slow
@pytest.mark.parametrize("error", [StoreError("timed out", transient=True), StoreError("malformed", job="job0")])
def test_failed_preview_drops_no_claim(error):
    world, _ = behind_another_instance()
    world.inject(Delivery(error=error, affects=lambda request: request.kind == "preview"), "preview")
    world.advance(30_000)
    assert world.sent("preview", "b")
    assert {request.job for request in world.sent("claim", "b")} == set(JOBS)


def test_claim_whose_response_was_lost_is_sent_again():
    world = cluster("a")
    world.advance(SLOT_MS - world.now_ms - 1)
    for job in JOBS[::2]:
        assert world.store.claim(job, from_ms(SLOT_MS), "token", "other").outcome == "won"
    world.inject(lost_response(), "preview", times=3)
    world.advance(20_000)
    assert starts(world) == Counter((job, SLOT_MS) for job in JOBS[1::2])


def test_store_without_previews_receives_every_claim():
    world, b = behind_another_instance()
    b.coordinator.core.settings.can_preview_claims = False
    world.advance(1_000)
    assert world.sent("preview") == []
    assert sorted(request.job for request in world.sent("claim", "b")) == sorted(JOBS)


@pytest.mark.slow
def test_stored_jobs_run_once_with_a_fraction_of_the_claims_and_are_unloaded():
    world = cluster("")
    instances = [world.instance(name=name, share=None) for name in "abcdef"]
    for instance in instances:
        instance.add_handler()
    for job in JOBS:
        world.store.put_job(job, "send", At(from_ms(SLOT_MS)))
    world.advance(MINUTE_MS)
    assert starts(world) == once_each(SLOT_MS)
    assert len(world.sent("claim")) < 3 * len(JOBS)
    assert not any(instance.coordinator.jobs for instance in instances)


def test_preview_does_not_revive_a_job_that_was_removed_meanwhile():
    world, b = behind_another_instance(JOBS[:12])
    while not world.sent("preview"):
        world.advance(1)
    for job in JOBS[:12]:
        b.remove(job)
    world.requests.clear()
    world.advance(MINUTE_MS)
    assert world.sent("claim", "b") == []


def test_instance_that_has_won_since_its_lost_claim_keeps_the_order_of_its_jobs():
    jobs = JOBS[:8]
    world = cluster("a", jobs=jobs, workers=len(jobs))
    a = world.instances["a"]
    world.advance(SLOT_MS - world.now_ms - 1)
    assert world.store.claim(jobs[0], from_ms(SLOT_MS), "token", "other").outcome == "won"
    assert world.store.finish(jobs[0], from_ms(SLOT_MS), "token", "success")
    world.advance(1_000)
    a.run_now(jobs[0])
    world.advance(MINUTE_MS)
    assert [event.job for event in a.events("start") if event.slot_ms == SLOT_MS + MINUTE_MS] == jobs
