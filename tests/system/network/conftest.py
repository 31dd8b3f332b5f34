"""Each test has a network of its own, and starts its servers there."""

import shutil
from contextlib import ExitStack, closing

import pytest

from leaselib import open_store
from tests.support.servers.postgres_servers import pgbouncer, postgres_server
from tests.support.servers.redis_servers import RedisCluster, RedisServer, sentinel
from tests.support.servers.redis_tls import Certificates, tls_server
from tests.system.network.private_network import private_network


@pytest.fixture
def network():
    with private_network() as network:
        yield network


@pytest.fixture
def enter(network):
    """A function that enters a context manager until the test ends."""
    with ExitStack() as stack:
        yield stack.enter_context
        network.heal()


@pytest.fixture
def connect(enter):
    """A function that opens a store and connects it."""

    def connect(url):
        store = enter(closing(open_store(url)))
        store.ping()
        return store

    return connect


@pytest.fixture
def postgres(enter):
    return enter(postgres_server(options={"listen_addresses": "0.0.0.0"}))


@pytest.fixture
def url(kind, enter, request, tmp_path):
    """The URL of a new server of the test's `kind`. `redis` and `postgres` listen on every loopback address."""
    if kind == "redis":
        return enter(RedisServer({"bind": "0.0.0.0"})).url()
    if kind == "sentinel":
        monitor = enter(sentinel(enter(RedisServer()), down_after_ms=60_000))
        return f"redis+sentinel://127.0.0.1:{monitor.port}/jobs"
    if kind == "cluster":
        cluster = enter(RedisCluster())
        for node in cluster.nodes:
            node.client().config_set("cluster-node-timeout", 60_000)
        return cluster.url()
    if kind == "redis-tls":
        certificates = Certificates(tmp_path)
        _, port = enter(tls_server(*certificates.issue("server", "IP:127.0.0.1"), certificates.authority))
        return f"rediss://127.0.0.1:{port}?ssl_ca_certs={certificates.authority}"
    postgres = request.getfixturevalue("postgres")
    if kind == "pgbouncer":
        return enter(pgbouncer(postgres)).url()
    if kind == "postgres-tls":
        certificates = Certificates(tmp_path)
        certificate, key = certificates.issue("server", "IP:127.0.0.1")
        for source, name in ((certificate, "server.crt"), (key, "server.key")):
            target = shutil.copy(source, postgres.data / name)
            shutil.chown(target, postgres.data.owner())
        postgres.reconfigure("ssl", "on")
        return postgres.url(sslmode="verify-full", sslrootcert=certificates.authority)
    return postgres.url()
