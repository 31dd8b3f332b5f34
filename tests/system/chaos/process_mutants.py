"""Deliberate defects for the invariants that only real processes or a real file lock can violate.

Each function runs a small scenario in `folder`, with or without its defect, and returns the violations.
"""

import contextlib
import sqlite3
import sys

import pytest

from leaselib import SQLiteStore
from leaselib._util import clock, randomness
from leaselib.stores.sqlite import _locking
from tests.support import history
from tests.support.cluster import SLACK_S, Cluster
from tests.support.history import liveness

SLOW_STOP = f"""
import time
from leaselib._runtime.engine import Engine
def slow_stop(engine, timeout_ms):
    Engine.stop = original_stop
    time.sleep({SLACK_S} + 3)
    return original_stop(engine, timeout_ms)
original_stop = Engine.stop
Engine.stop = slow_stop
"""
SHARED_NAME = """
from leaselib._runtime.launcher import ProcessLauncher
ProcessLauncher._runner_name = lambda launcher: "host"
"""
RUN_INSTANCE = """
from tests.support import instance_program
instance_program.main()
"""


def _start_and_stop(folder, instances, patch):
    cluster = Cluster(f"sqlite:///{folder / 'leases.db'}", folder)
    try:
        config = cluster.make_config([], {"stop_timeout": 0}, then="forever")
        for _ in range(instances):
            cluster.run([sys.executable, "-c", patch + RUN_INSTANCE], config, {})
        cluster.wait("up", 60, count=instances)
        cluster.stop_all(within_s=60)
        return history.check(cluster.history())
    finally:
        cluster.close(check_invariants=False)


def slow_stop(folder, *, mutated):
    return _start_and_stop(folder, instances=1, patch=SLOW_STOP if mutated else "")


def shared_runner_name(folder, *, mutated):
    return _start_and_stop(folder, instances=2, patch=SHARED_NAME if mutated else "")


def slow_lock_retry(folder, *, mutated):
    path = str(folder / "leases.db")
    waits_ms = []

    def sleep(seconds):
        waits_ms.append(round(seconds * 1_000))
        blocker.rollback()

    with (
        contextlib.closing(SQLiteStore(path)) as store,
        contextlib.closing(sqlite3.connect(path)) as blocker,
        pytest.MonkeyPatch.context() as patch,
    ):
        store.ping()
        blocker.execute("BEGIN IMMEDIATE")
        patch.setattr(clock, "sleep", sleep)
        patch.setattr(_locking, "MAX_COOLDOWN_S", 0)
        patch.setattr(randomness.SYSTEM, "uniform", max)  # Always draw the longest delay.
        if mutated:
            patch.setattr(_locking, "MIN_RETRY_DELAY_S", 2)
            patch.setattr(_locking, "MAX_RETRY_DELAY_S", 4)
        store.probe()
    return liveness.waits(waits_ms, max_ms=10_000, p99_ms=500)


PROCESS_MUTANTS = {"L7": slow_stop, "S26": shared_runner_name, "L13": slow_lock_retry}
