"""Instances of earlier releases work beside the current version during a rolling upgrade and a rollback."""

import sys

import pytest

from leaselib import Every
from tests.support.cluster import Cluster, assert_started_once, due_in, wall_ms
from tests.support.releases import FIRST_RELEASE, PREVIOUS_RELEASE, extract_release
from tests.system.chaos.runner import STORES, dedicated_store

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(180)]

LEASE_S = 5
TIMEOUT_S = 30
TICK = {"name": "tick", "do": "quick", "every_ms": 500}
LONG = {"name": "long", "do": "hold", "seconds": 600, "every_ms": 1_000}
OVERRIDE_INTERVAL_MS = 701
OLD_PROGRAM = """
import os, sys
os.chdir(sys.argv[1])  # `python -c` imports from the working directory first.
import leaselib
assert leaselib.__file__.startswith(os.getcwd()), leaselib.__file__
from tests.support import instance_program
instance_program.main()
"""


class Deployment:
    """A cluster that can start instances of an earlier release and of the current version."""

    def __init__(self, cluster, old_root):
        self.cluster = cluster
        self._old_root = old_root

    def start_old(self, *jobs):
        config = self.cluster.make_config(list(jobs), {"lease": LEASE_S}, then="forever")
        instance = self.cluster.run([sys.executable, "-c", OLD_PROGRAM, str(self._old_root)], config, {})
        self.cluster.wait("up", TIMEOUT_S, pid=instance.pid)
        return instance

    def start_new(self, *jobs):
        (instance,) = self.cluster.boot(1, *jobs, lease=LEASE_S)
        return instance

    def wait_for_ticks(self, instance, fact="start", **fields):
        """Wait for three facts about future slots of the job `tick`, and return the slot of the third."""
        since_ms = wall_ms()
        third = self.cluster.wait(
            fact, TIMEOUT_S, count=3, pid=instance.pid, job="tick", slot=lambda slot_ms: slot_ms > since_ms, **fields
        )
        return third["slot"]


@pytest.fixture(params=[FIRST_RELEASE, PREVIOUS_RELEASE])
def release(request):
    return request.param


@pytest.fixture(params=STORES)
def backend(request):
    return request.param


@pytest.fixture
def deployment(release, backend, tmp_path):
    old_root = extract_release(release, tmp_path)
    with dedicated_store(backend, tmp_path) as (url, _):
        cluster = Cluster(url, tmp_path)
        try:
            yield Deployment(cluster, old_root)
            assert not cluster.events("store_error", reason={"permanent", "malformed", "reset"})
        finally:
            cluster.close(check_invariants=False)


def test_operator_actions_survive_an_upgrade_and_a_rollback(deployment, release, backend):
    cluster = deployment.cluster
    store = cluster.store
    # The first release has no pause. Only PostgreSQL, which runs the rules on the server, can enforce one on it.
    old_obeys_pause = release != FIRST_RELEASE or backend == "postgres"
    old = deployment.start_old(TICK, LONG)
    deployment.wait_for_ticks(old)
    new = deployment.start_new(TICK, LONG)

    store.pause("tick")
    store.reschedule("tick", Every(OVERRIDE_INTERVAL_MS / 1_000))
    paused_ms = wall_ms() + 1_000
    (cancelled,) = store.cancel("long")
    deployment.wait_for_ticks(new, "event", reason="paused")
    deployment.wait_for_ticks(old, "event", event="skip" if old_obeys_pause else "success")
    starts = cluster.facts("start", job="tick", slot=lambda slot_ms: slot_ms > paused_ms)
    assert {start["pid"] for start in starts} == (set() if old_obeys_pause else {old.pid})

    old.terminate()
    old.wait_exit(TIMEOUT_S)
    cluster.until(lambda: store.get("long", cancelled.slot).status == "failed", "the cancelled run has failed")
    assert store.run_now("tick").reason == "manual"
    assert store.resume() == ["tick"], "the pause must survive the old version's claims"
    assert deployment.wait_for_ticks(new) % OVERRIDE_INTERVAL_MS == 0

    store.reschedule("tick", None)
    old = deployment.start_old(TICK, LONG)
    new.terminate()
    assert deployment.wait_for_ticks(old) % TICK["every_ms"] == 0
    assert_started_once(cluster.facts(job="tick"))


def test_run_is_handed_over_to_the_new_version_and_back(deployment):
    cluster = deployment.cluster
    job = {**LONG, "every_ms": due_in(0.5)}
    runner = deployment.start_old(job)
    first = cluster.wait("start", TIMEOUT_S)
    for attempt, start_instance in ((2, deployment.start_new), (3, deployment.start_old)):
        successor = start_instance(job)
        runner.terminate()
        start = cluster.wait("start", TIMEOUT_S, pid=successor.pid)
        assert (start["slot"], start["attempt"], start["reason"]) == (first["slot"], attempt, "hand-over")
        runner = successor
