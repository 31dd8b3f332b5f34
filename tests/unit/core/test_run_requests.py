"""Each run request starts one run, and no manual run displaces scheduled work."""

import pytest

from leaselib._engine.core.claims.slots import RETRY_MS
from leaselib._engine.core.jobs import run_requests
from leaselib._leases.metadata import QUEUED_DEADLINE_MS, RunRequest, run_requests_of
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import (
    MINUTE_MS,
    SLOT_MS,
    create_dead_run,
    fail_requests,
    finish_run,
    hourly,
    locked,
    running_attempt,
    without_catch_up,
)

POLL_MS = 3_000


def request_run(world, request_id="id", wait_ms=30_000, rerun_of_ms=None):
    request = RunRequest(world.store_ms + wait_ms, rerun_of_ms=rerun_of_ms)
    world.store.send_request(UpdateJobMetadata.of("job", {f"request:{request_id}": request.to_json()}))


def requested_slots(world):
    return [request.slot_ms for request in run_requests_of(world.metadata()).values()]


@pytest.mark.slow
@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_simultaneous_requests_each_get_a_run_of_their_own(overlap):
    world = World()
    world.work = lambda instance, attempt: Work(200)
    instances = [world.instance(without_catch_up(every=3_600, overlap=overlap), name=name) for name in "abc"]
    world.advance(1_000)
    for number in range(40):
        request_run(world, number)
    world.advance(MINUTE_MS)
    started = [event.slot_ms for instance in instances for event in instance.events("start")]
    assert sorted(started) == sorted(requested_slots(world))
    assert len(set(started)) == 40
    assert not any(instance.events("skip") for instance in instances)


def test_request_with_a_lost_claim_response_starts_one_run():
    world = World()
    a = world.instance(without_catch_up(every=3_600))
    world.inject(lost_response(), "claim", times=1)
    request_run(world)
    world.advance(MINUTE_MS)
    assert [event.slot_ms for event in a.events("success")] == requested_slots(world)


@pytest.mark.parametrize("cause", ["expired", "job removed"])
def test_request_that_waits_for_a_worker_can_lapse(cause):
    world = World()
    world.work = lambda instance, attempt: Work(20_000)
    a = world.instance(without_catch_up(every=3_600), spec("long", every=3_600), workers=1)
    world.advance(1_000)
    request_run(world, wait_ms=10_000 if cause == "expired" else 30_000)
    world.advance(2 * POLL_MS)
    if cause == "job removed":
        a.remove()
    world.advance(MINUTE_MS)
    assert [event.job for event in a.events("start")] == ["long"]


def test_rerun_keeps_its_link_through_a_takeover():
    world = World()
    world.work = lambda instance, attempt: Work(10 * MINUTE_MS)
    a = world.instance(without_catch_up(every=3_600))
    request_run(world, rerun_of_ms=START_MS - 3_600_000)
    world.advance(POLL_MS)
    a.kill()
    world.instance(without_catch_up(every=3_600), name="b")
    world.advance(MINUTE_MS)
    (run,) = world.store.runs("job")
    assert (run.attempt, run.rerun_of) == (2, from_ms(START_MS - 3_600_000))


@pytest.mark.parametrize("workers", [1, 4])
@pytest.mark.parametrize("how", ["run_now", "request"])
def test_slot_that_is_waiting_out_its_jitter_goes_first(how, workers):
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    a = world.instance(without_catch_up(jitter=20), share=1.0, workers=workers)
    world.advance(MINUTE_MS + 1_000)
    if how == "run_now":
        a.run_now()
    else:
        request_run(world)
    world.advance(30_000)
    assert world.run(SLOT_MS).status == "success"
    if how == "run_now":
        assert (a.summary("start"), a.manual_outcomes) == ([("start", "scheduled")], ["overlap"])
    else:
        assert a.summary("start", "skip") == [("start", "scheduled"), ("start", "manual")]
    assert a.free_workers == workers


def test_run_now_right_after_a_restart_lets_the_missed_slot_go_first():
    world = World()
    a = world.instance(spec(every=3_600))
    world.advance(1_000)
    a.stop()
    world.advance(3_700_000)
    b = world.instance(spec(every=3_600, jitter=5), name="b")
    b.run_now()
    world.advance(10_000)
    assert b.summary("start") == [("start", "catch-up")]


def test_request_goes_after_a_handed_over_run():
    world, a, _ = running_attempt(Work(5_000, abort_delay_ms=0))
    a.stop()
    world.advance(10)
    request_run(world)
    b = world.instance(spec(every=3_600, jitter=5), name="b")
    world.advance(20_000)
    assert b.summary("start") == [("start", "hand-over"), ("start", "manual")]


def test_cancel_just_before_a_stop_is_reported_as_a_failure():
    world, a, _ = running_attempt(Work(600_000, abort_delay_ms=0))
    world.store.cancel("job", actor="operator")
    a.stop()
    world.advance(10)
    assert a.summary("failed", "interrupted", "lost") == [("failed", "cancelled")]
    assert a.events("failed")[0].error == world.run(START_MS).error == "cancelled by operator"


def test_refused_request_starts_soon_after_the_run_in_its_way_ends():
    world = World()
    world.work = lambda instance, attempt: Work(100)
    a = world.instance(without_catch_up(every=3_600))
    world.advance(1_000)
    for request_id in "xyz":
        request_run(world, request_id)
    world.advance(3 * POLL_MS)
    first_ms, _, last_ms = (at_ms for at_ms, event in a.emitted if event.name == "start")
    assert last_ms - first_ms <= 2 * RETRY_MS
    assert a.coordinator.jobs["job"].run_requests == {}


def test_request_passes_its_thread_to_a_slot_that_no_longer_waits_for_a_run():
    world = World()
    world.work = lambda instance, attempt: Work(15_000)
    world.advance(MINUTE_MS + 1_000)
    create_dead_run(world)  # It starts after the next slot was due, so that slot waits for it.
    a = world.instance(hourly("first"), hourly("older"), spec(), workers=1)
    world.advance(1_000)
    finish_run(world, START_MS)
    request_run(world)
    world.advance(15_000)
    assert [(event.job, event.slot_ms) for event in a.events("start")] == [("first", START_MS), ("job", SLOT_MS)]


def queue_rerun(world, instance):
    request_run(world, "queued", QUEUED_DEADLINE_MS - world.store_ms, rerun_of_ms=START_MS - MINUTE_MS)
    instance.decide(lambda _: instance.coordinator.refresh_job("job"))


def test_request_waits_until_the_slots_of_a_downtime_are_recorded():
    world = World()
    first = world.instance(spec(), name="first")
    world.advance(1_000)
    first.kill()
    world.advance(3 * MINUTE_MS)
    request_run(world)
    a = world.instance(spec())
    world.advance(2_000)
    assert a.summary("skip", "start") == [("skip", "missed"), ("start", "catch-up"), ("start", "manual")]


def test_rerun_waits_while_a_slot_is_left_to_older_instances():
    world = World()
    first = world.instance(spec(), name="first")
    world.advance(1_000)
    first.kill()
    world.advance(MINUTE_MS)
    a = world.instance(without_catch_up(max_late=5))
    world.advance(100)
    queue_rerun(world, a)
    world.advance(6_000)
    assert a.summary("skip", "start") == [("skip", "missed"), ("start", "manual")]


def test_repair_of_a_covering_job_ends_the_jitter_of_a_due_slot():
    world = World()
    a = world.instance(without_catch_up(jitter=20, covers_missed=True), share=1.0)
    world.advance(MINUTE_MS + 1_000)
    queue_rerun(world, a)
    world.advance(100)
    assert world.run(SLOT_MS).status == "success"


@pytest.mark.parametrize("overlap", ["skip", "allow"])
def test_repair_of_a_covering_job_starts_no_run_if_the_running_one_succeeds(overlap):
    world, a, _ = running_attempt(Work(2_000), covers_missed=True, overlap=overlap)
    queue_rerun(world, a)
    world.advance(10_000)
    assert (a.summary("start"), requested_slots(world)) == ([("start", "catch-up")], [])


def test_caller_goes_first_although_the_queue_of_reruns_is_full(monkeypatch):
    monkeypatch.setattr(run_requests, "MAX_QUEUED_REQUESTS", 1)
    world = World()
    world.work = lambda instance, attempt: Work(2 * POLL_MS)
    a = world.instance(hourly("other"), without_catch_up(every=3_600), workers=1)
    world.advance(100)
    queue_rerun(world, a)
    world.advance(100)
    request_run(world)
    world.advance(2 * POLL_MS)
    assert [run.rerun_of for run in world.store.runs("job")] == [None]


def test_rerun_that_is_in_flight_is_not_withdrawn_for_a_caller():
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    a = world.instance(hourly("other"), without_catch_up(every=3_600, covers_missed=True), workers=1)
    world.advance(100)
    queue_rerun(world, a)
    world.advance(800)
    world.inject(Delivery(back_ms=200), times=1)  # The worker becomes free during this batch.
    a.decide(lambda _: a.coordinator.refresh_job("other"))
    world.advance(150)
    request_run(world)
    a.decide(lambda _: a.coordinator.refresh_job("job"))  # The next batch has this query, and then the rerun's claim.
    world.advance(5_000)
    assert (a.events("interrupted"), [event.job for event in a.events("success")]) == ([], ["other", "job", "job"])


def test_slot_keeps_its_claim_if_no_worker_is_free_to_send_it_early():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(hourly("other"), without_catch_up(jitter=20), share=1.0, workers=1)
    world.advance(MINUTE_MS + 1_000)
    job = a.coordinator.jobs["job"]
    claim = job.next_claim
    assert not claim.send_now(a.boot_ms)
    assert job.next_claim is claim
    assert not claim.withdrawn


def test_slot_that_was_given_a_worker_is_not_claimed_after_its_job_is_removed():
    world = World()
    a = world.instance(without_catch_up(jitter=20), share=1.0, workers=1)
    world.advance(MINUTE_MS + 1_000)
    assert a.coordinator.jobs["job"].next_claim.send_now(a.boot_ms)
    a.remove()
    world.advance(1_000)
    assert (world.sent("claim"), a.free_workers) == ([], 1)


def test_waiting_caller_is_served_while_a_slot_is_left_to_older_instances():
    world = World()
    first = world.instance(spec(), name="first")
    world.advance(1_000)
    first.kill()
    world.advance(MINUTE_MS)
    a = world.instance(without_catch_up(max_late=50))
    request_run(world, wait_ms=10_000)
    world.advance(10_000)
    assert a.summary("start") == [("start", "manual")]


def test_rerun_does_not_supersede_a_late_slot_while_the_job_cannot_be_read():
    world = World()
    world.work = lambda instance, attempt: Work(70_000 if attempt.job.name == "long" else 0)
    a = world.instance(hourly("long"), spec(), workers=1)
    world.advance(1_000)
    queue_rerun(world, a)
    world.advance(1_000)
    fail_requests(world, locked(), lambda request: request.kind == "states")
    world.advance(70_000)
    world.restore()
    world.advance(15_000)
    assert a.summary("start")[1:] == [("start", "scheduled"), ("start", "manual")]
