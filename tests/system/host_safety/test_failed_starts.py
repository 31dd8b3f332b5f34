"""A start that leads nowhere is reported, and one that works is not."""

import contextlib
import os
import signal

import pytest

from tests.support.waiting import until
from tests.system.host_safety.site import Site

pytestmark = [pytest.mark.system, pytest.mark.slow]

GUNICORN = "{python} -m gunicorn --bind 127.0.0.1:{PORT} -c hooks.py"
UWSGI = "pyuwsgi --master --enable-threads --die-on-term --http-socket 127.0.0.1:{PORT} --module web:app"
NO_JOBS, LATE_CHANGE = "No jobs run yet", "will not see"
SHORT_WAIT = """
import probe
from leaselib._system.process import receipt
receipt.WAIT_S = 6
check = receipt.StartReceipt._check
receipt.StartReceipt._check = lambda self: (check(self), probe.record("checked"))
"""
LATE_THREAD = """
import threading

def change():
    open("go").read()  # Polling could hold the GIL while uWSGI forks.
    {change}

threading.Thread(target=change, daemon=True).start()
"""


def site_with(folder, *, application="", hooks=""):
    site = Site(folder, "plain")
    (folder / "web.py").write_text(SHORT_WAIT + (folder / "web.py").read_text() + application)
    (folder / "hooks.py").write_text(hooks)
    return site


@pytest.mark.parametrize("command", [f"{GUNICORN} --preload web:app", UWSGI], ids=["gunicorn", "uwsgi"])
@pytest.mark.parametrize(
    "change",
    [
        "scheduler.every(1, name='late')(lambda: None)",
        "scheduler.handler('late')(lambda: None)",
        "scheduler.remove('job')",
        "scheduler.run_now('job')",
    ],
    ids=["add", "handler", "remove", "run_now"],
)
def test_change_by_a_thread_of_the_master_is_reported(tmp_path, command, change):
    site = site_with(tmp_path, application=LATE_THREAD.format(change=change))
    os.mkfifo(tmp_path / "go")
    with site.hosted_by(command):
        site.request_until(lambda: True, "a worker")
        (tmp_path / "go").write_text("")
        site.request_until(lambda: LATE_CHANGE in site.log(), "the error")


@pytest.mark.parametrize(
    "hooks",
    [
        "def post_fork(server, worker): import web; web.scheduler.stop(); web.scheduler.start()",
        (
            "def post_fork(server, worker): import web; web.scheduler.stop()\n"
            "def post_worker_init(worker): import time, web; time.sleep(1.5); web.scheduler.start()"
        ),
        "def when_ready(server): import web; web.scheduler.every(60, name='other')(lambda: None)",
    ],
    ids=["restart", "slow restart", "job added before the fork"],
)
def test_hooks_that_leave_the_jobs_running_cause_no_error(tmp_path, hooks):
    site = site_with(tmp_path, hooks=hooks)
    with site.hosted_by(f"{GUNICORN} --preload web:app"):
        site.request_until(lambda: site.facts("checked") and site.facts("exit"), "the check and a job")
    assert NO_JOBS not in site.log()
    assert LATE_CHANGE not in site.log()


@pytest.mark.parametrize("command", [f"{GUNICORN} --preload web:app", UWSGI], ids=["gunicorn", "uwsgi"])
def test_waiting_for_a_job_while_the_master_loads_is_reported(tmp_path, command):
    site = site_with(tmp_path, application="import threading\nthreading.Event().wait(60)")
    with site.hosted_by(command):
        until(lambda: NO_JOBS in site.log(), "the error", 50)


def test_script_that_becomes_a_master_reports_workers_without_jobs(tmp_path):
    site = site_with(tmp_path, application="os.register_at_fork(after_in_child=scheduler.stop)")
    with site.hosted_by("{python} own_gunicorn.py"):
        site.request_until(lambda: NO_JOBS in site.log(), "the error")


def test_master_that_becomes_a_daemon_reports_workers_without_jobs(tmp_path):
    application = "logging.getLogger('leaselib').addHandler(logging.FileHandler('log', delay=True))"
    site = site_with(
        tmp_path, application=application, hooks="import web\ndef post_fork(server, worker): web.scheduler.stop()"
    )
    try:
        with site.hosted_by(f"{GUNICORN} --daemon --pid pid --preload web:app"):
            site.request_until(lambda: NO_JOBS in site.log(), "the error")
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.kill(int((tmp_path / "pid").read_text()), signal.SIGTERM)


def test_error_in_a_delayed_start_is_logged(tmp_path):
    site = site_with(tmp_path, application="scheduler._internals.process_launcher.runtime_factory = None")
    with site.hosted_by(f"{GUNICORN} --preload web:app"):
        site.request_until(lambda: "the scheduler could not start" in site.log(), "the error")


def test_dirty_workers_of_gunicorn_run_no_jobs(tmp_path):
    site = site_with(tmp_path, hooks="dirty_apps, dirty_workers = ['model:Model'], 1")
    model = "import web\nfrom gunicorn.dirty import DirtyApp\nclass Model(DirtyApp): pass"
    (tmp_path / "model.py").write_text(model)
    with site.hosted_by(f"{GUNICORN} --preload web:app"):
        site.request_until(lambda: len(site.facts("exit")) > 15, "jobs")
    assert site.pids("job") == site.pids("request")


def test_gevent_loop_of_uwsgi_is_reported(tmp_path):
    site = site_with(tmp_path)
    with site.hosted_by(f"{UWSGI} --gevent 20 --gevent-monkey-patch"):
        until(lambda: "jobs may never run" in site.log(), "the error", 50)
