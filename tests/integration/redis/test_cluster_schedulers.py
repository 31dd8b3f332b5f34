"""Schedulers on Redis Cluster. A namespace depends on its own node as on a single server, and on no other."""

import itertools
import time
from contextlib import contextmanager
from functools import partial

import pytest

from leaselib import Scheduler
from tests.integration.redis.redis_schedulers import EventLog, ticking_schedulers
from tests.support.plugins.deadlines import deadline
from tests.support.servers.redis_servers import RedisCluster
from tests.support.stores.claims import win
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(120)]


JOBS = ["a", "b", "c"]


def assert_undisturbed(log, jobs):
    assert log.find("failed") == []
    for job in jobs:
        log.assert_ran_every_second(job)


def test_unannounced_runs_are_taken_over_within_the_bound(cluster, connect):
    store = connect(cluster.url())
    heartbeat_s = 0.3
    backup = Scheduler(cluster.url(), lease=6, heartbeat=heartbeat_s, catch_up=0)
    for job in JOBS:
        backup.every(days=36_500, name=job)(lambda: None)
    with EventLog().running(backup) as log:
        for round_number in (1, 2):  # Recovery at startup could find the runs of the first round.
            runs = [win(store, store.now(), job, reason="manual", lease=0.5) for job in JOBS]
            log.wait_for("success", round_number * len(JOBS), attempt=2)
            for run in runs:
                delay = store.get(run.job, run.slot).started_at - run.lease_end
                with deadline():
                    assert delay.total_seconds() < 2 * heartbeat_s + 1


@contextmanager
def killed(cluster, node):
    node.kill()
    yield
    node.start()


@contextmanager
def frozen(cluster, node):
    node.freeze()
    yield
    node.thaw()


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
    unused_slot = cluster.slot_of(cluster.namespace_on(node))
    admin = node.client()
    admin.config_set("cluster-require-full-coverage", "yes")
    admin.execute_command("CLUSTER", "DELSLOTS", unused_slot)
    try:
        yield
    finally:
        admin.execute_command("CLUSTER", "ADDSLOTS", unused_slot)
        admin.config_set("cluster-require-full-coverage", "no")


@pytest.mark.parametrize("fault", [killed, frozen, password_changed, reports_cluster_down])
def test_failed_node_is_an_outage_of_its_namespace_and_disturbs_no_other(cluster, fault):
    node = cluster.node_of()
    other_url = cluster.url(namespace=cluster.namespace_on(cluster.other_node(node)))
    with ticking_schedulers(cluster.url(), JOBS) as affected, ticking_schedulers(other_url, JOBS) as other:
        for log in (affected, other):
            log.wait_for_more_successes(JOBS, 2)
        with fault(cluster, node):
            affected.wait_for("store_error", 2)
            other.wait_for_more_successes(JOBS, 4)
            assert affected.find("store_ok") == []
        affected.wait_for("store_ok", 2)  # One instance can run every slot while the other waits to retry.
        affected.wait_for_more_successes(JOBS, 3)
    assert {event.job for event in affected.find("store_error") + affected.find("store_ok")} == {None}
    assert other.find("store_error") == other.find("lost") == []
    assert_undisturbed(other, JOBS)


@pytest.mark.parametrize("fault", [killed, frozen, password_changed, reports_cluster_down])
def test_new_instances_start_while_another_node_has_failed(cluster, connect, fault):
    failed = cluster.nodes[0]  # The URL names it first.
    url = cluster.url(namespace=cluster.namespace_on(cluster.nodes[-1]))
    connect(url).ping()  # Only the first use of a namespace needs other nodes.
    with fault(cluster, failed), ticking_schedulers(url, JOBS) as log:
        log.wait_for_more_successes(JOBS, 3)
    assert log.find("store_error") == log.find("lost") == []
    assert_undisturbed(log, JOBS)


def test_data_loss_is_reported_as_a_reset_only_by_the_namespace_on_that_node(cluster):
    node = cluster.node_of()
    other_url = cluster.url(namespace=cluster.namespace_on(cluster.other_node(node)))
    with ticking_schedulers(cluster.url(), JOBS) as affected, ticking_schedulers(other_url, JOBS) as other:
        for log in (affected, other):
            log.wait_for_more_successes(JOBS, 2)
        node.client().flushall()
        affected.wait_for("store_error", 2, reason="reset")
        affected.wait_for_more_successes(JOBS, 3)
    assert [(event.job, event.reason) for event in affected.find("store_error")] == [(None, "reset")] * 2
    for job in JOBS:
        affected.assert_no_duplicates(job)
    assert other.find("store_error") == []
    assert_undisturbed(other, JOBS)


def test_jobs_continue_after_the_cluster_has_replaced_their_node():
    with RedisCluster() as cluster:
        primary = cluster.node_of()
        replica = cluster.add_replica(primary)
        with ticking_schedulers(cluster.url(), ["tick"]) as log:
            log.wait_for("success", 2)
            cluster.wait_for_replica(primary, replica)
            primary.kill()
            log.wait_for("store_error", 2, job=None)
            log.wait_for_more_successes(["tick"], 3)
            log.wait_for("store_ok", 2, job=None)
    assert log.find("failed") == []
    log.assert_no_duplicates("tick")


def test_losing_all_nodes_is_a_store_wide_outage(cluster):
    with ticking_schedulers(cluster.url(), JOBS) as log:
        log.wait_for_more_successes(JOBS, 1)
        for node in cluster.nodes:
            node.kill()
        log.wait_for("store_error", 2, job=None)
        for node in cluster.nodes:
            node.start()
        log.wait_for_more_successes(JOBS, 2)
        log.wait_for("store_ok", 2, job=None)


def test_slot_migration_neither_loses_nor_repeats_runs(cluster, connect):
    job = "moving {job}"
    original = cluster.node_of()
    other = cluster.other_node(original)
    with ticking_schedulers(cluster.url(), [job]) as log:
        log.wait_for("success")
        for source, target in ((original, other), (other, original)):
            # Stretch the migration to over a second, so that it overlaps with claims.
            step_s = 1.2 / source.client().execute_command("CLUSTER", "COUNTKEYSINSLOT", cluster.slot_of())
            cluster.move_slot(cluster.slot_of(), source, target, partial(time.sleep, step_s))
            log.wait_for_more_successes([job], 2)
        until(lambda: len(log.find("store_ok")) == len(log.find("store_error")), "the end of each outage")
    assert all("hash slot is migrating" in event.error for event in log.find("store_error"))
    assert log.find("lost") == []
    assert_undisturbed(log, [job])
    runs = connect(cluster.url()).runs(job)
    assert {run.attempt for run in runs} == {1}
    assert {(newer.slot - older.slot).total_seconds() for newer, older in itertools.pairwise(runs)} == {1}
