"""Recognition of uWSGI's master, and the hooks that leaselib shares with the application."""

import os
import sys
import threading
from functools import partial
from importlib import import_module
from unittest import mock

import pytest

from leaselib import Scheduler
from leaselib._system.hosts import uwsgi
from leaselib._system.hosts.stack import main_stack
from leaselib._system.process import fork, registry, role, starting
from leaselib._system.process.receipt import StartReceipt
from tests.support.schedulers.runtime import RARELY, WAIT_S
from tests.support.waiting import until

DECORATORS = """
import uwsgi

functions = []
postfork = functions.append
uwsgi.post_fork_hook = lambda: [function() for function in functions]
uwsgi.spooler = uwsgi.mule_msg_hook = lambda: "decorated"
"""


@pytest.mark.parametrize(
    ("process", "worker_id", "mule_id"), [("master", 0, 0), ("worker", 1, 0), ("mule", 0, 1)], ids=str
)
def test_master_is_recognized(fake_host, caplog, process, worker_id, mule_id):
    fake_host.load(
        "uwsgi",
        worker_id=lambda: worker_id,
        mule_id=lambda: mule_id,
        masterpid=os.getpid if process == "master" else os.getppid,
    )
    assert role.is_master() is (process == "master")
    assert not caplog.messages


def test_stacks_of_other_threads_are_not_read(fake_host):
    assert list(main_stack())
    fake_host.load("uwsgi", worker_id=int)
    assert not list(main_stack())


@pytest.mark.parametrize(("options", "is_reported"), [({"gevent": b"100"}, True), ({}, False)])
def test_gevent_loop_is_reported(fake_host, caplog, options, is_reported):
    fake_host.load("uwsgi", worker_id=int, opt=options)
    starting.report_unsuitable_server()
    assert ("--gevent" in caplog.text) is is_reported


@pytest.mark.parametrize(
    ("attributes", "is_reported"), [({"has_threads": 0}, True), ({"has_threads": 1}, False), ({}, False)], ids=str
)
def test_threads_that_are_turned_off_are_reported_as_an_error(fake_host, caplog, attributes, is_reported):
    fake_host.load("uwsgi", worker_id=int, opt={}, **attributes)
    assert starting.report_unsuitable_server() is is_reported
    levels = [record.levelname for record in caplog.records if "enable-threads" in record.getMessage()]
    assert levels == (["ERROR"] if is_reported else [])


@pytest.mark.parametrize(("has_hook", "expected"), [(True, ["theirs", "ours"]), (False, ["ours"])])
def test_fork_calls_the_applications_hook_and_ours(fake_host, has_hook, expected):
    calls = []
    api = fake_host.load("uwsgi", worker_id=int, post_fork_hook=partial(calls.append, "theirs") if has_hook else None)
    fake_host.load("uwsgidecorators")
    uwsgi.after_uwsgi_fork(partial(calls.append, "ours"))
    api.post_fork_hook()
    assert calls == expected


@pytest.fixture
def importable_decorators(fake_host, monkeypatch, tmp_path):
    """A `uwsgidecorators` that has not been imported yet. Like the real one, it sets three hooks on import."""
    (tmp_path / "uwsgidecorators.py").write_text(DECORATORS)
    monkeypatch.syspath_prepend(tmp_path)
    fake_host.load("uwsgidecorators")  # This makes the fixture remove the module after the test.
    del sys.modules["uwsgidecorators"]


@pytest.mark.usefixtures("importable_decorators")
@pytest.mark.parametrize("name", ["spooler", "mule_msg_hook"])
@pytest.mark.parametrize("is_set", [True, False])
def test_decorators_set_only_the_hooks_that_the_application_has_not(fake_host, name, is_set):
    api = fake_host.load("uwsgi", worker_id=int, **({name: lambda: "own"} if is_set else {}))
    uwsgi.after_uwsgi_fork(lambda: None)
    assert getattr(api, name)() == ("own" if is_set else "decorated")


@pytest.mark.usefixtures("importable_decorators")
def test_fork_calls_the_applications_hook_then_decorated_functions_then_ours(fake_host):
    calls = []
    api = fake_host.load("uwsgi", worker_id=int, post_fork_hook=partial(calls.append, "own"))
    uwsgi.after_uwsgi_fork(partial(calls.append, "ours"))
    import_module("uwsgidecorators").postfork(partial(calls.append, "decorated"))
    api.post_fork_hook()
    assert calls == ["own", "decorated", "ours"]


@pytest.mark.usefixtures("importable_decorators")
@pytest.mark.parametrize("is_decorated", [True, False])
def test_fork_calls_our_hook_even_if_the_applications_raises(fake_host, is_decorated):
    ours, theirs = mock.Mock(), mock.Mock(side_effect=ConnectionError)
    api = fake_host.load("uwsgi", worker_id=int)
    if is_decorated:
        import_module("uwsgidecorators").postfork(theirs)
    else:
        api.post_fork_hook = theirs
    uwsgi.after_uwsgi_fork(ours)
    with pytest.raises(ConnectionError):
        api.post_fork_hook()
    ours.assert_called_once_with()


@pytest.mark.usefixtures("importable_decorators")
def test_fork_calls_decorated_functions_even_if_the_applications_earlier_hook_raises(fake_host):
    calls = []
    api = fake_host.load("uwsgi", worker_id=int, post_fork_hook=mock.Mock(side_effect=ConnectionError))
    uwsgi.after_uwsgi_fork(partial(calls.append, "ours"))
    import_module("uwsgidecorators").postfork(partial(calls.append, "decorated"))
    with pytest.raises(ConnectionError):
        api.post_fork_hook()
    assert calls == ["decorated", "ours"]


@pytest.mark.parametrize(("has_hook", "expected"), [(True, ["theirs", "ours"]), (False, ["ours"])])
def test_exit_without_teardown_calls_the_applications_hook_and_ours_once(fake_host, has_hook, expected):
    calls = []
    api = fake_host.load("uwsgi", worker_id=int, opt={"skip-atexit-teardown": True})
    if has_hook:
        api.atexit = partial(calls.append, "theirs")
    for _ in range(2):
        uwsgi.at_uwsgi_exit(partial(calls.append, "ours"))
    api.atexit()
    assert calls == expected


@pytest.fixture
def masterless(fake_host, monkeypatch):
    """The API of a uWSGI without `master`, while it loads the application. That process then becomes worker 1."""
    monkeypatch.setattr(fork, "_reset_pid", fork._reset_pid)  # The hook sets it.
    monkeypatch.setattr(registry, "stores", registry.WeakRegistry())
    monkeypatch.setattr(role, "START_DELAY_S", 0.001)
    monkeypatch.setattr(StartReceipt, "expect", lambda _: None)  # Its thread would outlive the test.
    return fake_host.load("uwsgi", worker_id=lambda: 0, masterpid=lambda: 0, opt={})


def become_worker(api):
    """Do what uWSGI without `master` does once the application has loaded. The first worker is not forked."""
    api.worker_id = lambda: 1
    api.post_fork_hook()


def test_scheduler_that_the_applications_hook_starts_is_kept_and_stop_waits_for_its_job(masterless):
    scheduler = Scheduler("memory://", catch_up=0, handle_sigterm=False)
    has_begun, finished = threading.Event(), []

    def report(ctx):
        has_begun.set()
        finished.append(ctx.signal.wait(WAIT_S))

    def start():
        scheduler.start().run_now("report")
        assert has_begun.wait(WAIT_S)

    scheduler.add(report, RARELY, name="report")
    masterless.post_fork_hook = start
    uwsgi.after_uwsgi_fork(fork._initialize_uwsgi_worker)
    try:
        become_worker(masterless)
        assert scheduler.health().attempts_running == 1
    finally:
        scheduler.stop()
    assert finished == [True]


def test_scheduler_that_is_started_at_import_runs_jobs_once_its_process_has_become_a_worker(masterless):
    scheduler = Scheduler("memory://", handle_sigterm=False)
    has_run = threading.Event()
    scheduler.every(seconds=0.01, jitter=0, name="tick")(has_run.set)
    uwsgi.after_uwsgi_fork(fork._initialize_uwsgi_worker)
    with scheduler:
        become_worker(masterless)
        until(has_run.is_set, "the job")


def test_run_now_at_import_is_carried_out_if_the_applications_hook_also_calls_start(masterless, monkeypatch):
    receipts = []
    monkeypatch.setattr(StartReceipt, "expect", lambda receipt: receipts.append(receipt))
    scheduler = Scheduler("memory://", catch_up=0, handle_sigterm=False)
    has_run = threading.Event()
    scheduler.add(has_run.set, RARELY, name="mail")
    masterless.post_fork_hook = scheduler.start
    uwsgi.after_uwsgi_fork(fork._initialize_uwsgi_worker)
    try:
        scheduler.start().run_now("mail")
        become_worker(masterless)
        assert has_run.wait(WAIT_S)
        assert [receipt.is_signed for receipt in receipts] == [True]  # Otherwise it logs "No jobs run yet".
    finally:
        scheduler.stop()


@pytest.mark.parametrize(
    ("workers", "options", "runs_jobs"),
    [
        (2, {}, False),
        (2, {"cheap": b"false"}, False),
        (2, {"cheap": True}, True),
        (2, {"idle": b"60"}, True),
        (0, {}, True),
    ],
    ids=str,
)
def test_spooler_runs_jobs_only_if_there_may_be_no_worker(fake_host, caplog, workers, options, runs_jobs):
    fake_host.load("uwsgi", worker_id=int, i_am_the_spooler=lambda: True, numproc=workers, opt=options)
    assert starting.is_disabled() is role.is_task_process() is (not runs_jobs)
    warnings = [record for record in caplog.records if record.levelname == "WARNING" and "spooler" in record.message]
    assert bool(warnings) is not runs_jobs
