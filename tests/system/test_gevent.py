"""A program that gevent has patched hands its runs over on a stop signal, whatever its main greenlet is doing."""

import signal
import subprocess
import sys
from contextlib import closing

import pytest

from leaselib import SQLiteStore

pytestmark = [pytest.mark.system, pytest.mark.long]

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
