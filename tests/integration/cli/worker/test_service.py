"""How the `worker` commands and `cron` stop."""

import logging
import sys
import threading
from types import SimpleNamespace
from unittest import mock

import pytest

from leaselib import Scheduler
from leaselib._system.process import shutdown
from leaselib.cli._worker import forced_exit, service
from leaselib.cli._worker.service import MAX_ANNOUNCED_JOBS, _announce_wait


def attempt(job, *, hung=False):
    return SimpleNamespace(job=SimpleNamespace(name=job), abort=SimpleNamespace(hung=hung))


def test_stop_before_the_start_announces_no_wait(capsys):
    _announce_wait(Scheduler("memory://"))
    assert capsys.readouterr().err == ""


def test_worker_logs_info_messages_if_the_program_has_not_configured_logging(monkeypatch, capsys):
    monkeypatch.setattr(service, "flush_each_line", lambda: None)
    monkeypatch.setattr(service, "exit_before_takeover", lambda: None)
    root = logging.RootLogger(logging.WARNING)  # pytest has configured the real one.
    monkeypatch.setattr(logging, "root", root)
    with service.service(health_port=None), service._around_run_forever.get()(Scheduler("memory://")):
        root.info("The job has started.")
    assert "The job has started." in capsys.readouterr().err


def test_announcement_omits_hung_calls_and_counts_the_jobs_that_do_not_fit(capsys):
    attempts = [attempt("hung", hung=True), *(attempt(f"job-{number:02}") for number in range(MAX_ANNOUNCED_JOBS + 2))]
    scheduler = mock.Mock(**{"_internals.stop_timeout_ms": 25_000})
    scheduler._internals.process_launcher.engines.return_value = [SimpleNamespace(attempts=lambda: attempts)]
    _announce_wait(scheduler)
    announcement = capsys.readouterr().err
    assert "for running jobs: job-00, " in announcement
    assert "job-09 and 2 more." in announcement


def test_stop_goes_on_if_no_thread_can_start():
    with mock.patch.object(service.threads, "spawn", side_effect=RuntimeError):
        service._on_stop_signal(Scheduler("memory://"))


@pytest.mark.parametrize("outcome", [([], [1], []), OSError()], ids=["writable", "closed"])
def test_slow_exit_is_not_forced_unless_the_output_is_blocked(outcome, monkeypatch):
    monkeypatch.setattr(forced_exit, "clock", mock.Mock())
    monkeypatch.setattr(forced_exit, "select", mock.Mock(**{"select.side_effect": [outcome, outcome]}))
    with mock.patch.object(forced_exit, "_exit_now") as exit_now:
        forced_exit.exit_if_output_is_blocked(0)
    exit_now.assert_not_called()


@pytest.mark.parametrize("stream_name", ["__stdout__", "__stderr__"])
@pytest.mark.parametrize(
    ("stop_timeout", "blocked_s", "is_forced"), [(1, 4.9, False), (1, 5.1, True), (60, 63.9, False), (60, 64.1, True)]
)
def test_blocked_output_forces_the_exit_four_seconds_after_stop_timeout(
    stream_name, stop_timeout, blocked_s, is_forced, monkeypatch
):
    def select_without_waiting(_readers, writers, _errors, timeout_s):
        times_out = writers == [getattr(sys, stream_name)] and timeout_s < blocked_s
        return [], [] if times_out else writers, []

    monkeypatch.setattr(forced_exit, "select", SimpleNamespace(select=select_without_waiting))
    monkeypatch.setattr(service, "threads", SimpleNamespace(spawn=lambda _name, function: function()))
    with mock.patch.object(forced_exit, "_exit_now") as exit_now:
        service._on_stop_signal(Scheduler("memory://", stop_timeout=stop_timeout))
    assert exit_now.called is is_forced


def test_command_in_another_thread_never_forces_the_process_to_end(monkeypatch):
    monkeypatch.setattr(shutdown, "cut_off_jobs", lambda: [("report", 0)])
    with mock.patch.object(shutdown, "at_main_thread_exit") as at_main_thread_exit:
        thread = threading.Thread(target=forced_exit.exit_before_takeover)
        thread.start()
        thread.join()
    at_main_thread_exit.assert_not_called()


def test_thread_that_keeps_a_job_running_beyond_its_lease_forces_the_exit(monkeypatch):
    monkeypatch.setattr(shutdown, "cut_off_jobs", lambda: [("report", 0)])
    monkeypatch.setattr(shutdown, "POOL_TASK_WAIT_MS", 0)
    monkeypatch.setattr(forced_exit, "pool_threads", list)
    monkeypatch.setattr(forced_exit, "serving_threads", lambda: [threading.Thread()])
    monkeypatch.setattr(forced_exit, "_exit_now", sys.exit)
    exiting = threading.Event()
    exiting.set()
    with pytest.raises(SystemExit, match="report"):
        forced_exit._exit_at_lease_deadline(exiting)
