"""Run requests and reruns."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import timedelta

import pytest

from leaselib import At, ConfigurationError, Every, MemoryStore, Scheduler, StoreError
from leaselib._leases.metadata import run_requests_of
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.manual_runs.refusals import MAX_PENDING_REQUESTS
from leaselib._util.clock import to_ms
from leaselib.testing import Simulation
from tests.support.records.instance_info import register_instance
from tests.support.schedulers.fast_polling import override_timing
from tests.support.schedulers.runtime import RARELY, WAIT_S
from tests.support.waiting import until


@contextmanager
def worker(store, jobs, **options):
    scheduler = Scheduler(store, catch_up=0, **options)
    override_timing(scheduler, action_poll_interval_ms=20, presence_debounce_ms=10)
    for name, func in jobs.items():
        scheduler.add(func, RARELY, name=name)
    with scheduler:
        until(lambda: all(scheduler.runner in [one.name for one in store.instances_with_job(job)] for job in jobs))
        yield scheduler


def add_run(store, status, *, ago_s):
    slot = store.now() - timedelta(seconds=ago_s)
    assert store.claim("job", slot, f"token-{ago_s}", "api-1", max_late=3600, lease=600).outcome == "won"
    if status != "running":
        store.finish("job", slot, f"token-{ago_s}", status)
    return slot


def wait_for_end(store, run):
    until(lambda: store.get(run.job, run.slot).ended_at, "the end of the run")


def requests_of(store):
    return run_requests_of(store.job_states(["job"], 0)["job"].metadata)


def test_simultaneous_callers_each_get_their_own_run():
    store, slots = MemoryStore(), []
    jobs = {"job": lambda ctx: slots.append(ctx.slot)}
    with worker(store, jobs, overlap="allow"), worker(store, jobs, overlap="allow"), ThreadPoolExecutor(12) as pool:
        given = list(pool.map(lambda _: store.run_now("job").slot, range(12)))
        until(lambda: len(slots) == 12)
    assert sorted(given) == sorted(set(slots))
    assert requests_of(store) == {}


def test_rerun_defaults_to_the_latest_failure_and_leaves_it_unchanged():
    store, slots = MemoryStore(), []
    add_run(store, "failed", ago_s=30)
    failed = add_run(store, "failed", ago_s=20)
    add_run(store, "success", ago_s=10)
    original = store.get("job", failed)
    with worker(store, {"job": lambda ctx: slots.append(ctx.slot)}) as scheduler:
        first = scheduler.rerun("job", reason="bank is back", actor="ann")
        wait_for_end(store, first)
        second = store.rerun("job", first.slot)
        wait_for_end(store, second)
    assert [first.rerun_of, second.rerun_of] == slots == [failed, failed]
    assert store.get("job", failed) == original
    entry = store.audit_log()[-1]
    assert (entry.action, entry.slot, entry.actor, entry.reason) == ("rerun", failed, "ann", "bank is back")


def test_repeated_rerun_moves_on_from_a_slot_that_it_has_repaired():
    store, slots = MemoryStore(), []
    older, newer = (add_run(store, "failed", ago_s=ago_s) for ago_s in (30, 20))

    def fail_once(ctx):
        slots.append(ctx.slot)
        assert len(slots) > 1

    with worker(store, {"job": fail_once}):
        for _ in range(3):
            wait_for_end(store, store.rerun("job"))
        with pytest.raises(StoreError, match="no unsuccessful run that still needs a rerun"):
            store.rerun("job")
    assert slots == [newer, newer, older]


def test_empty_slot_is_refused_instead_of_rerunning_the_latest_failure():
    store = MemoryStore()
    failed_slot = add_run(store, "failed", ago_s=60)
    with worker(store, {"job": lambda: None}), pytest.raises(ValueError, match="Cannot parse ''"):
        store.rerun("job", "")
    assert [run.slot for run in store.runs("job")] == [failed_slot]


def test_rerun_refuses_unknown_and_unfinished_runs():
    store = MemoryStore()
    running = add_run(store, "running", ago_s=10)
    refusals = {None: "no unsuccessful run", running: "has not finished", store.now(): "has no run for slot"}
    for slot, message in refusals.items():
        with pytest.raises(StoreError, match=message):
            store.rerun("job", slot)
    assert store.audit_log() == []


def test_missed_one_off_can_be_rerun():
    scheduler, calls = Scheduler(MemoryStore()), []
    scheduler.handler("remind")(lambda ctx, user: calls.append((ctx.slot, user)))
    with Simulation(scheduler) as simulation:
        slot = simulation.now - timedelta(hours=1)
        scheduler.put_job("job", "remind", At(slot), kwargs={"user": 42}, max_late=1)
        simulation.advance(seconds=1)
        assert calls == []
        assert scheduler.rerun("job").rerun_of == slot
    assert calls == [(slot, 42)]


def test_lost_slot_can_be_rerun_after_its_job_has_become_a_waiting_one_off():
    scheduler, calls = Scheduler(MemoryStore()), []
    scheduler.handler("report")(lambda ctx: calls.append(ctx.slot))
    with Simulation(scheduler) as simulation:
        lost_slot = simulation.now + timedelta(minutes=10)
        new_slot = simulation.now + timedelta(hours=1)
        scheduler.put_job("job", "report", Every(days=1, start=lost_slot), max_late=1, catch_up=0)
        simulation.freeze(15 * 60)
        simulation.advance(minutes=20)
        scheduler.put_job("job", "report", At(new_slot))
        assert calls == []
        scheduler.rerun("job", lost_slot)
        simulation.advance(hours=1)
    assert calls == [lost_slot, new_slot]


def test_rerun_is_for_the_named_slot_although_its_job_has_since_failed_as_a_one_off():
    scheduler, calls = Scheduler(MemoryStore()), []

    @scheduler.handler("report")
    def report(ctx):
        calls.append(ctx.slot)
        raise OSError("no printer")

    with Simulation(scheduler, raise_errors=False) as simulation:
        old_slot = simulation.now + timedelta(minutes=1)
        new_slot = simulation.now + timedelta(minutes=3)
        scheduler.put_job("job", "report", Every(days=1, start=old_slot))
        simulation.advance(minutes=2)
        scheduler.put_job("job", "report", At(new_slot))
        simulation.advance(minutes=2)
        scheduler.rerun("job", old_slot)
    assert calls == [old_slot, new_slot, old_slot]


def test_handed_over_run_refuses_a_request_even_if_overlaps_are_allowed():
    store = MemoryStore()
    register_instance(store, "api-1", {"job": {"schedule": "every 1 h", "overlap": "allow"}}, to_ms(store.now()))
    store.release("job", add_run(store, "running", ago_s=10), "token-10")
    with pytest.raises(StoreError, match="waiting for another instance to take it over"):
        store.run_now("job", wait=0.2)


def test_stored_job_without_its_handler_is_refused():
    store = MemoryStore()
    store.put_job("job", "remind", Every(hours=1))
    with pytest.raises(StoreError, match="No running instance has the handler 'remind'"):
        store.run_now("job")


@pytest.mark.slow
def test_pending_requests_are_limited_and_withdrawn_after_the_wait():
    store, release = MemoryStore(), threading.Event()

    def request(_):
        with pytest.raises(StoreError) as raised:
            store.run_now("job", wait=2)
        return str(raised.value)

    with worker(store, {"job": lambda: None, "long": lambda: release.wait(30)}, max_workers=1) as scheduler:
        scheduler.run_now("long")
        with ThreadPoolExecutor(MAX_PENDING_REQUESTS + 5) as pool:
            messages = list(pool.map(request, range(MAX_PENDING_REQUESTS + 5)))
        release.set()
        assert requests_of(store) == {}
    assert sum("pending run requests" in message for message in messages) == 5
    assert store.runs("job") == []


def test_submission_that_arrives_after_its_error_starts_nothing(monkeypatch):
    store, delayed = MemoryStore(), []
    send = store.send_batch

    def delay_submission(requests, timeout=5):
        if isinstance(requests[0], UpdateJobMetadata) and "request:" in requests[0].changes and not delayed:
            delayed.extend(requests)
            raise StoreError("timed out", transient=True)
        return send(requests, timeout)

    with worker(store, {"job": lambda: None}):
        monkeypatch.setattr(store, "send_batch", delay_submission)
        with pytest.raises(StoreError, match="timed out"):
            store.run_now("job")
        assert send(delayed) == [False]


def test_scheduler_that_is_not_started_sends_a_request():
    store, release = MemoryStore(), threading.Event()
    web = Scheduler(store)
    web.add(lambda: None, RARELY, name="job")
    with pytest.raises(ConfigurationError, match=r"No running instance has job 'job'.*call start\(\) first"):
        web.run_now("job")
    with worker(store, {"job": lambda: release.wait(WAIT_S)}):
        assert [web.run_now("job"), web.run_now("job")] == ["won", "overlap"]
        release.set()


def test_scheduler_runs_a_stored_job_on_request():
    scheduler, users = Scheduler(MemoryStore()), []
    scheduler.handler("remind")(lambda user: users.append(user))
    with Simulation(scheduler):
        scheduler.put_job("job", "remind", Every(days=10**4), kwargs={"user": 42})
        assert scheduler.run_now("job") == "won"
    assert users == [42]


def test_forwarded_run_emits_no_skip():
    store, release, skips = MemoryStore(), threading.Event(), []
    jobs = {"job": lambda: None, "long": lambda: release.wait(WAIT_S)}
    with worker(store, jobs, max_workers=1) as busy, worker(store, jobs, runner="idle"):
        busy.on("skip", skips.append)
        assert [busy.run_now("long"), busy.run_now("job")] == ["won", "won"]
        release.set()
    assert ([run.runner for run in store.runs("job")], skips) == (["idle"], [])
