"""Worker threads: their number, hung handlers, and failures to start a thread."""

import contextvars
import threading
from datetime import datetime, timedelta, timezone
from unittest import mock

import pytest

from leaselib import At, Every, MemoryStore, Scheduler
from leaselib._core import Timing
from tests.support.runtime import WAIT_S, refuse_threads, run_once, started, thread_names
from tests.support.waiting import until


def test_start_raises_if_no_thread_can_be_started(monkeypatch):
    scheduler = Scheduler(MemoryStore())
    refuse_threads(monkeypatch, "scheduler")
    with pytest.raises(RuntimeError, match="can't start"):
        scheduler.start()
    assert not scheduler.health().started


def test_internal_error_during_a_run_fails_that_run(monkeypatch):
    monkeypatch.setattr("leaselib._runtime.threaded_executor.capture_failure", lambda error: 1 / 0)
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
        assert app.run(lambda: None, "later") == "won"
        until(lambda: app.names() == ["lost", "start", "success"])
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
        together = At(datetime.now(timezone.utc) + timedelta(milliseconds=200))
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


def test_stop_gives_up_an_attempt_that_gets_no_thread_at_interpreter_shutdown(monkeypatch, caplog):
    with started(lease=3_000, heartbeat=600, catch_up=60, jitter=0) as app:
        error = RuntimeError("can't create new thread at interpreter shutdown")
        monkeypatch.setattr(app.engine._group, "spawn", mock.Mock(side_effect=error))
        app.scheduler.add(print, At(app.scheduler.store.now()), name="job")
        until(app.engine.attempts)
        assert app.scheduler.stop()
    assert "Keep the main thread alive" in caplog.text
