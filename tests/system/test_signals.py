"""SIGTERM and SIGINT: what they do in a program that started a scheduler, and in the processes that it forks."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from leaselib import SQLiteStore
from tests.support.waiting import until
from tests.system.cluster import gone

pytestmark = [pytest.mark.system, pytest.mark.timeout(60)]

BEGIN = """
import multiprocessing, os, signal, sys, threading, time
from leaselib import Scheduler

begun, lock = threading.Event(), threading.Lock()
scheduler = Scheduler("sqlite:///jobs.db", lease=60, heartbeat=1, stop_timeout=20, catch_up=0)

def work(ctx):
    begun.set()
    try:
        ctx.sleep(60)
    finally:
        with lock:
            print("ended", flush=True)

def begin():
    scheduler.every(days=300, name="work")(work)
    scheduler.start()
    scheduler.run_now("work")
    assert begun.wait(20)

def terminate_myself():
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(60)
"""
UVICORN = """
import uvicorn

async def app(scope, receive, send):
    await receive()
    begin()
    threading.Thread(target=time.sleep, args=(60,)).start()
    os.kill(os.getpid(), signal.SIGTERM)

uvicorn.run(app, port=0)
"""


def end_of(folder: Path, program: str, *before: str) -> tuple[int, str, list[bool]]:
    """A program's exit status and output, and of each of its runs whether it was handed over."""
    command = [*before, sys.executable, "-W", "ignore::DeprecationWarning", "-c", BEGIN + program]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=50, check=False)
    assert "Traceback" not in done.stderr
    with contextlib.closing(SQLiteStore(folder / "jobs.db")) as store:
        return done.returncode, done.stdout, [run.released for run in store.runs("work")]


@pytest.mark.parametrize(
    "program",
    [
        "begin(); terminate_myself()",
        "begin()\nwith lock: os.kill(os.getpid(), signal.SIGTERM); time.sleep(0.5)\ntime.sleep(60)",
        "begin(); os.kill(os.getpid(), signal.SIGTERM)",
        "begin(); [os.kill(os.getpid(), signal.SIGTERM) for _ in range(3)]; time.sleep(60)",
        (
            "begin(); scheduler.stop(); scheduler.start(); begun.clear(); scheduler.run_now('work'); begun.wait(20)\n"
            "terminate_myself()"
        ),
        (
            "begin(); kill = os.kill; os.kill = lambda *_: setattr(os, 'kill', kill)\n"
            "kill(os.getpid(), signal.SIGTERM); time.sleep(60)"
        ),
        "begin(); os.kill(os.getpid(), signal.SIGTERM); scheduler.run_forever()",
        UVICORN,
    ],
    ids=[
        "waits",
        "holds a lock",
        "has ended",
        "is told thrice",
        "started again",
        "doesn't hear the last one at once",
        "is about to run for ever",
        "is uvicorn's, beside a thread that goes on",
    ],
)
def test_sigterm_hands_over_and_then_ends_the_process_by_itself(tmp_path: Path, program: str) -> None:
    """Whatever the main thread does meanwhile: it may hold a lock that the handler needs."""
    status, said, released = end_of(tmp_path, program)
    assert (status, set(said.split())) == (-signal.SIGTERM, {"ended"})
    assert all(released)


def test_sigterm_stops_all_schedulers_at_once(tmp_path: Path) -> None:
    program = """
told = threading.Barrier(2)
for each in [Scheduler("memory://", catch_up=0).start() for _ in range(2)]:
    each.every(days=300, name="job")(lambda ctx: (ctx.signal.wait(), told.wait(9), os.write(1, b"both;")))
    each.run_now("job")
terminate_myself()
"""
    assert end_of(tmp_path, program) == (-signal.SIGTERM, "both;both;", [])


def test_the_first_process_of_a_container_ends_too(tmp_path: Path) -> None:
    """There the system ignores a signal that would end any other process. Where we may make none, that is played."""
    unshare = ["unshare", "--pid", "--fork", "--kill-child"]
    tried = shutil.which("unshare") and subprocess.run([*unshare, "true"], capture_output=True, check=False)
    allowed = bool(tried) and tried.returncode == 0
    first = "assert os.getpid() == 1" if allowed else "signal.raise_signal = lambda number: None"
    program = f"begin(); {first}; terminate_myself()"
    assert end_of(tmp_path, program, *unshare if allowed else ()) == (128 + signal.SIGTERM, "ended\n", [True])


@pytest.mark.parametrize(
    ("program", "end"),
    [
        (
            "scheduler = Scheduler('sqlite:///jobs.db', handle_sigterm=False); begin(); terminate_myself()",
            (-signal.SIGTERM, "", [False]),
        ),
        (
            (
                "signal.signal(signal.SIGTERM, lambda *_: print('mine', flush=True)); begin()\n"
                "os.kill(os.getpid(), signal.SIGTERM); os._exit(3)"
            ),
            (3, "mine\n", [False]),
        ),
        (
            (
                "begin(); signal.signal(signal.SIGTERM, lambda *_: print('mine', flush=True))\n"
                "os.kill(os.getpid(), signal.SIGTERM); os._exit(3)"
            ),
            (3, "mine\n", [False]),
        ),
        (
            "signal.signal(signal.SIGTERM, signal.SIG_IGN); begin()\nos.kill(os.getpid(), signal.SIGTERM); os._exit(3)",
            (3, "", [False]),
        ),
        (
            (
                "import faulthandler; faulthandler.register(signal.SIGTERM, open('trace', 'w')); begin()\n"
                "os.kill(os.getpid(), signal.SIGTERM); os._exit(3 + (os.path.getsize('trace') == 0))"
            ),
            (3, "", [False]),
        ),
        (
            (
                "def mine(*given): signal.signal(signal.SIGTERM, signal.SIG_IGN); before(*given); sys.exit(3)\n"
                "begin(); before = signal.signal(signal.SIGTERM, mine); terminate_myself()"
            ),
            (3, "ended\n", [True]),
        ),
    ],
    ids=["turned off", "handled before", "handled later", "ignored", "handled in C", "passed on once"],
)
def test_a_program_that_has_its_own_use_for_sigterm_is_left_alone(
    tmp_path: Path, program: str, end: tuple[int, str, list[bool]]
) -> None:
    assert end_of(tmp_path, program) == end


FORKS = {
    "start": "begin()\n{fork}\nscheduler.stop()",
    "run_forever": """
def job():
    {fork}
    scheduler.stop()
scheduler.every(seconds=1)(job)
scheduler.run_forever()
""",
}


@pytest.mark.parametrize("how", FORKS)
@pytest.mark.parametrize(
    ("fork", "said"),
    [
        (
            (
                "with multiprocessing.get_context('fork').Pool(1) as pool: "
                "print(pool.map(signal.getsignal, [15, 2]) == [signal.SIG_DFL, signal.default_int_handler])"
            ),
            "True",
        ),
        (
            (
                "child = multiprocessing.get_context('fork').Process(target=time.sleep, args=(60,)); child.start(); "
                "child.terminate(); child.join(20); print(child.exitcode)"
            ),
            "-15",
        ),
        (
            (
                "child = multiprocessing.get_context('fork').Process(target=time.sleep, args=(60,)); child.start(); "
                "time.sleep(1.5); child.terminate(); child.join(20); print(child.exitcode)"
            ),
            "-15",
        ),
    ],
    ids=["pool", "young process", "process"],
)
def test_a_forked_child_can_be_ended(tmp_path: Path, how: str, fork: str, said: str) -> None:
    """Whatever its parent does at a signal; a pool's worker has the very handlers that there were before."""
    program = FORKS[how].format(fork=fork)
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", BEGIN + program]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=50, check=False)
    assert said in done.stdout, done.stderr


def test_a_handler_in_a_forked_child_can_end_a_command(tmp_path: Path) -> None:
    """As in a worker of `gunicorn --preload`. A command blocks the signals that the thread which starts it does."""
    program = """
import subprocess
scheduler.start()
if os.fork():
    sys.exit(os.wait()[1])

@scheduler.every(seconds=0.1)
def job():
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as command:
        command.terminate()
    print(command.returncode, flush=True)
    os._exit(0)

time.sleep(40)
"""
    assert end_of(tmp_path, program) == (0, "-15\n", [])


def threads_of(pid: int) -> list[str]:
    """Those of a process: it lives as long as any does."""
    with contextlib.suppress(FileNotFoundError):
        return os.listdir(f"/proc/{pid}/task")
    return []


CHILDREN = {
    "daemon": "for _ in range(2):\n    if os.fork(): os._exit(0)\nserve()",
    "os.fork": "if not os.fork(): serve()",
    "process": "multiprocessing.get_context('fork').Process(target=serve).start(); os._exit(0)",
    "thread": "threading.Thread(target=lambda: os.fork() or serve(0)).start(); time.sleep(60)",
}


@pytest.mark.parametrize("how", CHILDREN)
def test_each_child_that_serves_runs_jobs_and_hands_over_when_it_ends(tmp_path: Path, how: str) -> None:
    """By SIGTERM; and one that a thread forked as soon as that thread has ended, as it would without leaselib."""
    program = f"""
def serve(seconds=60):
    begun.clear()
    assert begun.wait(20)
    open("pid", "w").write(str(os.getpid()) + ";")
    time.sleep(seconds)

scheduler.every(seconds=0.5, overlap="allow", name="work")(work)
scheduler.start()
begun.wait(20)
{CHILDREN[how]}
"""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", BEGIN + program]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL, start_new_session=True) as parent:
        try:
            pid = int(until(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text().partition(";")[0]))
            if how != "thread":
                os.kill(pid, signal.SIGTERM)
            until(lambda: gone(pid) and len(threads_of(pid)) <= 1, "the child has ended")
            with contextlib.closing(SQLiteStore(tmp_path / "jobs.db")) as store:
                attempts = [(run, attempt) for run in store.runs("work") for attempt in run.attempts]
            own = [attempt.outcome or run.released for run, attempt in attempts if f"-{pid}-" in attempt.runner]
            assert own
            assert set(own) <= {"handed-over", True}, "its parent may have gone on with it already"
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(parent.pid, signal.SIGKILL)


def test_with_leaselib_disabled_start_and_run_forever_return_at_once(tmp_path: Path) -> None:
    """As the tests and the migrations of a program need it, which import what starts."""
    program = """
import logging
logging.basicConfig(level=logging.INFO, stream=sys.stdout, format="%(message)s")
scheduler.start()
scheduler.run_forever()
try: scheduler.run_now("work")
except ValueError as error: print(error)
print(threading.active_count(), scheduler.stop(), os.path.exists("jobs.db"))
"""
    command = [sys.executable, "-c", BEGIN + program]
    environment = {**os.environ, "LEASELIB_DISABLED": "1"}
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=50, check=True
    )
    first, second, refused, last = done.stdout.splitlines()
    assert first == second
    assert first.endswith("LEASELIB_DISABLED is set")
    assert refused == "run_now needs a started scheduler: LEASELIB_DISABLED is set"
    assert last == "1 True False"
