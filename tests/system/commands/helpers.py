"""Shell commands that report their process IDs, and waits for their effects."""

import os
import sqlite3
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.support.cluster import has_exited
from tests.support.waiting import until

POSIX_ONLY = pytest.mark.skipif(os.name != "posix", reason="The commands need a POSIX shell.")

FAMILY = "sleep 60 & echo $PPID $$ $! > pids; wait"
"""A shell with one child. `started_pids` returns the guard, the shell and the child."""
STUBBORN = f"trap '' TERM; {FAMILY}"
INSTANCE = """
import os, sys, time
from leaselib import Scheduler
scheduler = Scheduler("sqlite:///jobs.db", lease=sys.argv[2], on_store_loss=sys.argv[3], catch_up=0)
scheduler.every(days=3000, name="work")(lambda ctx: ctx.run(sys.argv[1], shell=True))
scheduler.start().run_now("work")
while "fork" in sys.argv and not os.path.exists("pids"):
    time.sleep(0.01)
if "fork" in sys.argv and os.fork() == 0:
    open("forked", "w").write(str(os.getpid()))
    time.sleep(60)
    os._exit(0)
scheduler.run_forever()
"""


def read(name):
    return Path(name).read_text() if Path(name).exists() else ""


def started_pids():
    until(lambda: read("pids").endswith("\n"), "the command has started")
    return [int(pid) for pid in read("pids").split()]


def existing(pids):
    """Return the processes that still exist, even as zombies."""
    found = []
    for pid in pids:
        try:
            os.kill(pid, 0)
        except ProcessLookupError:
            continue
        found.append(pid)
    return found


def ended_run(store, job="work"):
    return until(lambda: [run for run in store.runs(job) if run.status != "running"], "the run has ended")[0]


def shell(command):
    return lambda ctx: ctx.run(command, shell=True)


def wait_until_gone(pids):
    until(lambda: all(map(has_exited, pids)), "all processes have exited")


@contextmanager
def blocked_store():
    with closing(sqlite3.connect("jobs.db", timeout=20)) as connection:
        connection.execute("BEGIN IMMEDIATE")
        yield
