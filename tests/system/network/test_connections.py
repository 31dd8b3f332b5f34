"""What becomes of requests and connections when the network drops their packets."""

import re
import subprocess
import sys
from urllib.parse import urlsplit

import psycopg
import pytest

from leaselib import StoreError
from tests.support.servers.postgres_servers import pgbouncer
from tests.support.servers.resolver import fake_resolver
from tests.support.stores.claims import due, win
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

STORES = ["redis", "postgres"]
SINGLE_SERVERS = [*STORES, "redis-tls", "postgres-tls", "pgbouncer"]
LARGE_PACKETS = "ip length > 1400"
LARGE_CHECKPOINT = '"' + "x" * 3000 + '"'
CLOSED_BUT_SENDING = "state fin-wait-1"


def lose_checkpoint(store, run):
    with pytest.raises(StoreError, match=r"Timeout|within"):
        store.heartbeat("job", run.slot, run.token, 30, LARGE_CHECKPOINT, timeout=0.3)


def assert_next_checkpoint_stays(network, store, run):
    assert store.heartbeat("job", run.slot, run.token, 30, "2")
    stored = store.get("job", run.slot).checkpoint
    network.heal()
    until(lambda: not network.sockets(CLOSED_BUT_SENDING), "the kernel to deliver what it still holds")
    until(lambda: not network.sockets("state close-wait"), "the server to execute it")
    assert store.get("job", run.slot).checkpoint == stored


@pytest.mark.parametrize("kind", [*SINGLE_SERVERS, "sentinel", "cluster"])
def test_request_that_timed_out_does_not_undo_a_later_one(network, url, connect):
    store = connect(url)
    run = win(store, due(store))
    earlier = connect(url)
    network.drop(LARGE_PACKETS)
    lose_checkpoint(earlier, run)
    assert_next_checkpoint_stays(network, store, run)


@pytest.mark.parametrize("kind", STORES)
def test_request_of_a_killed_process_does_not_undo_a_later_one(network, url, connect):
    store = connect(url)
    run = win(store, due(store))
    program = f"""if True:
        import leaselib
        store = leaselib.open_store({url!r})
        (run,) = store.runs("job")
        store.heartbeat("job", run.slot, run.token, 30, {LARGE_CHECKPOINT!r}, timeout=60)
    """

    def is_sending():
        return any(int(line.split()[1]) > len(LARGE_CHECKPOINT) for line in network.sockets("state established"))

    network.drop(LARGE_PACKETS)
    with subprocess.Popen([sys.executable, "-c", program]) as process:
        try:
            until(is_sending, "the request to be sent")
        finally:
            process.kill()
    assert_next_checkpoint_stays(network, store, run)


@pytest.mark.parametrize("kind", SINGLE_SERVERS)
def test_retries_of_a_lost_request_leave_no_connections_on_the_server(network, url, connect):
    store = connect(url)
    run = win(store, due(store))
    port = urlsplit(url).port
    network.drop(f"tcp dport {port} {LARGE_PACKETS}")
    for _ in range(4):
        lose_checkpoint(store, run)
    until(lambda: not network.sockets(f"state established sport = {port}"), "the server's connections to close", 5)


@pytest.mark.parametrize("kind", STORES)
def test_idle_connection_that_died_is_replaced_before_the_next_call(network, url, connect):
    network.configure_tcp(keepalive_probes=1)
    store = connect(url.replace("127.0.0.1", "127.0.0.2"))
    assert network.sockets("state established dst 127.0.0.2")
    network.drop("ip protocol tcp")
    until(lambda: not network.sockets("state established dst 127.0.0.2"), "keepalive to fail", 30)
    network.heal()
    assert store.ping()


def test_postgres_probes_our_own_sessions_but_not_those_of_a_pooler(network, postgres, connect, enter):
    def probed_within_a_minute():
        timers = network.sockets(f"--options state established sport = {postgres.port}")
        return [line for line in timers if re.search(r"keepalive,(\d+sec|1min)", line)]

    pooler = enter(pgbouncer(postgres))
    connect(pooler.url())
    with psycopg.connect(pooler.url()) as neighbor:
        assert not neighbor.execute("SELECT FROM pg_settings WHERE name ~ '^tcp' AND source = 'session'").rowcount
    assert not probed_within_a_minute()
    connect(postgres.url())
    until(probed_within_a_minute, "the server's keepalive timer")


@pytest.mark.parametrize("kind", STORES)
def test_silent_addresses_leave_time_for_the_last_one(network, url, connect, enter):
    resolver = enter(fake_resolver())
    store = connect(url.replace("127.0.0.1", "db.test"))
    store.close()
    resolver.addresses["db.test"] = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
    network.drop("ip daddr != 127.0.0.1")
    assert store.ping(timeout=3)
