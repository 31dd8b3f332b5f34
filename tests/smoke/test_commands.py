"""`ctx.run()` and `ctx.call()`, which use a session on POSIX and a job object on Windows."""

import math
import queue
import socket
import sys
from subprocess import TimeoutExpired

import pytest

from leaselib import Every, Scheduler
from tests.smoke.programs import running

pytestmark = pytest.mark.system

# The connection closes when the grandchild dies, which shows its end on every operating system.
GRANDCHILD = "import socket, sys; socket.create_connection(('127.0.0.1', int(sys.argv[1]))).recv(1)"
CHILD = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {GRANDCHILD!r}, sys.argv[1]])"
INSTANCE = f"""
import sys
from leaselib import Scheduler

scheduler = Scheduler("memory://", catch_up=0, jitter=0, stop_timeout=6)

@scheduler.every(days=36500, run_on_start=True)
def work(ctx):
    ctx.run([sys.executable, "-c", {CHILD!r}, sys.argv[1]])

with scheduler:
    input()
"""


def in_a_run(function):
    """Call a function with a real attempt's context, and return its result or its exception."""
    outcomes = queue.Queue()

    def work(ctx):
        try:
            outcomes.put(function(ctx))
        except Exception as error:
            outcomes.put(error)

    with Scheduler("memory://", catch_up=0) as scheduler:
        scheduler.add(work, Every(days=36500), name="work")
        scheduler.run_now("work")
        return outcomes.get(timeout=60)


def test_command_receives_input_and_environment():
    program = "import os; print(os.environ['LEASELIB_JOB'], input())"
    done = in_a_run(lambda ctx: ctx.run([sys.executable, "-c", program], input="hello", capture_output=True, text=True))
    assert (done.returncode, done.stdout) == (0, "work hello\n")


def test_shell_command_reports_its_exit_status():
    assert in_a_run(lambda ctx: ctx.run("exit 3", shell=True)).returncode == 3


def test_missing_program_raises():
    assert isinstance(in_a_run(lambda ctx: ctx.run(["no-such-program"])), FileNotFoundError)


def test_function_runs_in_another_process():
    assert in_a_run(lambda ctx: ctx.call(math.factorial, 5)) == 120


@pytest.mark.slow
@pytest.mark.parametrize(("status", "is_awaited"), [(0, True), (1, False)])
def test_only_a_successful_command_waits_for_its_background_process(tmp_path, caplog, status, is_awaited):
    work = "import sys, time; time.sleep(4); open(sys.argv[1], 'w').close()"
    program = f"import subprocess, sys; subprocess.Popen([sys.executable, '-c', {work!r}, sys.argv[1]]); exit({status})"
    done = in_a_run(lambda ctx: ctx.run([sys.executable, "-c", program, tmp_path / "done"], check=False))
    assert (done.returncode, (tmp_path / "done").exists()) == (status, is_awaited)
    assert ("the run lasts until" if is_awaited else "which were killed") in caplog.text


@pytest.mark.slow
def test_timeout_ends_a_background_process():
    program = "import subprocess, sys; subprocess.Popen([sys.executable, '-c', 'import time; time.sleep(600)'])"
    assert isinstance(in_a_run(lambda ctx: ctx.run([sys.executable, "-c", program], timeout=3)), TimeoutExpired)


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_descendants_end_with_the_instance(ending):
    with socket.create_server(("127.0.0.1", 0)) as server, running(INSTANCE, server.getsockname()[1]) as instance:
        server.settimeout(60)
        with server.accept()[0] as grandchild:
            grandchild.settimeout(60)
            if ending == "kill":
                instance.kill()
            else:
                assert instance.communicate("\n", timeout=60)[1] == ""
            try:
                assert grandchild.recv(1) == b""
            except ConnectionResetError:  # Windows resets the connections of a killed process.
                return
