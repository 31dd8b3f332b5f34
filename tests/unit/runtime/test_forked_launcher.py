"""Which schedulers run jobs on each side of a fork. The tests call the hooks, and test_launcher.py really forks."""

import signal
import threading

import pytest

from leaselib import Scheduler
from leaselib._engine.runtime.launcher import State
from leaselib._system.process import fork, fork_guard, registry, role
from leaselib._system.process.receipt import StartReceipt
from tests.support.hosts.fake_hosts import call_through
from tests.support.schedulers.runtime import RARELY, WAIT_S, started
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _restore_process(fake_host, monkeypatch):
    monkeypatch.setattr(role, "_master_pid", None)
    monkeypatch.setattr(role, "START_DELAY_S", 0.001)
    monkeypatch.setattr(fork, "_reset_pid", fork._reset_pid)
    monkeypatch.setattr(fork_guard, "_has_warned", set())
    monkeypatch.setattr(registry, "stores", registry.WeakRegistry())
    monkeypatch.setattr(StartReceipt, "expect", lambda _: None)  # Its thread would outlive the test.
    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGTERM, previous)


def become_master():
    call_through("tornado:fork", fork_guard.after_fork_in_parent)


def become_child():
    role._master_pid = None
    fork.reset_child()


def test_master_leaves_a_run_to_a_worker_with_a_name_of_its_own():
    runners = []
    scheduler = Scheduler("memory://", runner="web", catch_up=0, handle_sigterm=False)
    scheduler.add(lambda ctx: runners.append(ctx.runner), RARELY, name="job")
    become_master()
    with scheduler:
        assert (scheduler.run_now("job"), scheduler.runner) == ("won", None)
        become_child()
        assert until(lambda: runners) == [scheduler.runner]
    assert runners[0].startswith("web-")


def test_states_of_a_scheduler_that_starts_before_its_process_becomes_a_master():
    scheduler = Scheduler("memory://", handle_sigterm=False)
    launcher = scheduler._internals.process_launcher
    assert launcher.state is State.STOPPED
    with scheduler:
        assert launcher.state is State.RUNNING
        become_master()
        until(lambda: launcher.runtime.has_stopped)
        assert launcher.state is State.PENDING
    assert launcher.state is State.STOPPED


def test_scheduler_that_was_never_started_stays_so_in_the_master_and_its_workers():
    scheduler = Scheduler("memory://", handle_sigterm=False)
    for step in (become_master, become_child):
        step()
        assert not scheduler.health().started


def test_server_that_forks_during_a_stop_does_not_revive_the_scheduler():
    release = threading.Event()
    with started(stop_timeout=WAIT_S) as app:
        app.run(lambda: release.wait(WAIT_S))
        app.wait("start")
        stop = threading.Thread(target=app.scheduler.stop)
        stop.start()
        until(lambda: app.engine.stopping)
        become_master()
        assert app.scheduler._internals.process_launcher.state is State.STOPPING
        release.set()
        stop.join(WAIT_S)
        assert not app.scheduler.health().started


def test_child_of_a_handler_neither_starts_jobs_nor_handles_sigterm(monkeypatch):
    become_master()
    with Scheduler("memory://") as scheduler:
        monkeypatch.setattr(role, "_forked_by_handler", True)
        become_child()
        assert (scheduler.health().started, signal.getsignal(signal.SIGTERM)) == (False, signal.SIG_DFL)
