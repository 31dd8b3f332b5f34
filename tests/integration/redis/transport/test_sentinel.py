"""Discovery of the primary, and failovers by a real sentinel."""

import time
from contextlib import suppress
from functools import partial

import pytest

from leaselib import StoreError
from tests.support.plugins.deadlines import deadline
from tests.support.servers.ports import free_port
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import RedisServer, knows_replica, replica_of, sentinel, wait_for_sync
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.waiting import until

pytestmark = pytest.mark.system


def sentinel_url(*ports, master="jobs"):
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    return f"redis+sentinel://{hosts}/{master}"


def fail_over(primary, monitor, cause):
    """Promote the replica, and leave the old primary running and still accepting writes."""
    client = monitor.client()
    before = client.sentinel_get_master_addr_by_name("jobs")
    if cause == "planned":
        client.execute_command("SENTINEL", "FAILOVER", "jobs")
    elif cause == "frozen":
        primary.freeze()
    else:
        primary.kill()
    until(lambda: client.sentinel_get_master_addr_by_name("jobs") != before, "the failover", 40)
    if cause == "killed":
        primary.start()
    primary.thaw()
    assert primary.client().info("replication")["role"] == "master"


@pytest.mark.slow
@pytest.mark.parametrize(
    "cause",
    ["planned", "frozen", "killed"],
)
def test_idle_connection_switches_to_the_new_primary(cause, connect):
    with RedisServer({"appendonly": "yes"}) as primary, replica_of(primary) as replica, sentinel(primary) as monitor:
        knows_replica(monitor)
        store = connect(sentinel_url(monitor.port))
        run = win(store, due(store))
        wait_for_sync(primary, replica)
        fail_over(primary, monitor, cause)
        assert win(store, run.slot, "other") == connect(replica.url()).get("other", run.slot)
        assert store.heartbeat("job", run.slot, run.token, 30)


@pytest.mark.slow
@pytest.mark.parametrize(("wait_replicas", "min_replicas"), [(0, 1), (1, 0)])
def test_client_isolated_with_the_old_primary_cannot_win(primary, connect, wait_replicas, min_replicas):
    with replica_of(primary) as replica, sentinel(primary) as monitor, Proxy(("127.0.0.1", monitor.port)) as proxy:
        knows_replica(monitor)
        primary.client().config_set("min-replicas-to-write", min_replicas)
        store = connect(sentinel_url(proxy.port), wait_replicas=wait_replicas)
        slot = win(store, due(store)).slot
        proxy.refuse()
        fail_over(primary, monitor, "frozen")
        send_claim = partial(claim, store, slot, "other", token="token")
        assert_transient(send_claim, "0 of 1 replicas|NOREPLICAS")
        assert_transient(send_claim, "Connection")
        proxy.refuse(False)
        with suppress(StoreError):  # The new primary has no replica yet.
            send_claim()
        assert connect(replica.url()).get("other", slot)


def test_connection_to_the_sentinel_is_reused_replaced_and_closed(primary, connect, monkeypatch):
    monkeypatch.setattr("leaselib.stores.redis._transport.topology.PRIMARY_CHECK_INTERVAL_NS", 0)
    with sentinel(primary) as monitor:
        client = monitor.client()
        before = client.info()["total_connections_received"]
        store = connect(sentinel_url(monitor.port))
        for expected in (1, 2):
            client.client_kill_filter(_type="normal", skipme=True)
            for _ in range(5):
                store.ping()
            assert client.info()["total_connections_received"] == before + expected
        store.close()
        until(lambda: client.info()["connected_clients"] == 1, "the connection to close")


def test_replica_reported_as_primary_is_not_used(server, connect):
    with sentinel(server, down_after_ms=60_000) as monitor:
        assert connect(sentinel_url(monitor.port)).jobs() == []
        server.client().replicaof("127.0.0.1", free_port())
        assert_transient(connect(sentinel_url(monitor.port)).jobs, "is a replica")


def test_unknown_master_and_unreachable_sentinels_are_transient_errors(server, connect):
    with sentinel(server) as monitor:
        assert_transient(connect(sentinel_url(monitor.port, master="other")).ping, "no master named 'other'")
    assert_transient(connect(sentinel_url(free_port(), free_port())).ping, "is unavailable")


@pytest.mark.slow
def test_frozen_sentinel_is_skipped_and_then_tried_last(primary, connect):
    with sentinel(primary) as frozen, sentinel(primary) as healthy:
        frozen.freeze()
        store = connect(sentinel_url(frozen.port, healthy.port))
        assert store.ping(timeout=6)
        store.close()
        started = time.monotonic()
        assert store.ping(timeout=30)  # Asking the frozen sentinel first would take 10 seconds.
        with deadline():
            assert time.monotonic() - started < 5
