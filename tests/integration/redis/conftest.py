"""Servers and stores for the Redis tests."""

from contextlib import ExitStack, closing

import pytest

from leaselib.stores.redis import RedisStore
from tests.support.servers.proxy import Proxy
from tests.support.servers.redis_servers import ALL_LABELS, RedisCluster, RedisServer, program, replica_of
from tests.support.servers.resolver import fake_resolver


@pytest.fixture(params=ALL_LABELS)
def server(request):
    """A private server of each supported version."""
    with RedisServer(program=program(request.param)) as server:
        yield server


@pytest.fixture
def primary():
    """A private server, for tests that do not depend on its version."""
    with RedisServer() as server:
        yield server


@pytest.fixture
def connect():
    """A RedisStore factory that closes its stores after the test."""
    with ExitStack() as stack:
        yield lambda url, **options: stack.enter_context(closing(RedisStore(url, **options)))


@pytest.fixture
def store(server, connect):
    return connect(server.url())


@pytest.fixture
def replication_link(primary):
    """The proxy between `primary` and `replica`. Holding it stalls replication."""
    with Proxy(("127.0.0.1", primary.port)) as proxy:
        yield proxy


@pytest.fixture
def replica(primary, replication_link):
    with replica_of(primary, port=replication_link.port) as replica:
        yield replica


@pytest.fixture(scope="module")
def shared_cluster():
    with RedisCluster() as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    """A healthy, empty Redis Cluster."""
    shared_cluster.reset()
    return shared_cluster


@pytest.fixture(params=["primary", pytest.param("cluster", marks=pytest.mark.slow)])
def deployment(request):
    """A single server or a cluster, for tests of what both must do."""
    return request.getfixturevalue(request.param)


@pytest.fixture
def node(deployment):
    """The server of `deployment` that holds the default namespace."""
    return deployment.node_of() if isinstance(deployment, RedisCluster) else deployment


@pytest.fixture
def resolver():
    with fake_resolver() as resolver:
        yield resolver
