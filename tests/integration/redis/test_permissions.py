"""Passwords and ACLs."""

import re

import pytest
import redis

from leaselib.cli import main
from leaselib.stores.redis import _script
from leaselib.stores.redis._errors import ACL_RULES
from tests.support.servers.redis_servers import sentinel
from tests.support.stores.claims import assert_read_only, assert_transient, claim, due, win
from tests.support.stores.redis_data import PUBLISHED_ACL, assert_permanent, create_user, current_second, exercise_store

pytestmark = pytest.mark.system

WRITE_RULES = ["+set", "+hset", "+hdel", "+zadd", "+zrem", "+sadd", "+srem", "+del"]


def test_published_acl_is_sufficient(server, connect):
    url = create_user(server)
    exercise_store(connect(url))
    waiting = connect(f"{url}?db=2&wait_replicas=1&wait_timeout=0.05")
    assert_transient(lambda: claim(waiting, due(waiting)), "0 of 1 replicas")


def test_published_acl_denies_other_keys_and_administration(server):
    create_user(server)
    client = server.client(username="limited", password="s3cret")
    for command in (
        ("GET", "other"),
        ("KEYS", "*"),
        ("FLUSHALL",),
        ("CONFIG", "GET", "*"),
        ("EVAL", "return 1", "1", "other"),
        ("EVAL", "return redis.call('GET', 'other')", "0"),
    ):
        with pytest.raises(redis.ResponseError, match=r"(?i)executing the script|ACL failure|permission"):
            client.execute_command(*command)


def test_advised_acl_grants_exactly_the_commands_in_use():
    script = _script.text_and_digest()[0].decode()
    script_commands = {command.lower() for command in re.findall(r"call(?:\(|, )'(\w+)'", script)}
    client_commands = {"evalsha", "eval", "select", "wait", "role", "asking", "cluster|slots", "info"}
    assert set(re.findall(r"\+(\S+)", ACL_RULES)) == script_commands | client_commands
    assert ACL_RULES.split() == [*PUBLISHED_ACL.split(), "+info"]


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["+hset", "+eval", "~leaselib:*", "+zrevrangebyscore", "+wait"])
def test_missing_permission_is_a_permanent_error(server, connect, rule):
    store = connect(create_user(server, without=[rule]), wait_replicas=1)
    error = assert_permanent(lambda: claim(store, current_second()), "denied permission.*ACL SETUSER")
    assert error.unreplicated == (rule == "+wait")
    assert "s3cret" not in str(error)


def test_advised_sentinel_permission_is_sufficient(server, connect):
    with sentinel(server) as monitor:
        create_user(monitor, acl="")
        store = connect(
            f"redis+sentinel://127.0.0.1:{monitor.port}/jobs?sentinel_username=limited&sentinel_password=s3cret"
        )
        error = assert_permanent(store.ping, "On each sentinel, run ACL SETUSER")
        create_user(monitor, acl=re.search(r"<user> (\S+)", str(error))[1])
        assert store.ping()


def test_read_only_user_can_read_but_not_manage_jobs(server, store, connect):
    url = create_user(server, without=WRITE_RULES)
    assert_read_only(store, connect(url), "denied permission")


@pytest.mark.slow
def test_read_only_commands_write_nothing(server, store, capsys):
    win(store, due(store))
    before = server.contents()
    url = create_user(server, without=WRITE_RULES)
    for command in (["status", url], ["runs", url, "job"], ["watch", url, "--count", "1"]):
        assert main(command) == 0, capsys.readouterr()
    assert main(["status", f"{url}?namespace=typo"]) == 0
    assert re.search("used.* yet", capsys.readouterr().out)
    assert server.contents() == before


def test_wrong_or_missing_password_is_a_permanent_error(server, connect):
    create_user(server)
    server.client().config_set("requirepass", "secret")
    for credentials in ("limited:wrong@", "nobody:pw@", ""):
        assert_permanent(connect(f"redis://{credentials}127.0.0.1:{server.port}").ping, "username or password")


def test_store_recovers_when_a_changed_password_is_restored(server, connect):
    server.client().config_set("requirepass", "first")
    store = connect(f"redis://:first@127.0.0.1:{server.port}")
    assert store.ping()
    admin = server.client(password="first")
    admin.config_set("requirepass", "second")
    admin.execute_command("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
    assert "first" not in str(assert_permanent(store.ping, "username or password"))
    admin.config_set("requirepass", "first")
    assert store.ping()
