"""A process that cannot start threads says so, and catches up by itself when it can again."""

import threading

import pytest

from leaselib import At
from leaselib._engine.core import Timing
from leaselib._engine.runtime.workers import Workers
from tests.support.schedulers.runtime import WAIT_S, refuse_threads, started
from tests.support.waiting import until

TIMING = Timing(poll_interval_ms=50)


def fail():
    raise ValueError


@pytest.mark.parametrize("thread", ["events", "alerts"])
def test_failure_is_reported_when_a_brief_shortage_ends(monkeypatch, caplog, thread):
    subjects = []
    refuse_threads(monkeypatch, thread)
    with started(settings={"timing": TIMING, "stall_ms": 60_000}) as app:
        app.scheduler.on_problem(lambda subject, text: subjects.append(subject))
        app.run(fail)
        until(lambda: not app.engine.attempts() and app.scheduler.health().thread_error)
        assert not app.scheduler.health().stalled
        monkeypatch.undo()
        until(lambda: subjects and app.named("failed"))
        until(lambda: app.scheduler.health().thread_error is None)
    assert subjects == ["job failed (ValueError)"]
    assert caplog.text.count("A thread could not be started") == 1


def test_thread_that_starts_at_the_second_try_is_no_problem(monkeypatch):
    def refuse_once(thread):
        monkeypatch.undo()
        raise RuntimeError("can't start new thread")

    with started() as app:
        with app.engine.lock:
            monkeypatch.setattr(threading.Thread, "start", refuse_once)
            app.engine.warn("This needs the thread for events.")
            assert threading.Thread.start is not refuse_once, "The first try has not been refused."
        app.run(lambda: None)
        app.wait("success")
        health = app.scheduler.health()
    assert (health.internal_errors, health.thread_error) == (0, None)


@pytest.mark.parametrize("thread", ["worker", "beat"])
def test_instance_that_gave_up_a_run_is_stalled_until_it_can_start_a_thread(monkeypatch, thread):
    refuse_threads(monkeypatch, thread)
    with started(settings={"timing": TIMING, "stall_ms": 200}) as app:
        app.run(fail, lease=600, heartbeat=0.1)
        app.wait("lost")
        until(lambda: app.scheduler.health().stalled)
        assert app.scheduler.health().thread_error == "can't start new thread"
        monkeypatch.undo()
        until(lambda: app.scheduler.health().thread_error is None and not app.scheduler.health().stalled)


def test_shortage_ends_when_a_thread_becomes_free_although_no_other_can_start(monkeypatch):
    release = threading.Event()
    with started(settings={"timing": TIMING}) as app:
        app.run(lambda: release.wait(WAIT_S), "busy")
        app.wait("start")
        refuse_threads(monkeypatch, "worker")
        app.run(fail, lease=600, heartbeat=0.02)
        until(lambda: app.scheduler.health().thread_error)
        release.set()
        until(lambda: app.scheduler.health().thread_error is None)


@pytest.mark.parametrize("extra_pause_s", [0, 0.2])
def test_shortage_ends_when_a_waiting_run_gets_the_last_possible_thread(monkeypatch, extra_pause_s):
    def start_last_thread(thread):
        start(thread)
        if thread.name.startswith("leaselib-worker"):
            refuse_threads(monkeypatch, "worker")

    start, pause = threading.Thread.start, Workers._wait_for_awaited
    # A longer pause after a batch lets the thread start, and take its run, during that pause.
    monkeypatch.setattr(Workers, "_wait_for_awaited", lambda self, seconds: pause(self, seconds + extra_pause_s))
    refuse_threads(monkeypatch, "worker")
    with started(settings={"timing": TIMING}, lease=600, catch_up=60, jitter=0) as app:
        app.run(fail, heartbeat=0.02)
        app.wait("lost")
        app.scheduler.add(lambda ctx: ctx.signal.wait(), At(app.scheduler.store.now()), name="long")
        until(app.engine.attempts, "the claim")
        monkeypatch.setattr(threading.Thread, "start", start_last_thread)
        app.wait("start")
        assert app.scheduler.health().thread_error is None
