"""Slow name servers and hosts with several addresses, in each topology."""

import socket
import sys
from functools import partial

import pytest

from tests.support.servers.redis_servers import sentinel
from tests.support.stores.claims import assert_transient

pytestmark = pytest.mark.system


@pytest.fixture
def named_store(primary, resolver, connect):
    return connect(f"redis://db.test:{primary.port}")


@pytest.fixture(params=["standalone", "sentinel", pytest.param("cluster", marks=pytest.mark.slow)])
def named_url(request, primary):
    if request.param == "cluster":
        cluster = request.getfixturevalue("cluster")
        for node in cluster.nodes:  # Clients then reach every node by the name in their URL.
            node.client().config_set("cluster-preferred-endpoint-type", "unknown-endpoint")
        yield cluster.url().replace("127.0.0.1", "db.test")
    elif request.param == "sentinel":
        with sentinel(primary) as monitor:
            yield f"redis+sentinel://db.test:{monitor.port}/jobs"
    else:
        yield f"redis://db.test:{primary.port}"


def test_slow_lookup_times_out_and_its_result_serves_the_retry(named_store, resolver):
    resolver.responding.clear()
    for _ in range(2):
        assert_transient(partial(named_store.ping, timeout=0.05), "db.test.*Could not resolve the host name within")
    resolver.responding.set()
    named_store.ping()
    assert resolver.lookups == 1


@pytest.mark.slow
def test_reconnects_while_the_name_servers_are_silent(named_url, resolver, connect):
    store = connect(named_url)
    epoch = store.ping().epoch
    store.close()
    resolver.responding.clear()
    assert store.ping(timeout=2).epoch == epoch


def test_unknown_name_is_transient_whatever_its_words(resolver, connect):
    assert_transient(connect("redis://password.test").ping, "not known")


@pytest.mark.skipif(sys.platform != "linux", reason="needs more loopback addresses")
def test_every_address_is_tried_and_the_working_one_is_then_preferred(primary, named_store, resolver):
    resolver.addresses["db.test"] = ["127.0.0.2", "127.0.0.3", "127.0.0.1"]
    named_store.ping()
    named_store.close()
    with socket.create_server(("127.0.0.2", primary.port)):  # It would never reply.
        assert named_store.ping()
