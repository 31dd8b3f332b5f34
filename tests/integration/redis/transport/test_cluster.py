"""Store operations on Redis Cluster, including slot migration and node failure."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from leaselib import At, StoreError
from leaselib._leases import requests
from leaselib._leases.records import epoch_ms
from leaselib.stores.redis._transport import router
from tests.support.servers.redis_servers import (
    ALL_LABELS,
    RedisCluster,
    program,
)
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.stores.redis_data import (
    MILLISECOND,
    assert_permanent,
    cluster_key,
    create_user,
    current_second,
    exercise_store,
    scan,
    succeeds,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]
UNUSUAL_NAMES = ("{", "}", "{}", "}{", "{a}b", "{a", "a}", "{}{x}", "{{a}}", "*", "é{ü}💥", "a:b", "runs", "x" * 200)
KEYS_THAT_CLOSE_THE_PLAIN_LAYOUT = {
    f"leaselib:default:{name}"
    for name in ("epoch", "jobs", "instances", "handler-pauses", "index:marks:{leaselib:default:jobs}")
}


@pytest.fixture(scope="module", params=ALL_LABELS)
def shared_cluster(request):
    with RedisCluster(program=program(request.param)) as cluster:
        yield cluster


@pytest.fixture
def store(cluster, connect):
    return connect(cluster.url())


def test_all_keys_of_a_namespace_are_in_its_hash_slot(cluster, store):
    jobs = sorted([*UNUSUAL_NAMES, *(f"job-{number}" for number in range(30))])
    for job in jobs:
        exercise_store(store, job)
    assert store.unfinished(jobs) == []
    assert store.jobs() == []  # They were purged.
    slot = due(store) + MILLISECOND
    runs = [win(store, slot, job) for job in jobs]
    assert store.jobs() == jobs
    assert store.unfinished([*reversed(jobs), "unknown"]) == runs
    keys = {key for node in cluster.nodes for key in node.client().keys("*")}
    in_slot = set(cluster.node_of().client().execute_command("CLUSTER", "GETKEYSINSLOT", cluster.slot_of(), 1000))
    assert len(in_slot) > 2 * len(jobs)
    assert keys - in_slot == KEYS_THAT_CLOSE_THE_PLAIN_LAYOUT


@pytest.mark.parametrize("namespace", ["{", "}", "{a}b", "a:b", "é*"])
def test_namespace_with_an_unusual_name_has_one_hash_slot(cluster, connect, namespace):
    exercise_store(connect(cluster.url(), namespace=namespace))
    assert cluster.node_of(namespace).client().keys("*:runs")


def test_namespaces_are_spread_over_all_nodes(cluster, connect):
    for node in cluster.nodes:
        namespace = cluster.namespace_on(node)
        store = connect(cluster.url(), namespace=namespace)
        win(store, due(store))
        assert node.client().keys("*:runs") == [f"leaselib:{{{namespace}}}:job:runs"]


@pytest.mark.parametrize("reason", ["scheduled", "manual"])
def test_scan_finds_expired_runs(cluster, store, connect, reason):
    slot = due(store)
    jobs = ["a", "b", "c"]
    runs = [win(store, slot, job, reason=reason, lease=0.01) for job in jobs]
    win(store, slot, "live")
    cluster.node_of().client().set(cluster_key("malformed:runs"), "x")
    until(lambda: store.now() > runs[-1].lease_end, "the leases to expire")
    found = scan(connect(cluster.url()), "malformed", "idle", "live", *jobs)
    assert [record.job for record in found.expired] == jobs
    assert found.running == 4


def test_job_set_is_written_on_a_win(cluster, store):
    slot = due(store)
    assert claim(store, slot - timedelta(days=1), "late").outcome == "late"
    assert store.jobs() == []
    win(store, slot, "a")
    win(store, slot, "b")
    assert store.jobs() == ["a", "b"]
    assert cluster.node_of().client().smembers(cluster_key("jobs")) == {"a", "b"}


def test_job_set_of_the_wrong_type_is_a_permanent_error_of_the_store(cluster, store):
    client = cluster.node_of().client()
    slot = due(store)
    client.set(cluster_key("jobs"), "not a set")
    assert_permanent(lambda: claim(store, slot), "jobs' has the wrong type")
    client.delete(cluster_key("jobs"))
    win(store, slot + MILLISECOND, overlap="allow")
    assert store.jobs() == ["job"]


def test_epoch_changes_only_if_the_node_of_the_namespace_loses_its_data(cluster, store, connect):
    slot = due(store)
    epoch = store.ping().epoch
    assert claim(store, slot).epoch == epoch
    for node in cluster.nodes:
        if node is not cluster.node_of():
            node.client().flushall()
    for client in (store, connect(cluster.url())):
        response = claim(client, slot)
        assert (response.outcome, response.epoch) == ("running", epoch)

    cluster.node_of().client().flushall()
    assert claim(store, slot, takeover_of=1).outcome == "gone"
    restarted = claim(store, slot + MILLISECOND)
    assert restarted.outcome == "won"
    assert epoch_ms(restarted.epoch) > epoch_ms(epoch)
    assert store.ping().epoch == connect(cluster.url()).ping().epoch == restarted.epoch


def test_clients_and_jobs_agree_on_the_epoch(cluster, store, connect):
    slot = current_second()
    epochs = {claim(connect(cluster.url()), slot, job).epoch for job in ("job-1", "job-2") for _ in range(3)}
    assert epochs == {store.ping().epoch}


def test_migrating_namespace_accepts_only_heartbeats_until_its_keys_have_moved(cluster, store, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0.05)
    run = win(store, due(store))
    source = cluster.node_of()
    target = cluster.other_node(source)
    outcomes = []

    def resend_claim():
        try:
            outcomes.append(claim(store, run.slot, token=run.token).outcome)
        except StoreError as error:
            is_explained = error.transient and error.job is None and "--cluster fix" in str(error)
            outcomes.append("retry" if is_explained else error)
        assert store.heartbeat("job", run.slot, run.token, 30)

    cluster.move_slot(cluster.slot_of(), source, target, resend_claim)
    assert (set(outcomes[:-1]), outcomes[-1]) == ({"retry"}, "won")
    assert scan(store, "job").running == 1
    cluster.move_slot(cluster.slot_of(), target, source, lambda: None)
    assert store.finish("job", run.slot, run.token, "success")


@pytest.mark.parametrize("moved_share", [0, 0.5, 1])
def test_requests_are_retried_until_a_migration_ends(cluster, store, monkeypatch, moved_share):
    def work():
        store.put_job("job", "send", At(store.now() + timedelta(days=1)))
        store.pause("job")
        assert [job for _, job in store.send_request(requests.FindJobs("paused")).jobs] == ["job"]
        assert store.resume("job") == ["job"]

    def start_work():
        if next(stages) == stage:
            futures.append(pool.submit(work))
            until(lambda: retries, "a refusal")

    work()
    retries, futures, stages = [], [], itertools.count()
    monkeypatch.setattr(router.clock, "sleep", lambda seconds: retries.append(time.sleep(seconds)))
    source = cluster.node_of()
    stage = int(moved_share * source.client().execute_command("CLUSTER", "COUNTKEYSINSLOT", cluster.slot_of()))
    target = cluster.other_node(source)
    with ThreadPoolExecutor(1) as pool:
        cluster.move_slot(cluster.slot_of(), source, target, start_work)
    cluster.move_slot(cluster.slot_of(), target, source, lambda: None)
    futures[0].result()


def test_claim_of_a_new_job_leaves_no_key_behind_at_any_stage_of_a_migration(cluster, store, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0)
    slot = due(store)
    source = cluster.node_of()
    target = cluster.other_node(source)
    win(store, slot, "moving")
    jobs = []

    def claim_new_job():
        jobs.append(f"new-{len(jobs)}")
        succeeds(lambda: win(store, slot, jobs[-1], token="t"))

    cluster.move_slot(cluster.slot_of(), source, target, claim_new_job)
    assert source.client().keys(cluster_key("*")) == []
    assert store.jobs() == ["moving", jobs[-1]]
    for job in jobs:
        assert win(store, slot, job, token="t").attempt == 1
        assert store.finish(job, slot, "t", "success")
        assert store.purge(job) == 1
    cluster.move_slot(cluster.slot_of(), target, source, lambda: None)


def test_configuration_mistakes_are_permanent_errors(cluster, connect):
    assert_permanent(lambda: claim(connect(cluster.nodes[0].url()), current_second()), r"Use redis\+cluster://")
    url = create_user(cluster, without=["+cluster|slots"])
    assert_permanent(connect(url).ping, "ACL SETUSER")
    assert_permanent(connect(url.replace("s3cret", "wrong")).ping, "username or password")


def wait_for_win(store, slot, job, within_s=20):
    until(lambda: succeeds(lambda: claim(store, slot, job, timeout=2).outcome == "won"), "a won claim", within_s)


@pytest.mark.slow
def test_incomplete_slot_map_from_the_first_node_is_replaced(connect):
    with RedisCluster() as cluster, RedisCluster.node() as outsider:
        isolated, *others = cluster.nodes
        namespaces = [cluster.namespace_on(node) for node in others]
        for node in others:
            isolated.client().execute_command("CLUSTER", "FORGET", cluster.id_of(node))
        for first in (outsider, isolated):
            url = f"redis+cluster://127.0.0.1:{first.port},127.0.0.1:{others[0].port}"
            for namespace in namespaces:
                wait_for_win(connect(url, namespace=namespace), current_second(), f"job-{first.port}", within_s=5)


@pytest.mark.slow
def test_failed_node_affects_only_its_namespaces(cluster, connect):
    failed, healthy, _ = cluster.nodes
    safe_url = cluster.url(namespace=cluster.namespace_on(healthy))
    affected, safe = connect(cluster.url(namespace=cluster.namespace_on(failed))), connect(safe_url)
    slot = due(safe)
    win(affected, slot)
    run = win(safe, slot)
    failed.kill()
    for _ in range(3):
        assert_transient(lambda: claim(affected, slot, timeout=2))
        assert safe.heartbeat("job", slot, run.token, 30)
        assert claim(connect(safe_url), slot).outcome == "running"
    failed.start()
    wait_for_win(affected, slot, "job")
    failed.freeze()
    assert_transient(lambda: claim(affected, slot, timeout=0.5))
    assert safe.heartbeat("job", slot, run.token, 30, timeout=2)
    assert claim(connect(safe_url), slot, timeout=6).outcome == "running"
