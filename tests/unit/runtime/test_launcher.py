"""Where and when a scheduler starts in a server that forks. The server, its threads and the engine are stand-ins."""

import logging
import math
import threading
from types import SimpleNamespace
from unittest import mock

import pytest

from leaselib import ConfigurationError, Every, Scheduler, SQLiteStore
from leaselib._process import receipt
from leaselib._runtime import launcher


class FakeEngine:
    def __init__(self, store, runner, application):
        self.runner = runner
        self.stopping = self.has_stopped = False
        self.handlers_ended = True
        self.add_job = mock.Mock()
        self.run_now = mock.Mock(return_value="won")
        self.attempts = list

    def stop(self, timeout_ms):
        self.stopping = self.has_stopped = True
        return True


class Server:
    """One process with the job "sync". Its threads run only when a test says so."""

    def __init__(self, monkeypatch):
        self.pid = 1
        self.threads = []
        self.role = mock.Mock(START_DELAY_S=0.001)
        self.role.is_task_process.return_value = self.role.has_forked_workers.return_value = False
        self.set_role(is_master=False)
        self.starting = mock.Mock()
        self.starting.is_disabled.return_value = self.starting.is_left_to_command.return_value = False
        self.starting.spawn_delayed_start = lambda start: self.spawn("start", start)
        threads = SimpleNamespace(spawn=self.spawn, spawn_without_waiting=self.spawn)
        stand_ins = {"role": self.role, "starting": self.starting, "fork": mock.Mock(), "shutdown": mock.Mock()}
        for name, value in {**stand_ins, "threads": threads, "_pending_starts": set()}.items():
            monkeypatch.setattr(launcher, name, value)
        for name, value in {"threads": threads, "os": SimpleNamespace(getpid=lambda: self.pid), "WAIT_S": 0}.items():
            monkeypatch.setattr(receipt, name, value)
        self.scheduler = Scheduler("memory://", runner="web")
        self.scheduler.add(lambda: None, Every(hours=1), name="sync")
        self.launcher = self.scheduler._internals.process_launcher
        self.launcher.runtime_factory = FakeEngine
        self.launcher.after_delayed_start = self.after_start = mock.Mock()

    def set_role(self, *, is_master):
        self.role.is_master.return_value = is_master
        self.role.start_delay_s.return_value = math.inf if is_master else 0

    def start_as_master(self):
        self.set_role(is_master=True)
        self.launcher.start()

    def fork(self):
        """Become a worker. Only the forking thread survives."""
        self.pid += 1
        self.threads.clear()
        self.set_role(is_master=False)
        self.launcher.after_fork()

    def spawn(self, name, target):
        self.threads.append((name, target))

    def thread_names(self):
        return [name for name, _ in self.threads]

    def run_threads(self, *, under_gevent=False):
        while self.threads:
            name, target = self.threads.pop(0)
            target(under_gevent=under_gevent) if name == "start" else target()


@pytest.fixture
def server(monkeypatch):
    server = Server(monkeypatch)
    yield server
    server.launcher.stop(0)


def test_master_runs_no_jobs_and_reports_once_that_no_worker_does(server, caplog):
    server.start_as_master()
    server.launcher.start()
    server.launcher.start_if_pending()
    assert server.launcher.runtime is None
    assert server.thread_names() == ["receipt"]
    server.run_threads()
    assert "No jobs run yet" in caplog.text


def test_fork_server_expects_no_worker_to_start(server, monkeypatch):
    monkeypatch.setattr(launcher, "is_fork_server", lambda: True)
    server.start_as_master()
    assert server.threads == []


@pytest.mark.parametrize("has_deferred_run", [False, True])
def test_stopped_master_still_expects_a_worker_only_for_a_deferred_run(server, caplog, has_deferred_run):
    server.start_as_master()
    if has_deferred_run:
        server.scheduler.run_now("sync")
    server.launcher.stop(0)
    server.run_threads()
    assert ("No jobs run yet" in caplog.text) == has_deferred_run


@pytest.mark.parametrize("is_task_process", [False, True])
def test_start_that_is_left_to_a_command_is_dropped_in_a_task_process(server, is_task_process):
    server.starting.is_left_to_command.return_value = True
    server.launcher.start()
    assert server.launcher.runtime is None
    server.role.is_task_process.return_value = is_task_process
    server.launcher.start_if_pending()
    assert (server.launcher.runtime is None) == is_task_process
    assert not server.launcher.start_pending


def test_worker_starts_under_its_own_name_and_carries_out_the_run_now_of_its_master(server):
    server.start_as_master()
    assert server.scheduler.run_now("sync") == "won"
    with pytest.raises(ConfigurationError, match="snyc"):
        server.scheduler.run_now("snyc")
    server.fork()
    server.run_threads()
    engine = server.launcher.runtime
    assert engine.runner.startswith("web-")
    engine.run_now.assert_called_once_with("sync", forward=mock.ANY)


@pytest.mark.parametrize("is_shared", [False, True])
def test_deferred_run_is_left_to_one_worker_only_if_they_share_the_store(server, monkeypatch, is_shared):
    run_now, run_once = mock.Mock(), mock.Mock()
    monkeypatch.setattr(launcher, "once_among_children", lambda _: run_once)
    if is_shared:
        server.launcher.store = mock.Mock(SQLiteStore)
    server.start_as_master()
    server.launcher.defer_run_now(run_now)
    server.fork()
    server.run_threads()
    assert (run_once.called, run_now.called) == (is_shared, not is_shared)


@pytest.mark.parametrize("interruption", ["stop", "pending start"])
def test_deferred_runs_wait_once_the_jobs_have_left_this_process(server, interruption):
    def interrupt():
        if interruption == "stop":
            server.launcher.stop(0)
        else:
            server.launcher.leave_jobs_to_workers()
            server.threads.clear()

    second = mock.Mock()
    server.start_as_master()
    for run_now in (interrupt, second):
        server.launcher.defer_run_now(run_now)
    server.fork()
    server.run_threads()
    second.assert_not_called()


@pytest.mark.parametrize(("in_thread", "has_workers", "reports"), [(True, True, 1), (True, False, 0), (False, True, 0)])
def test_change_that_the_workers_miss_is_reported_once(server, caplog, in_thread, has_workers, reports):
    server.start_as_master()
    server.role.has_forked_workers.return_value = has_workers
    for change in ("one job", "another job"):
        if in_thread:
            thread = threading.Thread(target=server.launcher.report_if_workers_miss, args=(change,))
            thread.start()
            thread.join()
        else:
            server.launcher.report_if_workers_miss(change)
    assert caplog.text.count("The running workers will not see") == reports


def test_process_that_becomes_a_master_stops_its_engine_once(server):
    server.launcher.leave_jobs_to_workers()
    assert server.threads == []
    server.launcher.start()
    server.launcher.leave_jobs_to_workers()
    assert server.thread_names() == ["stop", "receipt"]
    server.run_threads()
    assert server.launcher.runtime.stopping
    assert server.launcher.start_pending
    server.launcher.leave_jobs_to_workers()
    assert server.threads == []


@pytest.mark.parametrize("obstacle", ["stopped", "disabled", "master"])
def test_delayed_start_is_called_off(server, caplog, obstacle):
    server.launcher.start()
    server.fork()
    if obstacle == "stopped":
        server.launcher.stop(0)
    server.starting.is_disabled.return_value = obstacle == "disabled"
    server.set_role(is_master=obstacle == "master")
    server.run_threads()
    assert server.launcher.runtime is None
    server.after_start.assert_not_called()
    assert ("No jobs run yet" in caplog.text) == (obstacle == "master")


@pytest.mark.parametrize("under_gevent", [False, True])
def test_locks_are_replaced_if_gevent_has_patched_threading_since_the_fork(server, under_gevent):
    server.launcher.start()
    server.fork()
    lock = server.launcher.lock
    with mock.patch.object(server.launcher.store, "after_fork") as reset_store:
        server.run_threads(under_gevent=under_gevent)
    assert (server.launcher.lock is not lock) == reset_store.called == under_gevent


@pytest.mark.parametrize("delayed_start_survives", [False, True])
def test_start_after_a_hook_has_stopped_the_scheduler_is_finished_once(server, delayed_start_survives):
    server.start_as_master()
    server.fork()
    if not delayed_start_survives:
        server.threads.clear()
    server.launcher.stop(0)
    server.launcher.start()
    server.run_threads()
    server.after_start.assert_called_once()


def test_only_a_handler_that_is_not_hung_is_work_to_lose(server):
    server.launcher.cancel_wait()
    assert not server.launcher.has_work_to_lose()
    server.launcher.start()
    attempt = SimpleNamespace(checkpoint=SimpleNamespace(serial=0), abort=SimpleNamespace(hung=False))
    server.launcher.runtime.attempts = lambda: [attempt]
    assert server.launcher.has_work_to_lose()
    attempt.abort.hung = True
    assert not server.launcher.has_work_to_lose()


def test_machine_without_a_host_name_still_has_a_runner_name(monkeypatch):
    monkeypatch.setattr("socket.gethostname", lambda: "")
    assert Scheduler("memory://")._internals.process_launcher.unique_runner_name().startswith("host-")


def test_start_message_omits_the_next_slot_of_many_jobs(server, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    monkeypatch.setattr(launcher, "MAX_JOBS_FOR_NEXT_SLOT", 1)
    server.scheduler.add(lambda: None, Every(hours=1), name="backup")
    server.launcher.start()
    assert caplog.messages[-1].endswith(": 2 jobs")
