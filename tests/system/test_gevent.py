"""A program that gevent has patched hands its runs over on a stop signal, and can start processes."""

import signal
import subprocess
import sys
from contextlib import closing

import pytest

from leaselib import SQLiteStore
from tests.support.servers import postgres_servers

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = """
from gevent import monkey
monkey.patch_all()

import sys
import gevent, gevent.event, gevent.pywsgi
from leaselib import Scheduler

scheduler = Scheduler(sys.argv[1], lease=300, heartbeat=100, poll_interval=100)

@scheduler.every(days=365, run_on_start=True, catch_up=0)
def work(ctx):
    # The loop runs this callback, so the signal arrives while no greenlet is running.
    gevent.get_hub().loop.run_callback(print, "started")
    ctx.sleep(300)

scheduler.start()
exec(sys.argv[2])
"""
WAIT = "gevent.event.Event().wait(300)"
SERVE = "gevent.pywsgi.WSGIServer(('127.0.0.1', 0), print).serve_forever()"


@pytest.mark.parametrize(
    ("main", "number", "status"),
    [
        (WAIT, signal.SIGTERM, -signal.SIGTERM),
        (SERVE, signal.SIGTERM, -signal.SIGTERM),
        (SERVE, signal.SIGINT, -signal.SIGINT),
        ("scheduler.run_forever()", signal.SIGTERM, 0),
    ],
)
def test_stop_signal_hands_over(tmp_path, main, number, status):
    command = [sys.executable, "-u", "-c", PROGRAM, f"sqlite:///{tmp_path}/jobs.db", main]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **pipes) as process:
        try:
            assert process.stdout.readline() == "started\n", process.stderr.read()
            process.send_signal(number)
            errors = process.communicate(timeout=30)[1]
        finally:
            process.kill()
    assert process.returncode == status, errors
    assert "gevent.exceptions" not in errors
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        (run,) = store.runs("work")
    assert run.released


STARTS_A_PROCESS = """
from gevent import monkey
monkey.patch_all()

import os, subprocess
import gevent
from leaselib import Scheduler

with Scheduler("memory://"):
    ready = gevent.spawn(os.write, 1, b"once ")
    subprocess.run(["true"], check=True)
    ready.join()
"""


def test_starting_a_process_does_not_run_ready_greenlets_in_the_child():
    result = subprocess.run([sys.executable, "-c", STARTS_A_PROCESS], capture_output=True, text=True, timeout=60)
    assert (result.returncode, result.stdout, result.stderr) == (0, "once ", "")


PATCHES_AFTER_OPENING_THE_STORE = """
import sys
from leaselib import Every, open_store

store = open_store(sys.argv[1])

from gevent import monkey
monkey.patch_all()
import gevent

requests = [gevent.spawn(store.put_job, f"digest:{user}", "digest", Every(days=1)) for user in range(10)]
gevent.joinall(requests, raise_error=True)
print(len(store.jobs()))
"""


def test_greenlets_can_wait_for_a_connection_of_a_store_that_was_opened_before_patching(tmp_path):
    """That is the order under `gunicorn --preload`. Waiting with a native lock held would block every greenlet."""
    with postgres_servers.place(tmp_path) as url:
        command = [sys.executable, "-c", PATCHES_AFTER_OPENING_THE_STORE, f"{url}&max_connections=1"]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.stdout == "10\n", result.stderr


PATCHES_AFTER_A_FORK = """
import os, sys
import gevent, gevent.monkey, gunicorn.workers.ggevent
from leaselib import Scheduler

scheduler = Scheduler("memory://")
scheduler.start()
if os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))

gevent.monkey.patch_all()
launcher = scheduler._internals.process_launcher
with gevent.Timeout(30):
    while launcher.runtime is None:
        gevent.sleep(0.01)
with launcher.lock:
    print(gevent.spawn(launcher.lock.acquire, blocking=False).get())
"""


def test_lock_of_a_worker_that_is_patched_after_its_fork_excludes_other_greenlets():
    """A native reentrant lock would admit every greenlet of the thread that holds it."""
    command = [sys.executable, "-c", PATCHES_AFTER_A_FORK]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.stdout == "False\n", result.stderr
