"""Run short programs that start a scheduler."""

import contextlib
import os
import signal
import subprocess
import sys
from textwrap import dedent
from typing import NamedTuple

from leaselib import SQLiteStore
from tests.support.processes import signal_group
from tests.support.programs import PROJECT_ROOT

PRELUDE = """
import multiprocessing, os, signal, subprocess, sys, threading, time
from leaselib import Scheduler

scheduler = Scheduler("sqlite:///jobs.db", lease=60, heartbeat=1, stop_timeout=20, catch_up=0)
started = threading.Event()
cleanup_lock = threading.Lock()
forking = multiprocessing.get_context("fork")

def work(ctx):
    started.set()
    try:
        ctx.sleep(60)
    finally:
        with cleanup_lock:
            print("aborted", flush=True)

def start_work():
    scheduler.every(days=300, name="work")(work)
    scheduler.start().run_now("work")
    assert started.wait(20)

def send_sigterm():
    os.kill(os.getpid(), signal.SIGTERM)

def idle():
    for _ in range(600):
        time.sleep(0.1)
"""
"""Definitions that every script can use. A script may redefine `work`."""


class Outcome(NamedTuple):
    """A script's exit status, its output, and the state of each run of `work`: "handed-over" or the run's status."""

    status: int
    output: str
    runs: list[str]


@contextlib.contextmanager
def running_script(folder, *parts, launcher=()):
    """Run PRELUDE followed by `parts` in a new process group, and kill that group afterwards."""
    source = "\n".join(dedent(part) for part in (PRELUDE, *parts))
    command = [*launcher, sys.executable, "-W", "ignore::DeprecationWarning", "-c", source]
    environment = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT)}
    with subprocess.Popen(
        command,
        cwd=folder,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            signal_group(process.pid, signal.SIGKILL)


def run_script(folder, *parts, **options):
    """Run a script until it and its descendants have exited, and return its outcome."""
    with running_script(folder, *parts, **options) as process:
        output, errors = process.communicate(timeout=30)
    runs = ["handed-over" if run.released else run.status for run in stored_runs(folder)]
    assert "failed" in runs or "Traceback" not in errors, errors
    return Outcome(status=process.returncode, output=output, runs=runs)


def stored_runs(folder):
    with contextlib.closing(SQLiteStore(folder / "jobs.db")) as store:
        return store.runs("work")
