"""Loading the state of jobs while they are removed, while queries fail and while batches are full."""

import pytest

from leaselib import At, Every, overview
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._engine.core.io import outbox
from leaselib._engine.core.jobs import loading
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import DELIVERED, START_MS, Delivery, Work, World, spec, transient_error
from tests.support.harness.core_scenarios import LEASE_MS, fail_requests, finish_run, hourly, locked, without_catch_up
from tests.support.harness.incidents import lost


class FailedAsAWhole(Delivery):
    """Fails a query for several jobs with a single error."""

    def failed_response(self, request, error, response):
        return error


def reload(instance, name="job"):
    instance.decide(lambda _: instance.coordinator.refresh_job(name))


def test_query_that_does_not_fit_into_a_batch_is_not_replaced_by_the_next(monkeypatch):
    monkeypatch.setattr(outbox, "MAX_QUEUED_PER_BATCH", 1)
    monkeypatch.setattr(loading, "MAX_JOBS_PER_QUERY", 1)
    world = World()
    a = world.instance(*map(hourly, "xyz"))
    world.advance(100)
    assert [event.job for event in a.events("start")] == ["x", "y", "z"]


def test_retry_for_a_job_that_was_removed_loads_nothing():
    world = World()
    fail_requests(world, locked(), lambda request: request.kind == "states")
    a = world.instance(hourly())
    world.advance(1_000)
    a.remove()
    world.advance(15_000)
    assert len(world.loads()) == 1


def test_query_that_fails_because_of_one_job_is_repeated_after_a_delay():
    world = World()
    world.inject(FailedAsAWhole(error=locked()), "states", times=1)
    a = world.instance(hourly())
    world.advance(2_000)
    assert [at_ms - START_MS for at_ms, event in a.emitted if event.name == "start"] == [Timing.request_retry_ms]


def test_jobs_are_loaded_as_soon_as_the_store_is_back():
    world = World()
    world.inject(Delivery(error=transient_error("connection reset")), "states", times=1)
    a = world.instance(*map(hourly, "xyz"))
    world.advance(500)
    assert ([event.job for event in a.events("store_error")], len(world.loads())) == ([None], 2)


@pytest.mark.parametrize("has_ended", [False, True])
def test_deleted_job_stays_loaded_only_while_its_run_needs_a_takeover(has_ended):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    world.store.put_job("job", "send", At(from_ms(START_MS)))
    runner = world.instance(name="runner")
    runner.add_handler()
    world.advance(100)
    runner.kill()
    world.store.delete_job("job")
    busy = world.instance(hourly("other"), workers=1)
    busy.add_handler()
    world.advance(LEASE_MS + 2_000)
    claim = busy.coordinator.jobs["job"].takeovers[START_MS]

    world.store.pause(handler="send")  # This concerns only new runs.
    world.advance(2_000)
    if has_ended:
        finish_run(world, START_MS)
    reload(busy)
    world.advance(10)
    assert ("job" in busy.coordinator.jobs, claim.withdrawn) == (not has_ended, has_ended)


@pytest.mark.parametrize(("error", "outcome"), [(locked(), "busy"), (StoreError("malformed", job="job"), "won")])
def test_manual_run_does_not_wait_for_a_job_that_cannot_be_loaded(error, outcome):
    world = World()
    fail_requests(world, error, lambda request: request.kind == "states")
    a = world.instance(without_catch_up())
    world.advance(1_000)
    a.run_now()
    world.advance(500)
    assert a.manual_outcomes == [outcome]


@pytest.mark.parametrize("manual_ms", [100, 20_000])
def test_manual_run_hides_no_waiting_slot_after_a_failed_read(manual_ms):
    def work(instance, attempt):
        if attempt.record.reason == "manual":
            return Work(manual_ms)
        return Work(7_000 if attempt.record.slot_ms == START_MS + 10_000 else 0)

    world = World()
    world.work = work
    a = world.instance(spec(every=5))
    world.advance(7_000)
    a.freeze(19_000)  # The slot :10 starts at :26, and three more wait behind it.
    world.advance(20_000)
    fail_requests(world, locked(), lambda request: request.is_load)
    world.advance(6_500)
    a.run_now()
    world.advance(500)
    world.restore()
    world.advance(60_000)
    accounted = {*lost(world), *(event.slot_ms for event in a.events("success"))}
    assert {START_MS + 15_000, START_MS + 20_000, START_MS + 25_000} <= accounted


def test_new_schedule_is_found_by_the_periodic_refresh_if_the_audit_log_cannot_be_read():
    world = World()
    settings = InstanceSettings("a", WorkerCapacity(4), Timing(job_refresh_interval_ms=10_000))
    a = world.instance(without_catch_up(every=3_600), workers=settings)
    world.advance(1_000)
    fail_requests(world, locked(), lambda request: request.kind == "list_entries")
    world.store.reschedule("job", Every(20))
    world.advance(20_000)
    assert [event.slot_ms for event in a.events("start")] == [START_MS + 20_000]


def test_malformed_record_is_reported_although_the_store_fails_later_in_the_same_batch():
    class MalformedAndThenDown(Delivery):
        def error_of(self, request):
            return StoreError("malformed", job="job") if request.is_load else transient_error("connection reset")

    world = World()
    a = world.instance(without_catch_up())
    world.advance(1_000)
    world.inject(MalformedAndThenDown())
    a.freeze(5_000)  # The query then shares its batch with the polls.
    reload(a)
    world.advance(6_000)
    assert [(event.job, event.reason) for event in a.events("store_error")] == [
        (None, "unreachable"),
        ("job", "malformed"),
    ]


def test_instance_without_the_handler_keeps_the_reason_why_a_job_cannot_run():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS)), kwargs={"unknown": 1})
    world.instance().add_handler(function=lambda: None)
    other = world.instance(name="other")
    other.add_handler("sync")
    world.advance(100)
    reload(other)
    world.advance(100)
    (view,) = overview(world.store, ["job"])
    assert "unknown" in str(view.unrunnable)


def test_record_that_names_a_handler_but_has_no_definition_is_left_alone():
    world = World()
    world.store.put_job("job", "send", At(from_ms(START_MS)))
    world.store.send_request(UpdateJobMetadata.of("job", {"version": None, "stored": None}))
    before = dict(world.metadata())
    a = world.instance()
    a.add_handler()
    world.advance(100)
    assert (a.events(), a.warnings, world.metadata()) == ([], [], before)


def test_warnings_about_jobs_that_cannot_run_end_when_they_say_so(monkeypatch):
    monkeypatch.setattr(loading, "MAX_REPORTED_PROBLEMS", 2)
    world = World()
    for name in "xyz":
        world.store.put_job(name, name, At(from_ms(START_MS)), kwargs={f"unknown_{name}": 1})
    a = world.instance()
    for name in "xyz":
        a.add_handler(name, lambda: None)
    world.advance(100)
    assert [warning.rpartition(". ")[2] for warning in a.warnings] == [
        "Further warnings with the same cause are omitted.",
        "Further warnings of this kind are omitted.",
    ]


@pytest.mark.parametrize("failed_reads", [0, 1, 3])
def test_stored_job_continues_although_reads_fail_after_the_clock_is_set_back(failed_reads):
    world = World()
    a = world.instance()
    a.add_handler()
    world.store.put_job("job", "send", Every(60))
    world.store_offset_ms = 6 * 3_600_000
    world.advance(90_000)
    failures = []

    def deliver(batch):
        if len(failures) < failed_reads and any(request.is_load for request in batch.requests):
            failures.append(batch)
            return Delivery(error=locked(), affects=lambda request: request.is_load)
        return DELIVERED

    world.delivery = deliver
    world.store_offset_ms = 0
    world.advance(240_000)
    assert len(failures) == failed_reads
    assert 0 <= world.store_ms - a.events("success")[-1].slot_ms <= 61_000


@pytest.mark.parametrize(("error", "reports"), [(StoreError("malformed", job="job"), 1), (locked(), 0)])
def test_stored_job_that_cannot_be_loaded_is_reported_once_unless_the_error_is_transient(error, reports):
    world = World()
    world.store.put_job("job", "send", Every(10))
    fail_requests(world, error, lambda request: request.is_load)
    a = world.instance()
    a.add_handler()
    world.advance(90_000)
    assert "cannot be loaded" in a.warnings[0]
    assert [(event.job, event.reason) for event in a.events("store_error")] == [("job", "malformed")] * reports
