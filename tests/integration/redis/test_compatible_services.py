"""Restrictions of Redis-compatible services, reproduced with local stand-ins."""

import re

import pytest

from leaselib import StoreError
from tests.support.servers.redis_servers import ALL_LABELS, RedisCluster, RedisServer, program
from tests.support.servers.redis_stand_ins import REQUIRE_DECLARED_KEYS, command_filter, prepend_lua, refuse_command
from tests.support.stores.claims import claim, due, win
from tests.support.stores.redis_data import assert_permanent, current_second, exercise_store
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]


def test_script_declares_every_key(server, connect):
    with command_filter(server, prepend_lua(REQUIRE_DECLARED_KEYS)) as address:
        store = connect(f"redis://{address}")
        exercise_store(store)
        win(store, due(store), "other")
        store.pause("other")
        store.cancel("other")
        assert len(store.audit_log()) == 2
        assert [status.error for status in store.status()] == [None]
        assert store.probe()
        assert store.purge("other", force=True) == 1
    assert server.client().smembers("undeclared") == set()


def test_sharded_service_with_one_endpoint(connect):
    with RedisCluster.node() as node:
        node.client().execute_command("CLUSTER", "ADDSLOTS", *range(16384))
        until(lambda: "cluster_state:ok" in node.client().execute_command("CLUSTER", "INFO"), "the node to be ready")
        for refusal in (
            "ERR command is not allowed",
            "ERR unknown command 'CLUSTER'",
            "ERR unknown subcommand 'SLOTS'",
        ):
            with command_filter(node, refuse_command("CLUSTER", refusal)) as address:
                store = connect(f"redis+cluster://{address}", namespace=refusal)
                exercise_store(store)
                assert store.diagnose()
                assert_permanent(connect(f"redis://{address}").ping, r"Use redis\+cluster://")


@pytest.mark.parametrize("command", ["HMGET", "HSET", "ZADD", "SADD"])
def test_unfamiliar_refusal_is_not_blamed_on_stored_data(primary, connect, command):
    prefix = f"""
    local real = redis
    local redis = {{ call = function(name, ...)
      if name == '{command}' then error('quota exceeded', 0) end
      return real.call(name, ...)
    end }}
    """
    with command_filter(primary, prepend_lua(prefix)) as address, pytest.raises(StoreError, match="quota") as caught:
        claim(connect(f"redis://{address}"), current_second())
    assert caught.value.job is None
    assert not re.search("purge|malformed", str(caught.value))


@pytest.mark.parametrize("command", ["EVALSHA", "EVAL", "TIME", "SET", "HSET", "WAIT"])
@pytest.mark.parametrize("label", ALL_LABELS)
def test_disabled_command_is_not_blamed_on_stored_data(label, command, tmp_path, connect):
    config = tmp_path / "redis.conf"
    config.write_text(f'rename-command {command} ""\n')
    with RedisServer({"include": str(config)}, program=program(label)) as server:
        store = connect(server.url(), wait_replicas=1)
        assert_permanent(lambda: claim(store, current_second()), "rejected a command that leaselib needs")


def test_script_replication_error_names_the_setting(connect):
    oldest = program("redis-oldest")
    if not oldest.version.startswith("6."):
        pytest.skip("Only Redis 6 can replicate whole scripts.")
    with RedisServer(program=oldest) as server, RedisCluster(program=oldest) as cluster:
        for node, url in ((server, server.url()), (cluster.node_of(), cluster.url())):
            node.client().config_set("lua-replicate-commands", "no")
            store = connect(url)
            with pytest.raises(StoreError, match="CONFIG SET lua-replicate-commands yes") as caught:
                claim(store, current_second())
            assert (caught.value.transient, caught.value.job) == (False, None)
            node.client().config_set("lua-replicate-commands", "yes")
            win(store, current_second())
