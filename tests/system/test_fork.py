"""Forks: the parent goes on undisturbed, each child starts afresh, and nothing is shared between them.

Forks from inside a handler, by multiprocessing, by subprocess, and at the end of the main thread are in `test_exit`,
on every Python.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.system.cluster import Cluster, assert_all_started, assert_started_once, due_in, gone, slots_between, wall_ms

pytestmark = pytest.mark.system

HOLD_S = 1.0
"""A forked child touches the store this much after the fork, at the earliest."""
END_S = 10.0
"""A process that was told to end has ended after so many seconds."""


@pytest.mark.timeout(120)
@pytest.mark.long
def test_four_children_work_beside_their_parent_whose_run_goes_on(cluster: Cluster) -> None:
    """Each slot once over all five processes; names of their own; the end of one leaves the others at work."""
    jobs = [
        {"name": "long", "do": "hold", "every_ms": due_in(0.4)},
        *({"name": f"tick{n}", "do": "quick", "every_ms": 300, "overlap": "allow"} for n in range(3)),
    ]
    parent = cluster.spawn(*jobs, then="fork_and_work", conf={"children": 4}, lease=12, heartbeat=2, runner="api")
    forking, forked = cluster.wait("forking", 20), cluster.wait("forked", 20)
    children = forked["children"]
    for pid in (parent.pid, *children):
        start = cluster.wait("start", 20, pid=pid, t=lambda t: t > forked["t"])
        assert pid == parent.pid or start["t"] > forking["t"] + HOLD_S
    first_ms = wall_ms() + 100
    slots_ms = slots_between(300, first_ms, first_ms + 1200)
    cluster.wait_told("tick0", slots_ms)
    assert_all_started(cluster.facts(), "tick0", slots_ms)
    runners = {pid: {f["runner"] for f in cluster.facts("start", pid=pid)} for pid in (parent.pid, *children)}
    assert all(len(names) == 1 for names in runners.values()), runners
    assert runners[parent.pid] == {"api"}, "a name that was given is the parent's"
    os.kill(children[0], signal.SIGTERM)
    cluster.wait_event("stopped", END_S, pid=children[0])
    cluster.until(lambda: gone(children[0]), "the child has ended", END_S)
    ended = time.monotonic()
    for pid in (parent.pid, *children[1:]):
        cluster.wait("start", 8, pid=pid, t=lambda t: t > ended)
    # The run that was under way at the fork is still the parent's first attempt, and a success in the end.
    parent.send("go", name="long")
    run = cluster.wait_status("long", cluster.facts("start", job="long")[0]["slot"], "success")
    assert (run.attempt, run.runner) == (1, next(iter(runners[parent.pid])))
    parent.terminate()
    parent_ended = parent.ended(END_S)
    for pid in children[1:]:
        cluster.wait("start", 8, pid=pid, t=lambda t: t > parent_ended)
    for pid in children[1:]:
        os.kill(pid, signal.SIGTERM)
    cluster.until(lambda: all(map(gone, children)), "the children have ended", END_S)
    assert_started_once(cluster.facts())
    assert not cluster.events("lost")
    assert not cluster.events("store_error")
    cluster.judge()  # S26: no name of the parent's or of a sibling's was kept


@pytest.mark.timeout(180)
@pytest.mark.long
def test_two_hundred_forks_under_load_disturb_nothing(cluster: Cluster) -> None:
    """Children look at what they inherited and leave in three ways: no descriptor of a SQLite file, no run, no name.

    Meanwhile the parent runs each slot once, and renews a run that is longer than its lease.
    """
    lease_s = 9.0
    jobs = [
        {"name": "long", "do": "hold", "every_ms": due_in(0.4), "seconds": 120},
        *({"name": f"tick{n}", "do": "quick", "every_ms": 200, "overlap": "allow"} for n in range(4)),
    ]
    foreign = cluster.file or ""  # sockets are inherited like anything open; that they aren't used is seen elsewhere
    conf = {"children": 200, "foreign": foreign}
    parent = cluster.spawn(*jobs, then="fork_often", conf=conf, lease=lease_s, heartbeat=1.5)
    first_ms = cluster.wait("start", 20, job="tick0")["slot"] + 200
    done = cluster.wait("forks-done", 110)
    slots_ms = slots_between(200, first_ms, wall_ms())
    for n in range(4):
        cluster.wait_told(f"tick{n}", slots_ms)
    cluster.wait_until(cluster.facts("start", job="long")[0]["t"] + 1.5 * lease_s)
    cluster.go("long")
    cluster.wait_event("success", job="long")
    parent.terminate()
    parent.ended(END_S)
    assert not cluster.facts("inherited")
    assert not cluster.facts("child-failed")
    assert {f["pid"] for f in cluster.facts("start")} == {parent.pid}
    assert {f["runner"] for f in cluster.facts("start")} == {done["runner"]}
    assert_started_once(cluster.facts())
    for n in range(4):
        assert_all_started(cluster.facts(), f"tick{n}", slots_ms)
    assert not cluster.events("lost")


DAEMON = """
import os, sys, threading
from leaselib import Scheduler

scheduler, ran = Scheduler(sys.argv[1]), threading.Event()
scheduler.every(seconds=0.2, name="tick")(ran.set)
scheduler.start()
for _ in range(2):
    if os.fork():
        os._exit(0)
ran.clear()
print(ran.wait(20), scheduler.health().started)
"""


def test_a_program_that_becomes_a_daemon_after_its_start_runs_its_jobs_there(tmp_path: Path) -> None:
    """It forks twice at once, before the child has started afresh; `run` waits for the last one that can print."""
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", DAEMON, f"sqlite:///{tmp_path}/jobs.db"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=40, check=True)
    assert done.stdout.strip() == "True True", done.stderr
