"""Small scenarios for the invariants that only real processes or a real file lock can violate.

Each function works in `folder` and returns the violations.
"""

import contextlib
import sqlite3
import sys

import pytest

from leaselib import Every, SQLiteStore
from leaselib._util import clock, randomness
from leaselib.stores.sqlite import _locking
from tests.support import history
from tests.support.cluster import LONG_LEASE_S, Cluster
from tests.support.history import liveness

RUN_INSTANCE = """
from tests.support.plugins.deliberate_bug import install_deliberate_bug
from tests.support import instance_program
install_deliberate_bug()
instance_program.main()
"""


@contextlib.contextmanager
def _running_cluster(folder, instances, jobs=(), **options):
    cluster = Cluster(f"sqlite:///{folder / 'leases.db'}", folder)
    try:
        config = cluster.make_config(jobs, options, then="forever")
        for _ in range(instances):
            cluster.run([sys.executable, "-c", RUN_INSTANCE], config, {})
        cluster.wait("up", 60, count=instances)
        yield cluster
    finally:
        cluster.close(check_invariants=False)


def _start_and_stop(folder, instances):
    with _running_cluster(folder, instances, stop_timeout=0) as cluster:
        cluster.stop_all(within_s=60)
        return history.check(cluster.history())


def stop_one_instance(folder):
    return _start_and_stop(folder, instances=1)


def stop_two_instances(folder):
    return _start_and_stop(folder, instances=2)


def outlast_the_interval_of_a_stored_job(folder):
    """Keep a stored job's run going until the store has decided on a later slot."""
    handler = {"name": "sync", "handler": True, "do": "hold", "seconds": 120}
    with _running_cluster(folder, 1, [handler], lease=LONG_LEASE_S) as cluster:
        cluster.store.put_job("sync:ann", "sync", Every(0.5))

        def later_slot_was_decided():
            return len(cluster.facts("start")) > 1 or cluster.events("skip", reason="overlap")

        cluster.until(later_slot_was_decided, "a second start or a skip", 60)
        return history.decisions.check(cluster.history().decisions).violations


def wait_for_file_lock(folder):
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
        store.probe()
    return liveness.waits(waits_ms, max_ms=10_000, p99_ms=500)
