"""`leaselib check` on real Redis and Valkey servers: what is wrong with them shows, whoever asks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import leaselib
from leaselib.cli import main
from leaselib.stores.redis import RedisStore
from tests.support.redis_servers import ALL_LABELS, RedisCluster, RedisServer, acl_setuser, program, replica_of

pytestmark = pytest.mark.system
PAGE = Path(leaselib.__file__).with_name("stores") / "README.md"


def levels(url: str) -> dict[str, str]:
    """What was looked at, and how it was found."""
    store = RedisStore(url)
    try:
        return {finding.what: finding.level for finding in store.examine()}
    finally:
        store.close()


@pytest.fixture(params=ALL_LABELS)
def server(request: pytest.FixtureRequest) -> Iterator[RedisServer]:
    """A server of its own of each program that is found."""
    with RedisServer(program=program(request.param)) as own:
        yield own


def test_each_setting_that_endangers_leases_is_seen_and_so_is_its_mending(
    server: RedisServer, capsys: pytest.CaptureFixture[str]
) -> None:
    client = server.client()
    client.config_set("appendonly", "yes")
    client.config_set("appendfsync", "always")
    assert main(["check", server.url()]) == 0
    assert set(levels(server.url()).values()) == {"fine"}
    for name, bad, what, good in (
        ("maxmemory-policy", "allkeys-lru", "eviction", "noeviction"),
        ("appendfsync", "no", "persistence", "always"),
        ("appendonly", "no", "persistence", "yes"),
    ):
        client.config_set("maxmemory", "1gb")
        client.config_set(name, bad)
        found = levels(server.url())
        assert [key for key, level in found.items() if level == "trouble"] == [what]
        assert main(["check", server.url()]) == 1
        client.config_set(name, good)
    assert set(levels(server.url()).values()) == {"fine"}
    assert "Set maxmemory-policy to noeviction." in capsys.readouterr().out


def test_a_user_with_leaselibs_own_rights_learns_which_it_lacks_to_ask(server: RedisServer) -> None:
    with RedisCluster(program=server.program) as cluster:
        for servers, url in (([server], server.url()), (cluster.nodes, cluster.url())):
            limited = url.replace("://", "://few:pw@")
            for one in servers:
                one.client().execute_command(*acl_setuser("few", "pw").split())
            store = RedisStore(limited)
            (found,) = (finding for finding in store.examine() if finding.what == "server")
            store.close()
            assert found.level == "note"
            more = re.findall(r"\+[a-z|]+", found.advice)
            assert f"With `{' '.join(more)}`" in PAGE.read_text(encoding="utf-8")
            for one in servers:
                one.client().execute_command("ACL", "SETUSER", "few", *more)
            assert levels(limited) == levels(url)


def test_databases_that_are_one_place_are_told(server: RedisServer, tmp_path: Path) -> None:
    """Some proxies and managed servers take SELECT and do nothing, as WATCH does under its name here."""
    assert "databases" not in levels(server.url())
    settings = tmp_path / "redis.conf"
    settings.write_text('rename-command SELECT ""\nrename-command WATCH SELECT\n')
    with RedisServer({"include": str(settings)}, program=server.program) as one_place:
        for db, level in ((0, "note"), (1, "trouble"), (2, "trouble")):
            url = f"redis://127.0.0.1:{one_place.port}/{db}"
            RedisStore(url).ping()
            assert levels(url)["databases"] == level
    with RedisServer({"databases": "1"}, program=server.program) as only:
        RedisStore(only.url()).ping()
        assert "databases" not in levels(only.url())


def test_a_user_that_may_only_read_is_told_that_no_job_can_start(
    server: RedisServer, capsys: pytest.CaptureFixture[str]
) -> None:
    RedisStore(server.url()).ping()
    server.client().execute_command(*acl_setuser("reads", "pw").split(), "-set", "-hset", "-zadd")
    assert main(["check", server.url().replace("redis://", "redis://reads:pw@")]) == 1
    assert capsys.readouterr().out.splitlines()[1].startswith("trouble  writes")


def test_a_replica_and_too_few_replicas_are_trouble(server: RedisServer) -> None:
    with replica_of(server) as replica:
        assert levels(replica.url())["server"] == "trouble"
        assert levels(server.url())["replicas"] == "note"
        assert levels(server.url(wait_replicas="1"))["replicas"] == "fine"
        assert levels(server.url(wait_replicas="2"))["replicas"] == "trouble"


def test_every_node_of_a_cluster_is_looked_at() -> None:
    with RedisCluster() as cluster:
        node = cluster.owner("leaselib:anything")
        node.client().config_set("maxmemory", "1gb")
        node.client().config_set("maxmemory-policy", "allkeys-lru")
        store = RedisStore(cluster.url())
        (found,) = (finding for finding in store.examine() if finding.what == "eviction")
        store.close()
        assert main(["check", node.url()]) == 1, "redis:// leads to a part of the jobs only"
    assert found.level == "trouble"
    assert found.found.startswith(f"127.0.0.1:{node.port}: allkeys-lru")


def test_hash_slots_without_a_node_and_a_node_that_is_away_are_told() -> None:
    """What is known of the other nodes is told all the same."""
    with RedisCluster() as cluster:
        store = RedisStore(cluster.url())
        for node in cluster.nodes:
            node.client().execute_command("CLUSTER", "DELSLOTS", 16380, 16381)
        (found,) = (finding for finding in store.examine() if finding.what == "hash slots")
        assert (found.level, found.found) == ("trouble", "2 of 16384 have no node")
        cluster.nodes[2].kill()
        store.close()
        found, *_ = store.examine()
        store.close()
        assert found.level == "trouble"
        assert found.found.startswith(f"127.0.0.1:{cluster.nodes[2].port}: it can't be used")
        assert main(["check", cluster.url()]) == 1
