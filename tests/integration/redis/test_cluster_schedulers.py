"""Schedulers on Redis Cluster. A node's failure must not disturb the jobs on other nodes."""

import itertools
import time
from contextlib import contextmanager

import pytest

from leaselib import Scheduler
from tests.integration.redis.redis_schedulers import EventLog, ticking_schedulers
from tests.support.plugins.deadlines import deadline
from tests.support.stores.claims import win
from tests.support.stores.redis_data import (
    EPOCH_KEY,
    job_on,
    runs_key,
    slots_key,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(120)]


def split_jobs(cluster, failing_node):
    """Return a job on the failing node, and a list with one job on each other node."""
    return job_on(cluster, failing_node), [job_on(cluster, node) for node in cluster.nodes if node is not failing_node]


def assert_undisturbed(log, jobs):
    assert log.find("failed") == []
    for job in jobs:
        log.assert_ran_every_second(job)


def test_unannounced_runs_are_taken_over_within_the_bound(cluster, connect):
    jobs = [job_on(cluster, node) for node in cluster.nodes]
    store = connect(cluster.url())
    heartbeat_s = 0.3
    backup = Scheduler(cluster.url(), lease=6, heartbeat=heartbeat_s, catch_up=0)
    for job in jobs:
        backup.every(days=36_500, name=job)(lambda: None)
    with EventLog().running(backup) as log:
        for round_number in (1, 2):  # Recovery at startup could find the runs of the first round.
            runs = [win(store, store.now(), job, reason="manual", lease=0.5) for job in jobs]
            log.wait_for("success", round_number * len(jobs), attempt=2)
            for run in runs:
                delay = store.get(run.job, run.slot).started_at - run.lease_end
                with deadline():
                    assert delay.total_seconds() < 2 * heartbeat_s + 1


@pytest.mark.parametrize("fault", ["kill another node", "freeze the epoch's node"])
def test_unreachable_node_stops_only_its_jobs(cluster, fault):
    if fault == "kill another node":
        node = cluster.other_node(cluster.owner(EPOCH_KEY))
        fail = node.kill
        recover = node.start
    else:
        node = cluster.owner(EPOCH_KEY)
        fail = node.freeze
        recover = node.thaw
    affected, others = split_jobs(cluster, node)
    jobs = [affected, *others]
    with ticking_schedulers(cluster.url(), jobs) as log:
        log.wait_for_more_successes(jobs, 2)
        fail()
        log.wait_for("store_error", 2, job=affected)
        log.wait_for_more_successes(others, 4)
        assert log.store_wide_events() == []
        assert {event.job for event in log.find("store_error")} == {affected}
        recover()
        log.wait_for_more_successes(jobs, 3)
    assert log.find("lost") == []
    assert_undisturbed(log, others)


@pytest.mark.parametrize("scope", ["job", "node"])
def test_data_loss_is_reported_only_for_affected_jobs(cluster, scope):
    node = cluster.other_node(cluster.owner(EPOCH_KEY))
    affected, others = split_jobs(cluster, node)
    jobs = [affected, *others]
    with ticking_schedulers(cluster.url(), jobs) as log:
        log.wait_for_more_successes(jobs, 2)
        # An instance learns a job's epoch from its first claim, and cannot notice a loss before that.
        until(lambda: len(log.runners(affected)) == 2, "a run on each instance", 40)
        if scope == "job":
            node.client().delete(runs_key(affected), slots_key(affected))
        else:
            node.client().flushall()
        log.wait_for("store_error", 2, job=affected)
        log.wait_for_more_successes(jobs, 3)
    assert log.store_wide_events() == []
    assert [(event.job, event.reason) for event in log.find("store_error")] == [(affected, "reset")] * 2
    log.assert_no_duplicates(affected)
    assert_undisturbed(log, others)


@contextmanager
def password_changed(cluster, node):
    node.client().execute_command("ACL", "SETUSER", "admin", "on", ">pw", "allcommands")
    admin = node.client(username="admin", password="pw")
    admin.execute_command("ACL", "SETUSER", "default", "resetpass", ">secret")
    admin.execute_command("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
    try:
        yield
    finally:
        admin.execute_command("ACL", "SETUSER", "default", "nopass")


@contextmanager
def reports_cluster_down(cluster, node):
    unused_slot = cluster.slot(runs_key(job_on(cluster, node, prefix="unused")))
    admin = node.client()
    admin.config_set("cluster-require-full-coverage", "yes")
    admin.execute_command("CLUSTER", "DELSLOTS", unused_slot)
    try:
        yield
    finally:
        admin.execute_command("CLUSTER", "ADDSLOTS", unused_slot)
        admin.config_set("cluster-require-full-coverage", "no")


@pytest.mark.parametrize("fault", [password_changed, reports_cluster_down])
def test_refusing_node_stops_only_its_jobs(cluster, fault):
    node = cluster.other_node(cluster.owner(EPOCH_KEY))
    affected, others = split_jobs(cluster, node)
    jobs = [affected, *others]
    with ticking_schedulers(cluster.url(), jobs) as log:
        log.wait_for_more_successes(jobs, 2)
        with fault(cluster, node):
            log.wait_for("store_error", 2, job=affected)
            log.wait_for_more_successes(others, 4)
            assert [event.job for event in log.find("store_error")] == [affected] * 2
            assert log.find("store_ok") == []
        log.wait_for("store_ok", 2, job=affected)  # One instance can run every slot while the other waits to retry.
        log.wait_for_more_successes(jobs, 3)
    assert log.store_wide_events() == []
    assert len(log.find("store_ok", job=affected)) == 2
    assert log.find("lost") == []
    assert_undisturbed(log, others)


def test_losing_all_nodes_is_a_store_wide_outage(cluster):
    jobs = [job_on(cluster, node) for node in cluster.nodes]
    with ticking_schedulers(cluster.url(), jobs) as log:
        log.wait_for_more_successes(jobs, 1)
        for node in cluster.nodes:
            node.kill()
        log.wait_for("store_error", 2, job=None)
        for node in cluster.nodes:
            node.start()
        log.wait_for_more_successes(jobs, 2)
        log.wait_for("store_ok", 2, job=None)


def test_slot_migration_neither_loses_nor_repeats_runs(cluster, connect):
    job = "moving {job}"
    original = cluster.owner(runs_key(job))
    other = cluster.other_node(original)
    with ticking_schedulers(cluster.url(), [job]) as log:
        log.wait_for("success")
        for source, target in ((original, other), (other, original)):
            # Slow the migration down so that it overlaps with claims.
            cluster.move_slot(cluster.slot(runs_key(job)), source, target, lambda: time.sleep(0.3))
            log.wait_for_more_successes([job], 2)
    assert log.store_wide_events() == []
    assert log.find("lost") == []
    assert_undisturbed(log, [job])
    runs = connect(cluster.url()).runs(job)
    assert {run.attempt for run in runs} == {1}
    assert {(newer.slot - older.slot).total_seconds() for newer, older in itertools.pairwise(runs)} == {1}
