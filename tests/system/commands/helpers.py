"""Shell commands that report their process IDs, and waits for their effects."""

import os
from pathlib import Path

import pytest

from tests.support.waiting import until

POSIX_ONLY = pytest.mark.skipif(os.name != "posix", reason="The commands need a POSIX shell.")

FAMILY = "sleep 60 & echo $PPID $$ $! > pids; wait"
"""A shell with one child. `started_pids` returns the guard, the shell and the child."""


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
