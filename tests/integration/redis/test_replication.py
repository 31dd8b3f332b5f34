"""The wait_replicas option, and requests that reach a replica."""

import re
import time
from datetime import timedelta
from functools import partial

import pytest

from leaselib import At, Every, Scheduler, StoreError
from leaselib._leases.requests import Purge
from tests.support.plugins.deadlines import deadline
from tests.support.servers.redis_servers import RedisCluster, replica_of, wait_for_sync
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.stores.redis_data import MILLISECOND, cluster_key, current_second, succeeds
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]


@pytest.fixture
def primary(server):
    return server


def assert_unreplicated(call):
    with pytest.raises(StoreError, match="0 of 1 replicas") as caught:
        call()
    assert (caught.value.transient, caught.value.unreplicated, caught.value.job) == (True, True, None)


def test_wins_and_finishes_reach_the_replica_before_they_return(primary, replica, connect):
    waiting = connect(primary.url(), wait_replicas=1, wait_timeout=5)
    on_replica = connect(replica.url())
    for offset in range(20):
        run = win(waiting, due(waiting) + offset * MILLISECOND)
        assert on_replica.get("job", run.slot) == run
        assert waiting.finish("job", run.slot, run.token, "success")
        assert on_replica.get("job", run.slot).status == "success"


def test_unconfirmed_claim_wins_when_resent_with_a_replica(primary, connect):
    waiting = connect(primary.url(), wait_replicas=1, wait_timeout=0.1)
    send = partial(win, waiting, due(waiting), token="token", max_attempts=1)
    assert_unreplicated(send)
    with replica_of(primary):
        assert until(lambda: succeeds(send), "the replica to confirm").attempt == 1


def test_changes_to_a_job_wait_for_the_replica_also_when_retried(primary, connect):
    waiting = connect(primary.url(), wait_replicas=1, wait_timeout=0.1)
    put = partial(waiting.put_job, "job", "send", Every(days=1))
    for change in (put, put, partial(waiting.pause, "job")):
        assert_unreplicated(change)
    with replica_of(primary) as replica:
        until(lambda: succeeds(lambda: not put()), "the replica to confirm")
        assert waiting.put_job("other", "send", Every(days=1))
        assert connect(replica.url()).has_job("other")


def test_change_in_a_cluster_waits_for_a_replica_of_the_namespaces_node(connect):
    with RedisCluster() as cluster:
        waiting = connect(cluster.url(), wait_replicas=1, wait_timeout=0.1)
        put = partial(waiting.put_job, "job", "send", Every(days=1))
        assert_unreplicated(put)
        replica = cluster.add_replica(cluster.node_of())
        until(lambda: succeeds(lambda: not put()), "the replica to confirm")
        assert replica.client().keys(cluster_key("job:runs"))


def test_refusals_heartbeats_and_reads_do_not_wait(primary, store, connect):
    waiting = connect(primary.url(), wait_replicas=1)
    slot = due(store)
    run = win(store, slot)
    assert store.finish("ended", slot, win(store, slot, "ended").token, "success")
    assert claim(waiting, slot).outcome == "running"
    assert claim(waiting, slot + MILLISECOND).outcome == "overlap"
    assert claim(waiting, slot, "ended").outcome == "finished"
    assert not waiting.finish("job", slot, "wrong token", "success")
    assert not waiting.release("job", slot, "wrong token")
    assert waiting.heartbeat("job", slot, run.token, 30)
    assert waiting.runs("job")
    assert waiting.unfinished(["job"])
    assert waiting.ping()
    assert "cmdstat_wait" not in primary.client().info("commandstats")


def test_stalled_replica_blocks_wins_finishes_and_probes(primary, replica, replication_link, connect):
    impatient = connect(primary.url(), wait_replicas=1, wait_timeout=0.1)
    patient = connect(primary.url(), wait_replicas=1, wait_timeout=5)
    slot = due(patient)
    run = win(patient, slot)
    finish = partial(impatient.finish, "ending", slot, win(patient, slot, "ending").token, "success")
    assert patient.probe()
    replication_link.hold()
    for number in range(3):  # Resending on a new connection must not count as a confirmation.
        assert_unreplicated(finish)
        assert_unreplicated(lambda: claim(impatient, slot, token=run.token))
        assert_unreplicated(partial(claim, impatient, slot, f"other-{number}"))
        assert_unreplicated(impatient.probe)
        assert claim(impatient, slot).outcome == "running"
        assert impatient.heartbeat("job", slot, run.token, 30)
        impatient.close()
    replication_link.go_on()
    until(lambda: succeeds(finish) and succeeds(impatient.probe), "the replica to catch up")
    assert win(patient, slot, "later").attempt == 1


def test_probe_waits_for_replicas(primary, connect):
    assert_unreplicated(connect(primary.url(), wait_replicas=1, wait_timeout=0.01).probe)


def test_putting_the_job_that_an_unreplicated_enqueue_names_stores_it_once(primary, connect):
    with pytest.raises(StoreError, match="replace=False") as caught:
        Scheduler(connect(primary.url(), wait_replicas=1, wait_timeout=0.01)).enqueue("mail", retention=0)
    name = re.search("The job '(.+?)'", str(caught.value))[1]
    store = connect(primary.url())
    store.put_job(name, "mail", At(store.now()), retention=0, replace=False)
    assert [job.name for job in store.find_jobs(handler="mail")] == [name]


def test_replica_wait_is_limited_by_the_request_timeout(primary, connect):
    waiting = connect(primary.url(), wait_replicas=1, wait_timeout=60)
    started = time.monotonic()
    assert_transient(lambda: claim(waiting, current_second(), timeout=5), r"0 of 1 replicas .* within [23](\.\d+)? s")
    with deadline():
        assert time.monotonic() - started < 5


def test_replica_never_gives_a_definite_refusal(primary, store, replica, replication_link, connect):
    """A lagging replica does not know recent runs, so trusting its refusal could lose a valid finish."""
    stale = connect(replica.url())
    slot = due(store)
    known = win(store, slot, "known")
    assert store.finish("ended", slot, win(store, slot, "ended", token="t").token, "success")
    assert store.release("released", slot, win(store, slot, "released", token="t").token)
    wait_for_sync(primary, replica)
    replication_link.hold()
    win(store, slot, "unknown", token="t")
    for call in (
        lambda: stale.heartbeat("unknown", slot, "t", 30),
        lambda: stale.finish("unknown", slot, "t", "success"),
        lambda: stale.release("unknown", slot, "t"),
        lambda: claim(stale, slot, "unknown", takeover_of=1),
        lambda: claim(stale, slot, "known"),
        lambda: claim(stale, slot + MILLISECOND, "known"),
        lambda: claim(stale, slot, "ended"),
        lambda: claim(stale, slot - timedelta(days=1), "ended"),
        lambda: claim(stale, slot + timedelta(days=1), "ended"),
        lambda: claim(stale, slot - MILLISECOND, "ended"),
        lambda: claim(stale, slot, "released", token="t"),
        lambda: stale.heartbeat("known", slot, "wrong token", 30),
        lambda: stale.finish("known", slot, "wrong token", "success"),
        lambda: stale.finish("ended", slot, "t", "failed"),
        lambda: stale.release("known", slot, "wrong token"),
        lambda: stale.release("released", slot, "t"),
        lambda: stale.purge("unknown"),
        lambda: stale.purge("known"),
    ):
        assert_transient(call, "read only replica")
    assert stale.get("known", slot) == known


def test_refusals_are_not_replicated(primary, store, replica):
    admin = primary.client()
    admin.config_set("repl-ping-replica-period", "3600")
    slot = win(store, due(store)).slot
    before = admin.info("replication")["master_repl_offset"]
    for _ in range(20):
        assert claim(store, slot).outcome == "running"
        assert not store.heartbeat("job", slot, "wrong token", 30)
        assert not store.finish("job", slot, "wrong token", "success")
        assert not store.release("job", slot, "wrong token")
        assert store.send_request(Purge("job", force=False)) == 0
    # Redis 6.2 replicates an empty transaction of 29 bytes for each call.
    allowed_bytes = 29 * 100 if primary.program.version.startswith("6.") else 0
    assert admin.info("replication")["master_repl_offset"] - before <= allowed_bytes
