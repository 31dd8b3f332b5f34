"""A migration of the namespace's hash slot delays new work, but costs no lease, however long it takes."""

import threading
from contextlib import ExitStack

import pytest

from leaselib import Scheduler, StoreError
from leaselib._util.clock import to_ms
from leaselib.stores.redis._transport import router
from tests.integration.redis.redis_schedulers import EventLog
from tests.support.servers.redis_servers import ALL_LABELS, RedisCluster, program
from tests.support.stores.claims import claim, due, win
from tests.support.stores.redis_data import scan
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system, pytest.mark.timeout(120)]

PREFIX = "leaselib:{default}:"
LEASE_S = 3


@pytest.fixture(scope="module", params=ALL_LABELS)
def shared_cluster(request):
    with RedisCluster(program=program(request.param)) as cluster:
        yield cluster


def migrate(cluster, after_step):
    source = cluster.owner(PREFIX)
    cluster.move_slot(cluster.slot(PREFIX), source, cluster.other_node(source), after_step)


def test_heartbeat_works_at_every_stage(cluster, connect, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0)
    store = connect(cluster.url())
    run = win(store, due(store))
    refusals = []

    def renew():
        assert store.heartbeat("job", run.slot, run.token, 30, str(len(refusals)))
        assert not store.heartbeat("job", run.slot, "another token", 30)
        try:
            assert claim(store, run.slot).outcome == "running"
        except StoreError as error:
            refusals.append(error)

    migrate(cluster, renew)
    assert len(refusals) > 5
    assert all(error.transient and "hash slot is migrating" in str(error) for error in refusals)
    assert store.get("job", run.slot).checkpoint == len(refusals)


def test_runner_that_dies_after_a_migration_is_found_by_a_later_scan(cluster, connect, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0)
    store = connect(cluster.url())
    run = win(store, due(store), lease=0.01)
    first_steps = [lambda: store.heartbeat("job", run.slot, run.token, LEASE_S)]
    migrate(cluster, lambda: first_steps and first_steps.pop()())
    first_scan = scan(store, "job", since_ms=to_ms(run.started_at))
    assert first_scan.expired == ()
    until(lambda: scan(store, "job", since_ms=first_scan.now_ms).expired, "the dead run to be found")


def test_runs_outlast_a_migration_of_several_leases(cluster):
    may_end = {job: threading.Event() for job in ("ends meanwhile", "ends afterwards")}
    schedulers = [Scheduler(cluster.url(), lease=LEASE_S, jitter=0, poll_interval=0.2) for _ in range(2)]
    steps = []

    def work(ctx, job):
        while not may_end[job].wait(0.05):
            ctx.check()

    def take_two_leases():
        began = cluster.nodes[0].client().time()[0]
        until(lambda: cluster.nodes[0].client().time()[0] > began + 2 * LEASE_S, "two leases to pass")

    def after_step():
        steps.append(None)
        if len(steps) == 1:  # No key has moved yet.
            may_end["ends meanwhile"].set()
            take_two_leases()
        elif not cluster.owner(PREFIX).client().keys(f"{PREFIX}*"):
            take_two_leases()

    for scheduler in schedulers:
        scheduler.handler("work")(work)
    with EventLog().running(*schedulers) as log, ExitStack() as stack:
        for job, event in may_end.items():
            stack.callback(event.set)
            schedulers[0].enqueue("work", kwargs={"job": job})
        log.wait_for("start", 2)
        migrate(cluster, after_step)
        log.wait_for("success")
        may_end["ends afterwards"].set()
        log.wait_for("success", 2)
    assert [event.attempt for event in log.find("start")] == [1, 1]
    assert log.find("lost") == log.find("failed") == []
