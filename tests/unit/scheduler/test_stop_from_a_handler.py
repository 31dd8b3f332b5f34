"""A handler's stop() does not wait for that handler, but run_forever() and any later stop() do."""

import gc
import sys
import threading
import weakref
from contextlib import contextmanager

import pytest

from leaselib import MemoryStore, Scheduler
from leaselib._leases.requests import Finish
from tests.support.schedulers.runtime import RARELY, WAIT_S, BlockingStore, refuse_threads, started
from tests.support.waiting import until


@contextmanager
def stopped_by_handler(store=None, *, timeout=None, then=lambda: None, **options):
    """Yield a scheduler whose handler has called stop(). The handler goes on once `app.release` is set."""

    def handler():
        app.results.append(app.scheduler.stop(timeout))
        app.release.wait(2 * WAIT_S)
        then()

    with started(store, **{"stop_timeout": 2 * WAIT_S, **options}) as app:
        app.release, app.results = threading.Event(), []
        app.run(handler)
        try:
            assert until(lambda: app.results, "stop() to return in the handler") == [True]
            yield app
        finally:
            app.release.set()


def wait_until_closed(app):
    until(lambda: app.engine.has_stopped, "the engine to close after the handler")


def in_thread(function):
    thread = threading.Thread(target=function, daemon=True)
    thread.start()
    return thread


def has_ended(thread):
    thread.join(WAIT_S)
    return not thread.is_alive()


@pytest.mark.parametrize(
    ("then", "event"),
    [(lambda: None, "success"), (lambda: 1 / 0, "interrupted"), (lambda: sys.exit(3), "interrupted")],
    ids=["returns", "raises", "exits"],
)
def test_instance_stops_after_the_outcome_of_the_caller(then, event):
    with stopped_by_handler(then=then) as app:
        assert not app.scheduler.health().started
        assert not app.engine.has_stopped
        app.release.set()
        assert app.scheduler.stop()
        assert [event.name for event in app.events] == ["start", "stopped", event]


def test_pending_events_are_delivered_before_the_call_returns_because_the_handler_may_end_the_process():
    def handler():
        app.scheduler.stop()
        seen_by_handler.extend(delivered)

    def slow_listener(event):
        until(lambda: app.engine.stopping, "the handler to call stop()")
        delivered.append(event.name)

    delivered, seen_by_handler = [], []
    with started() as app:
        for name in ("start", "stopped"):
            app.scheduler.on(name, slow_listener)
        app.run(handler)
        wait_until_closed(app)
        assert seen_by_handler == delivered == ["start", "stopped"]


def test_lease_of_the_caller_is_still_renewed():
    with stopped_by_handler(heartbeat=0.02) as app:
        (attempt,) = app.engine.attempts()
        deadline_ms = attempt.lease.deadline_ms
        until(lambda: attempt.lease.deadline_ms > deadline_ms + 40, "several renewals")


def test_caller_gets_the_same_result_again():
    with stopped_by_handler(then=lambda: app.results.append(app.scheduler.stop())) as app:
        app.release.set()
        wait_until_closed(app)
        assert app.results == [True, True]


def test_caller_may_stop_once_for_each_item_of_a_batch():
    # Forty calls would outlast the test if each took twice as long as the one before.
    with stopped_by_handler(then=lambda: [app.scheduler.stop() for _ in range(40)]) as app:
        app.release.set()
        assert app.wait("success", "lost").name == "success"


def test_later_stop_waits_for_two_callers():
    def handler():
        both_running.wait(WAIT_S)
        app.scheduler.stop()

    both_running = threading.Barrier(2)
    with started(stop_timeout=2 * WAIT_S) as app:
        app.run(handler, "first")
        app.run(handler, "second")
        wait_until_closed(app)
        assert [event.name for event in app.events] == ["start", "start", "success", "stopped", "success"]


@pytest.mark.parametrize("is_other_handler_stuck", [False, True])
def test_caller_that_returns_at_once_keeps_its_outcome_although_the_timeout_is_over(is_other_handler_stuck):
    release = threading.Event()
    with started(settings={"join_ms": 0}) as app:
        if is_other_handler_stuck:
            app.run(lambda: release.wait(WAIT_S), "stuck")
        app.run(lambda: app.scheduler.stop(timeout=0))
        wait_until_closed(app)
        assert [event.name for event in app.events if event.job != "stuck"] == ["start", "stopped", "success"]
        release.set()


@pytest.mark.parametrize(
    "limit", ["own timeout", "later stop", "second Ctrl-C", pytest.param("max_runtime", marks=pytest.mark.slow)]
)
def test_wait_for_a_stuck_caller_ends(monkeypatch, caplog, limit):
    monkeypatch.setattr("leaselib._engine.runtime.engine.LATE_RETURN_MS", 0)
    options = {"own timeout": {"timeout": 0.01}, "max_runtime": {"lease": 1, "max_runtime": 0.05}}.get(limit, {})
    with stopped_by_handler(settings={"join_ms": 0}, **options) as app:
        if limit == "later stop":
            assert app.scheduler.stop(timeout=0) is False
        if limit == "second Ctrl-C":
            app.scheduler._internals.cancel_wait()
        wait_until_closed(app)
        assert ("is hung" if limit == "max_runtime" else "still running after the stop timeout") in caplog.text
        assert app.scheduler.stop() is False


def test_later_stop_does_not_extend_the_wait_for_a_stuck_caller(monkeypatch):
    monkeypatch.setattr("leaselib._engine.runtime.engine.LATE_RETURN_MS", 0)
    # The later stop() begins within the handler's short timeout. Its own timeout is longer than `has_ended` waits.
    with stopped_by_handler(timeout=0.08, settings={"join_ms": 0}) as app:
        assert has_ended(in_thread(app.scheduler.stop))


def test_outcome_that_the_store_does_not_confirm_is_reported(caplog):
    with stopped_by_handler(BlockingStore(Finish), timeout=0.01, settings={"flush_ms": 50, "join_ms": 0}) as app:
        app.release.set()
        wait_until_closed(app)
        assert "finished work may be repeated" in caplog.text


def test_stop_of_a_restarted_scheduler_waits_for_the_earlier_caller():
    with stopped_by_handler() as app:
        app.scheduler.start()
        later_stop = in_thread(app.scheduler.stop)
        until(lambda: not app.scheduler.health().started, "the new instance to stop")
        assert later_stop.is_alive()
        app.release.set()
        assert has_ended(later_stop)
        assert app.scheduler.store.runs("job")[0].status == "success"


def test_scheduler_that_is_restarted_during_the_call_stays_under_control():
    restarts = []
    with started() as app:
        app.scheduler.on("stopped", lambda event: restarts or restarts.append(app.scheduler.start()))
        app.run(lambda: app.scheduler.stop())
        wait_until_closed(app)
        until(lambda: restarts, "the restart")
        assert app.scheduler.health().started
        assert app.run(lambda: None, "other") == "won"


def test_end_of_the_caller_leaves_a_restarted_scheduler_running(monkeypatch):
    cancelled_exit_hooks = []
    with stopped_by_handler() as app, monkeypatch.context() as patch:
        patch.setattr("leaselib._system.process.shutdown.cancel_stop_at_exit", cancelled_exit_hooks.append)
        app.scheduler.start()
        app.release.set()
        until(lambda: not app.scheduler._internals.process_launcher.finishing, "the first instance to stop")
        assert app.run(lambda: None, "other") == "won"
        assert not cancelled_exit_hooks


def test_stop_completes_if_no_thread_can_wait_for_the_caller(monkeypatch):
    refuse_threads(monkeypatch, "stop")
    with stopped_by_handler(settings={"join_ms": 0}) as app:
        assert app.engine.has_stopped
        app.release.set()
        app.wait("success")


def test_scheduler_can_be_collected_after_the_caller_has_ended():
    scheduler = Scheduler(MemoryStore())
    reference = weakref.ref(scheduler)
    scheduler.add(lambda: reference().stop(), RARELY, name="job")
    scheduler.start().run_now("job")
    del scheduler

    def is_collected():
        gc.collect()
        return reference() is None

    until(is_collected, "the scheduler to be collected")
