"""Hints work on each kind of deployment, and a server that refuses them or has a frozen listener runs jobs as usual."""

import logging
from contextlib import closing

import pytest

from leaselib import StoreError
from leaselib._leases.formats.hints import Hint
from leaselib.stores import _hints
from leaselib.stores.redis._errors import ACL_RULES
from leaselib.stores.redis._hints import HINT_ACL_RULES
from tests.support.schedulers.hints import RARE_POLLS, dedicated_worker, enqueue_in_request, web_process
from tests.support.servers.redis_servers import RedisCluster, knows_replica, replica_of, sentinel
from tests.support.stores.redis_data import create_user, succeeds
from tests.support.waiting import until


def test_acl_rules_permit_hints(server):
    url = create_user(server, acl=f"resetchannels {ACL_RULES} {HINT_ACL_RULES}")
    with web_process(url) as web, closing(web.store._open_hint_listener()) as listener:
        listener.subscribe(10)
        name = enqueue_in_request(web)
        web.store.ping()
        listener.subscribe(10)  # A check of the subscription loses no message.
        assert name.encode() in listener.receive(0)


@pytest.mark.parametrize("rules", ["", "+publish +subscribe"])
def test_user_without_channels_keeps_its_connection(primary, rules):
    url = create_user(primary, acl=f"resetchannels {ACL_RULES} {rules}")
    with web_process(url) as web, closing(web.store._open_hint_listener()) as listener:
        connections = primary.client().info()["total_connections_received"]
        for _ in range(5):
            assert web.view(enqueue_in_request(web)) is not None
        assert primary.client().info()["total_connections_received"] <= connections + 1  # That of `client`.
        with pytest.raises(StoreError, match=r"&leaselib:\* \+publish \+subscribe"):
            listener.subscribe(10)


@pytest.mark.slow
def test_worker_without_channels_polls_and_says_so_once(primary, caplog):
    caplog.set_level(logging.INFO, "leaselib")
    url = create_user(primary, acl=f"resetchannels {ACL_RULES}")
    with web_process(url) as web, dedicated_worker(url) as worker:
        for _ in range(3):
            name = enqueue_in_request(web)
            until(lambda name=name: name in worker.ran)
    assert caplog.text.count("only by polling") == 1


def test_databases_have_their_own_hints(primary):
    address = f"redis://127.0.0.1:{primary.port}"
    with (
        web_process(f"{address}/1") as web,
        web_process(f"{address}/2") as other,
        closing(web.store._open_hint_listener()) as listener,
    ):
        listener.subscribe(10)
        enqueue_in_request(other)
        other.store.ping()
        name = enqueue_in_request(web)
        assert name.encode() in listener.receive(10)


@pytest.mark.slow
@pytest.mark.parametrize("position", [0, 1, 2])
def test_hints_reach_a_worker_while_another_node_of_a_cluster_is_frozen(cluster, position):
    url = cluster.url(namespace=cluster.namespace_on(cluster.nodes[position]))
    with web_process(url) as web, dedicated_worker(url, **RARE_POLLS) as worker:
        worker.assert_prompt(web)
        cluster.other_node(cluster.nodes[position]).freeze()
        worker.assert_prompt(web)


@pytest.mark.slow
def test_hints_follow_a_migration_and_a_failover_in_a_cluster():
    with RedisCluster() as cluster:
        source = cluster.node_of()
        target = cluster.other_node(source)
        replica = cluster.add_replica(target)
        with web_process(cluster.url()) as web, dedicated_worker(cluster.url()) as worker:
            worker.assert_prompt(web)
            cluster.move_slot(cluster.slot_of(), source, target, lambda: None)
            worker.assert_prompt(web)
            cluster.promote(replica, target)
            target.kill()
            until(lambda: succeeds(web.store.ping))
            worker.assert_prompt(web)


@pytest.mark.slow
def test_hints_follow_a_sentinel_failover(primary):
    with replica_of(primary) as replica, sentinel(primary, down_after_ms=300) as monitor:
        knows_replica(monitor)
        url = f"redis+sentinel://127.0.0.1:{monitor.port}/jobs"
        with web_process(url) as web, dedicated_worker(url) as worker:
            worker.assert_prompt(web)
            primary.kill()
            until(lambda: monitor.client().sentinel_get_master_addr_by_name("jobs")[1] == replica.port)
            worker.assert_prompt(web)


@pytest.mark.slow
def test_server_drops_a_frozen_listener_while_calls_succeed(primary, monkeypatch):
    monkeypatch.setattr(_hints, "MIN_REPLY_MS", 60_000)
    with web_process(primary.url()) as web, closing(web.store._open_hint_listener()) as listener:
        listener.subscribe(10)

        def has_dropped():
            for _ in range(1_000):
                web.store._send_hints([Hint("mail", "x" * 7_000, 0).encode()])
                web.store.ping()
            return not primary.client().pubsub_channels()

        until(has_dropped)
        assert web.view(enqueue_in_request(web)) is not None
