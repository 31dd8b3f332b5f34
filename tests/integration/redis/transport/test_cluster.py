"""Store operations on Redis Cluster, including slot migration and node failure."""

import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
import redis

from leaselib import At, StoreError
from leaselib._leases import requests
from leaselib._leases.records import epoch_ms
from leaselib._util.clock import to_ms
from leaselib.stores.redis._indexes import upkeep
from leaselib.stores.redis._transport import router
from tests.support.servers.redis_servers import (
    ALL_LABELS,
    RedisCluster,
    program,
)
from tests.support.stores.claims import claim, due, win
from tests.support.stores.redis_data import (
    EPOCH_KEY,
    JOB_SET_KEY,
    MILLISECOND,
    assert_permanent,
    create_user,
    current_second,
    exercise_store,
    job_on,
    runs_key,
    scan,
    slots_key,
    succeeds,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]
UNUSUAL_NAMES = ("{", "}", "{}", "}{", "{a}b", "{a", "a}", "{}{x}", "{{a}}", "*", "é{ü}💥", "a:b", "runs", "x" * 200)


@pytest.fixture(scope="module", params=ALL_LABELS)
def shared_cluster(request):
    with RedisCluster(program=program(request.param)) as cluster:
        yield cluster


@pytest.fixture
def store(cluster, connect):
    return connect(cluster.url())


def test_jobs_are_spread_over_all_nodes(cluster, store):
    jobs = sorted([*UNUSUAL_NAMES, *(f"job-{number}" for number in range(30))])
    for job in jobs:
        assert cluster.slot(runs_key(job)) == cluster.slot(slots_key(job))
        exercise_store(store, job)
    assert store.unfinished(jobs) == []
    assert store.jobs() == []  # They were purged.
    slot = due(store) + MILLISECOND
    runs = [win(store, slot, job) for job in jobs]
    assert store.jobs() == jobs
    assert store.unfinished([*reversed(jobs), "unknown"]) == runs
    assert all(node.client().keys("*:runs") for node in cluster.nodes)


@pytest.mark.parametrize("reason", ["scheduled", "manual"])
def test_scan_finds_expired_runs_on_every_node(cluster, store, connect, reason):
    slot = due(store)
    jobs = [job_on(cluster, node) for node in cluster.nodes]
    runs = [win(store, slot, job, reason=reason, lease=0.01) for job in jobs]
    win(store, slot, "live")
    cluster.owner(runs_key("malformed")).client().set(runs_key("malformed"), "x")
    until(lambda: store.now() > runs[-1].lease_end, "the leases to expire")
    found = scan(connect(cluster.url()), "malformed", "idle", "live", *jobs)
    assert [record.job for record in found.expired] == jobs
    assert (found.running, found.idle) == (4, ("malformed", "idle"))


def test_job_set_is_written_on_a_win_and_restored_after_loss(cluster, store, connect):
    slot = due(store)
    assert claim(store, slot - timedelta(days=1), "late").outcome == "late"
    assert store.jobs() == []
    win(store, slot, "a")
    win(store, slot, "b")
    assert store.jobs() == ["a", "b"]
    cluster.owner(JOB_SET_KEY).client().delete(JOB_SET_KEY)
    win(connect(cluster.url()), slot + MILLISECOND, "a", overlap="allow")
    assert store.jobs() == ["a"]


def test_claim_wins_even_if_the_job_set_cannot_be_updated(cluster, store, caplog, monkeypatch):
    monkeypatch.setattr(upkeep, "RETRY_DELAY_NS", 0)
    set_node = cluster.owner(JOB_SET_KEY)
    job = job_on(cluster, cluster.other_node(set_node))
    set_node.client().set(JOB_SET_KEY, "not a set")
    run = win(store, due(store), job)
    assert "Could not update the job list" in caplog.text
    with pytest.raises(StoreError, match="WRONGTYPE"):
        store.jobs()
    set_node.client().delete(JOB_SET_KEY)
    assert store.finish(job, run.slot, run.token, "success")
    win(store, run.slot + MILLISECOND, job)
    assert store.jobs() == [job]


def test_data_loss_changes_only_the_epochs_on_that_node(cluster, store):
    slot = due(store)
    epoch = store.ping().epoch
    epoch_node = cluster.owner(EPOCH_KEY)
    flushed_node = cluster.other_node(epoch_node)
    safe_job = job_on(cluster, epoch_node)
    lost_job = job_on(cluster, flushed_node)
    safe = claim(store, slot, safe_job)
    lost = claim(store, slot, lost_job)
    assert len({epoch, safe.job_epoch, lost.job_epoch, None}) == 4

    flushed_node.client().flushall()
    assert claim(store, slot, lost_job, takeover_of=1).outcome == "gone"
    restarted = claim(store, slot + MILLISECOND, lost_job)
    assert restarted.outcome == "won"
    assert restarted.job_epoch != lost.job_epoch
    assert epoch_ms(restarted.job_epoch) > to_ms(slot)
    assert claim(store, slot, safe_job).job_epoch == safe.job_epoch
    assert store.ping().epoch == restarted.epoch == safe.epoch == epoch

    epoch_node.client().flushall()
    assert epoch_ms(store.ping().epoch) > epoch_ms(epoch)
    assert claim(store, slot, lost_job).job_epoch == restarted.job_epoch


def test_clients_agree_on_epochs(cluster, store, connect):
    slot = due(store)
    for job in ("job-1", "job-2"):
        assert len({claim(connect(cluster.url()), slot, job).job_epoch for _ in range(3)}) == 1
    assert store.ping().epoch == connect(cluster.url()).ping().epoch


def test_migrating_job_is_unavailable_only_while_its_keys_are_split(cluster, store, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0.05)
    run = win(store, due(store))
    hash_slot = cluster.slot(runs_key("job"))
    source = cluster.owner(runs_key("job"))
    target = cluster.other_node(source)
    outcomes = []

    def resend_claim():
        assert scan(store, "job").running == 1
        try:
            outcomes.append(claim(store, run.slot, token=run.token).outcome)
        except StoreError as error:
            outcomes.append("retry" if error.transient and "--cluster fix" in str(error) else error)
        assert store.heartbeat("job", run.slot, run.token, 30)
        assert store.get("job", run.slot) is not None

    cluster.move_slot(hash_slot, source, target, resend_claim)
    assert outcomes == ["won", "retry", "won", "won"]
    cluster.move_slot(hash_slot, target, source, lambda: None)
    assert store.finish("job", run.slot, run.token, "success")


@pytest.mark.parametrize("moved_key", [JOB_SET_KEY, runs_key("job"), "leaselib:default:acts"])
@pytest.mark.parametrize("stage", [0, 1])
def test_requests_are_retried_until_a_migration_ends(cluster, store, monkeypatch, moved_key, stage):
    def work():
        store.put_job("job", "send", At(store.now() + timedelta(days=1)))
        store.pause("job")
        assert [job for _, job in store.send_request(requests.FindJobs("paused")).jobs] == ["job"]
        assert store.resume("job") == ["job"]

    def start_work():
        if next(stages) == stage:
            futures.append(pool.submit(work))
            until(lambda: retries or futures[0].done(), "a refusal")

    work()
    retries, futures, stages = [], [], itertools.count()
    monkeypatch.setattr(router.clock, "sleep", lambda seconds: retries.append(time.sleep(seconds)))
    source = cluster.owner(moved_key)
    target = cluster.other_node(source)
    with ThreadPoolExecutor(1) as pool:
        cluster.move_slot(cluster.slot(moved_key), source, target, start_work)
    cluster.move_slot(cluster.slot(moved_key), target, source, lambda: None)
    futures[0].result()


def test_new_job_can_start_at_every_stage_of_a_migration(cluster, store):
    slot = due(store)
    hash_slot = cluster.slot(runs_key("moving"))
    names = map(str, itertools.count())
    colocated_jobs = (name for name in names if redis.crc.key_slot(runs_key(name).encode()) == hash_slot)
    source = cluster.owner(runs_key("moving"))
    target = cluster.other_node(source)
    runs = [win(store, slot, "moving")]

    def start_new_job():
        job = next(colocated_jobs)
        assert claim(store, slot - timedelta(days=1), job).outcome == "late"
        runs.append(win(store, slot, job))
        assert claim(store, slot, job).outcome == "running"
        assert store.heartbeat(job, slot, runs[-1].token, 30)

    cluster.move_slot(hash_slot, source, target, start_new_job)
    for run in runs:
        assert store.runs(run.job) == [store.get(run.job, slot)]
        assert store.finish(run.job, slot, run.token, "success")
        assert store.purge(run.job) == 1
    assert source.client().keys("leaselib:{*}:*") == []
    cluster.move_slot(hash_slot, target, source, lambda: None)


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
        for node in others:
            isolated.client().execute_command("CLUSTER", "FORGET", cluster.id_of(node))
        for first in (outsider, isolated):
            store = connect(f"redis+cluster://127.0.0.1:{first.port},127.0.0.1:{others[0].port}")
            for node in others:
                wait_for_win(store, current_second(), job_on(cluster, node, prefix=first.port), within_s=5)


def test_frozen_node_leaves_time_for_the_second_step_of_a_healthy_one(cluster, store):
    frozen = cluster.owner(EPOCH_KEY)
    run = win(store, due(store), job_on(cluster, cluster.other_node(frozen)))
    frozen.freeze()
    scanned, _ = store.send_batch([requests.ScanExpired(0, (run.job,)), requests.Ping()], 4)
    assert not isinstance(scanned, StoreError)
    assert scanned.running == 1


@pytest.mark.slow
def test_failed_node_affects_only_its_jobs(cluster, store, connect):
    slot = due(store)
    healthy = cluster.owner(EPOCH_KEY)
    failed = cluster.other_node(healthy)
    affected = win(store, slot, job_on(cluster, failed))
    safe = win(store, slot, job_on(cluster, healthy))
    failed.kill()
    for _ in range(3):
        assert not succeeds(lambda: claim(store, slot, affected.job, timeout=2))
        assert store.heartbeat(safe.job, slot, safe.token, 30)
        assert claim(store, slot, safe.job).outcome == "running"
    failed.start()
    wait_for_win(store, slot, affected.job)
    failed.freeze()
    assert not succeeds(lambda: claim(store, slot, affected.job, timeout=0.5))
    assert claim(connect(cluster.url()), slot, safe.job, timeout=6).outcome == "running"
