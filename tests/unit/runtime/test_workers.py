"""Worker threads: their number, hung handlers, and failures to start a thread."""

import contextvars
import threading
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, StoredJob
from leaselib._engine.core import Timing
from leaselib._engine.runtime import workers
from leaselib._leases.requests import Finish
from tests.support.schedulers.runtime import WAIT_S, refuse_threads, run_once, started, thread_names
from tests.support.waiting import until


def test_start_raises_if_no_thread_can_be_started(monkeypatch):
    scheduler = Scheduler(MemoryStore())
    refuse_threads(monkeypatch, "scheduler")
    with pytest.raises(RuntimeError, match="can't start"):
        scheduler.start()
    assert not scheduler.health().started


def test_internal_error_during_a_run_fails_that_run(monkeypatch):
    monkeypatch.setattr("leaselib._engine.runtime.threaded_executor.capture_failure", lambda error: 1 / 0)
    with started() as app:
        app.run(lambda: int("no number"))
        until(lambda: len(app.events) == 2)
        assert (app.names(), app.scheduler.health().internal_errors) == (["start", "failed"], 1)


@pytest.mark.parametrize("prefix", ["worker", "beat"])
def test_attempt_without_a_thread_is_given_up_and_later_runs_start(prefix, monkeypatch, caplog):
    with started(max_workers=1, heartbeat=0.05, settings={"timing": Timing(poll_interval_ms=20)}) as app:
        with monkeypatch.context() as patch:
            refuse_threads(patch, prefix)
            app.run(lambda: None)
            app.wait("lost")
        assert app.scheduler.store.runs("job")[0].status == "running"
        # The instance soon tries to take its own run over, and that claim reserves the only thread for a round trip.
        # A scheduled run waits for the thread, whereas run_now() would return "busy".
        app.scheduler.add(lambda: None, At(datetime.now(UTC)), name="later", catch_up=60, jitter=0)
        until(lambda: app.names() == ["lost", "start", "success"])
        assert app.wait("success").job == "later"
    assert "Cannot start a thread for job 'job'" in caplog.text


def test_thread_count_does_not_exceed_max_workers_under_load():
    with started(max_workers=1, jitter=0) as app:
        for number in range(20):
            app.scheduler.add(lambda: None, Every(0.05), name=f"job{number}")
        app.wait("success", count=40)
        assert len(thread_names("worker")) == len(thread_names("beat")) == 1


def test_long_handlers_run_concurrently_after_short_ones():
    all_running = threading.Barrier(4, timeout=WAIT_S)
    with started(max_workers=3, jitter=0) as app:
        app.scheduler.add(lambda: None, Every(0.01), name="short")
        until(lambda: any(event.duration == 0 for event in app.named("success")), "a short run")
        app.scheduler.remove("short")
        together = At(datetime.now(UTC) + timedelta(milliseconds=200))
        for number in range(3):
            app.scheduler.add(all_running.wait, together, name=f"long{number}", catch_up=60)
        all_running.wait()
        until(lambda: sum(event.job != "short" for event in app.named("success")) == 3)


def test_idle_threads_exit_and_are_replaced():
    all_running = threading.Barrier(4, timeout=WAIT_S)
    with started(max_workers=3, settings={"worker_idle_s": 0.01}) as app:
        for cycle in range(2):
            for number in range(3):
                app.run(all_running.wait, f"job-{cycle}-{number}")
            assert len(thread_names("beat")) == 3
            all_running.wait()
            until(lambda: not thread_names("worker") and len(thread_names("beat")) == 1)


@pytest.mark.parametrize("cause", ["timeout", "cancel"])
def test_hung_handler_does_not_count_against_max_workers(cause):
    release = threading.Event()
    with started(max_workers=1, on_store_loss="continue") as app:
        app.run(lambda: release.wait(WAIT_S), lease=0.6, max_runtime=0.05 if cause == "timeout" else None)
        if cause == "cancel":
            app.scheduler.cancel("job")
        until(lambda: app.scheduler.health().handlers_hung == 1)
        assert app.scheduler.health().attempts_running == 1
        until(lambda: app.run(lambda: None, "other", replace=True) == "won")
        assert app.wait("success").job == "other"
        release.set()
        until(lambda: app.scheduler.health().handlers_hung == 0)


def test_handler_does_not_inherit_context_variables():
    request = contextvars.ContextVar("request")
    request.set("first request")
    assert run_once(lambda: request.get()).error.startswith("LookupError")


def test_stop_gives_up_an_attempt_that_gets_no_thread(monkeypatch, caplog):
    with started(lease=3_000, heartbeat=600, catch_up=60, jitter=0) as app:
        error = RuntimeError("can't start new thread")
        monkeypatch.setattr(app.engine._group, "spawn", mock.Mock(side_effect=error))
        app.scheduler.add(print, At(app.scheduler.store.now()), name="job")
        until(app.engine.attempts)
        assert app.scheduler.stop()
    assert "Lower max_workers" in caplog.text


def pretend_round_trips(monkeypatch, round_trip_ms):
    """Let the pause after a batch depend on this time, however fast the store is."""
    pause = workers.Workers.wait_for_quick_runs
    monkeypatch.setattr(workers.Workers, "wait_for_quick_runs", lambda self, _: pause(self, round_trip_ms))
    monkeypatch.setattr(workers, "MAX_END_WAIT_MS", round_trip_ms)


def test_quick_runs_that_started_together_end_in_one_batch_to_a_distant_store(monkeypatch):
    class CountingStore(MemoryStore):
        def execute(self, requests, timeout):
            if count := sum(isinstance(request, Finish) for request in requests):
                outcomes_per_batch.append(count)
            return super().execute(requests, timeout)

    outcomes_per_batch = []
    pretend_round_trips(monkeypatch, 4_000 * round(WAIT_S))
    with started(CountingStore(), max_workers=3, jitter=0) as app:
        app.scheduler.handler("work")(lambda ctx, seconds: ctx.sleep(seconds))
        app.scheduler.enqueue("work", kwargs={"seconds": 0})
        app.wait("success")
        now = At(datetime.now(UTC))
        app.scheduler.put_jobs(StoredJob(f"job{n}", "work", now, {"seconds": n % 3 / 200}) for n in range(6))
        app.wait("success", count=7)
    assert outcomes_per_batch == [1, 3, 3]


@pytest.mark.parametrize(
    ("earlier_run_s", "round_trip_ms"),
    [(None, 4_000 * round(WAIT_S)), (0, 40)],
    ids=["no run of the handler has ended", "its last run was quick"],
)
def test_long_run_holds_up_no_other_handler(earlier_run_s, round_trip_ms, monkeypatch):
    pretend_round_trips(monkeypatch, round_trip_ms)
    with started(max_workers=2, jitter=0) as app:
        app.scheduler.handler("sleep")(lambda ctx, seconds: ctx.sleep(seconds))
        app.scheduler.handler("other")(lambda: None)
        if earlier_run_s is not None:
            app.scheduler.enqueue("sleep", kwargs={"seconds": earlier_run_s})
            app.wait("success")
        long_job = app.scheduler.enqueue("sleep", kwargs={"seconds": 4 * WAIT_S})
        until(lambda: long_job in [event.job for event in app.named("start")])
        other_job = app.scheduler.enqueue("other")
        until(lambda: other_job in [event.job for event in app.named("success")])
