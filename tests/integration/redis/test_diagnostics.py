"""Detection of unsafe server settings, from sample replies and on real servers."""

import json
import re

import pytest
import redis

from leaselib.cli import main
from leaselib.stores._finding import ERROR, OK, WARNING
from leaselib.stores.redis import _diagnostics
from leaselib.stores.redis._config import parse_config
from leaselib.stores.redis._errors import ACL_RULES
from tests.support.servers.redis_servers import RedisCluster, RedisServer, replica_of
from tests.support.stores.claims import assert_transient
from tests.support.stores.redis_data import create_user, put_due_job

pytestmark = pytest.mark.system
SAFE_SETTINGS = {
    "redis_version": "7.2.4",
    "role": "master",
    "maxmemory": "0",
    "maxmemory_policy": "noeviction",
    "used_memory": "1000000",
    "aof_enabled": "1",
    "appendfsync": "always",
    "connected_slaves": "0",
}


def server_info(**changes):
    return _diagnostics.ServerInfo(SAFE_SETTINGS | changes)


def problems(findings):
    """Return the level of each problem, and check that problems, and only problems, have advice."""
    assert all(finding.advice.endswith(".") == (finding.level != OK) for finding in findings)
    return {finding.what: finding.level for finding in findings if finding.level != OK}


def finding_for(store, topic):
    (finding,) = (finding for finding in store.diagnose() if finding.what == topic)
    return finding


@pytest.mark.parametrize(("expiring_keys", "is_reported"), [([0, 0], True), ([0, 7], False), ([7, 0], False)])
def test_full_server_is_reported_only_if_no_database_has_keys_to_evict(expiring_keys, is_reported):
    databases = {f"db{number}": f"keys=9,expires={count},avg_ttl=0" for number, count in enumerate(expiring_keys)}
    info = server_info(maxmemory="1050000", maxmemory_policy="volatile-lru", **databases)
    usage = _diagnostics.memory_usage(info, None)
    assert bool(usage and usage.warning) is is_reported


@pytest.mark.parametrize(
    ("changes", "wait_replicas", "expected"),
    [
        ({}, 0, {}),
        ({"appendfsync": "everysec"}, 0, {"persistence": WARNING}),
        ({"appendfsync": "no"}, 0, {"persistence": ERROR}),
        ({"aof_enabled": "0"}, 0, {"persistence": ERROR}),
        ({"aof_enabled": "0", "connected_slaves": "2"}, 1, {"persistence": WARNING}),
        ({"role": "slave"}, 0, {"server": ERROR}),
        ({"maxmemory": "5000000", "maxmemory_policy": "allkeys-lru"}, 0, {"eviction": ERROR}),
        ({"maxmemory": "5000000", "maxmemory_policy": "optimistic-volatile"}, 0, {"eviction": ERROR}),
        ({"maxmemory_policy": "allkeys-random"}, 0, {"eviction": WARNING}),
        ({"maxmemory": "5000000", "maxmemory_policy": "volatile-lru"}, 0, {}),
        ({"maxmemory": "1050000"}, 0, {"memory": ERROR}),
        ({"maxmemory": "1050000", "maxmemory_policy": "volatile-lru"}, 0, {"memory": WARNING}),
        ({"maxmemory": "1050000", "maxmemory_policy": "allkeys-lru"}, 0, {"eviction": ERROR}),
        ({"maxmemory": "unlimited", "used_memory": ""}, 0, {}),
        ({"connected_slaves": "1"}, 0, {"replicas": WARNING}),
        ({"connected_slaves": "1"}, 1, {}),
        ({"connected_slaves": "1"}, 2, {"replicas": ERROR}),
        ({"connected_slaves": "1", "slave0": "ip=::1,state=online,lag=6"}, 1, {"replicas": ERROR}),
        ({"connected_slaves": "1", "slave0": "ip=::1,state=online,lag=1"}, 1, {}),
    ],
)
def test_settings_are_evaluated(changes, wait_replicas, expected):
    assert problems(_diagnostics.evaluate_server(server_info(**changes), wait_replicas)) == expected


@pytest.mark.parametrize("config_reply", [redis.ResponseError("denied"), [], [b"appendfsync"], [b"x", None], None])
@pytest.mark.parametrize(
    ("info_reply", "topics"),
    [
        (b"aof_enabled:1\r\nmaxmemory_policy:noeviction", ["persistence"]),
        (b"# Server\r\n", ["persistence", "eviction"]),
        (redis.ResponseError("denied"), ["server"]),
    ],
)
def test_hidden_settings_are_a_warning(info_reply, config_reply, topics):
    info = _diagnostics.parse_info(info_reply, config_reply)
    assert problems(_diagnostics.evaluate_server(info, 0)) == dict.fromkeys(topics, WARNING)


@pytest.mark.parametrize(
    ("url", "level"),
    [
        ("redis://localhost", OK),
        ("redis://db", WARNING),
        ("rediss://db", OK),
        ("rediss://db?ssl_check_hostname=false", WARNING),
        ("redis+sentinel://localhost/jobs", WARNING),
    ],
)
def test_unverified_remote_connection_is_a_warning(url, level):
    assert _diagnostics.evaluate_transport(parse_config(url)).level == level


@pytest.mark.slow
def test_check_follows_changes_to_a_real_server(server, store, capsys):
    admin = server.client()
    admin.config_set("appendonly", "yes")
    admin.config_set("appendfsync", "always")
    admin.config_set("maxmemory", "1gb")
    assert main(["check", server.url()]) == 0
    for setting, unsafe, safe, topic in (
        ("maxmemory-policy", "allkeys-lru", "noeviction", "eviction"),
        ("appendfsync", "no", "always", "persistence"),
        ("appendonly", "no", "yes", "persistence"),
    ):
        admin.config_set(setting, unsafe)
        assert problems(store.diagnose()) == {topic: ERROR}
        assert main(["check", server.url()]) == 1
        admin.config_set(setting, safe)
        assert problems(store.diagnose()) == {}
    assert "Set maxmemory-policy to noeviction." in " ".join(capsys.readouterr().out.split())


@pytest.mark.slow
def test_advised_permissions_make_settings_readable(server, cluster, connect):
    for deployment in (server, cluster):
        limited = connect(create_user(deployment))
        finding = finding_for(limited, "server")
        assert finding.level == WARNING
        create_user(deployment, acl=" ".join([ACL_RULES, *re.findall(r"\+[a-z|]+", finding.advice)]))
        assert problems(limited.diagnose()) == problems(connect(deployment.url()).diagnose())


def test_server_that_ignores_select_is_detected(tmp_path, connect):
    config = tmp_path / "redis.conf"
    config.write_text('rename-command SELECT ""\nrename-command WATCH SELECT\n')  # WATCH just replies OK.
    with RedisServer({"include": str(config)}) as server:
        for database, level in (("0", WARNING), ("1", ERROR), ("2", ERROR)):
            store = connect(server.url(db=database))
            store.ping()
            assert finding_for(store, "databases").level == level


@pytest.mark.parametrize("databases", ["1", "16"])
def test_isolated_databases_are_not_reported(databases, connect):
    with RedisServer({"databases": databases}) as server:
        store = connect(server.url())
        store.ping()
        assert "databases" not in problems(store.diagnose())


def test_keys_of_another_program_are_reported_without_their_names(server, store):
    store.ping()
    assert "other keys" not in problems(store.diagnose())
    server.client().set("session:secret", "")
    finding = finding_for(store, "other keys")
    assert finding.level == WARNING
    assert "secret" not in repr(finding)


def test_check_reports_missing_write_permission(server, store, capsys):
    store.ping()
    assert main(["check", "--json", create_user(server, without=["+set", "+hset", "+zadd"])]) == 1
    worst, *_ = json.loads(capsys.readouterr().out)["findings"]
    assert (worst["level"], worst["what"]) == (ERROR, "writes")


@pytest.mark.slow
def test_each_missing_permission_is_named_and_nothing_is_written(server, store, connect):
    put_due_job(store, "job")
    before = server.contents()
    assert finding_for(connect(create_user(server, acl=ACL_RULES)), "permissions").level == OK
    for rule in set(ACL_RULES.split()[1:]) - {"+select", "+role", "+asking", "+cluster|slots", "+info"}:
        finding = finding_for(
            connect(create_user(server, acl=ACL_RULES, without=[rule]), wait_replicas=1), "permissions"
        )
        assert finding.advice.endswith(f"~leaselib:* {rule}.")
        assert finding.level == ERROR
    assert server.contents() == before


@pytest.mark.slow
def test_missing_permissions_of_a_cluster_are_named_together(cluster, connect):
    store = connect(create_user(cluster, without=["+zrangebylex", "+zlexcount", "+zcount", "+scard"]))
    finding = finding_for(store, "permissions")
    assert (finding.level, finding.found) == (ERROR, "denied: SCARD, ZCOUNT, ZRANGEBYLEX, ZLEXCOUNT")


def test_replication_problems_are_detected(server, store, connect):
    with replica_of(server) as replica:
        assert finding_for(connect(replica.url()), "server").level == ERROR
        assert finding_for(store, "replicas").level == WARNING
        assert finding_for(connect(server.url(), wait_replicas=1), "replicas").level == OK
        assert finding_for(connect(server.url(), wait_replicas=2), "replicas").level == ERROR


@pytest.mark.slow
def test_check_of_a_cluster_concerns_only_the_node_of_the_namespace(connect):
    with RedisCluster(options={"appendonly": "yes", "appendfsync": "always"}) as cluster:
        healthy, evicting, killed = cluster.nodes
        urls = {node: cluster.url(namespace=cluster.namespace_on(node)) for node in cluster.nodes}
        for url in urls.values():
            connect(url).ping()
        evicting.client().config_set("maxmemory", "1gb")
        evicting.client().config_set("maxmemory-policy", "allkeys-lru")
        killed.kill()
        assert problems(connect(urls[healthy]).diagnose()) == {"network": WARNING}
        assert problems(connect(urls[evicting]).diagnose()) == {"network": WARNING, "eviction": ERROR}
        assert_transient(connect(urls[killed]).diagnose, str(killed.port))
        assert main(["check", urls[evicting]]) == main(["check", urls[killed]]) == 1
        assert main(["check", evicting.url()]) == 1
        healthy.client().config_set("cluster-node-timeout", 60_000)  # Or it would stop, because it is in a minority.
        evicting.kill()
        assert [main(["check", urls[healthy]]) for _ in range(5)] == [0] * 5  # Each trial job has a new namespace.


def test_findings_fit_the_product_and_the_way_it_was_started():
    info = server_info(valkey_version="9.0.0", aof_enabled="0", config_file="/etc/valkey.conf")
    findings = {finding.what: finding for finding in _diagnostics.evaluate_server(info, 0)}
    assert findings["server"].found == "Valkey 9.0.0"
    assert "CONFIG REWRITE" in findings["persistence"].advice


def test_unix_socket_needs_no_encryption():
    assert _diagnostics.evaluate_transport(parse_config("unix:///run/redis.sock")).level == OK
