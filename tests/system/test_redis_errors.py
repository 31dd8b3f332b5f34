"""What a RedisStore says when something is wrong: with the server, the URL, the rights, or the records of a job."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest
import redis

from leaselib._model.records import ClaimRequest
from leaselib._model.requests import Finish, GetJobStates, GetRun, Heartbeat
from leaselib._util.clock import from_ms, to_ms
from leaselib.cli import main
from leaselib.errors import StoreError
from leaselib.stores.redis import RedisStore
from leaselib.stores.redis._wire import to_store_error
from tests.support.ports import free_port
from tests.support.redis_servers import (
    ALL_LABELS,
    LABELS,
    Certificates,
    Keys,
    RedisCluster,
    RedisServer,
    acl_setuser,
    program,
    programs,
    replica_of,
    sentinel,
    tls_server,
)
from tests.support.waiting import until

SLOT = datetime(2026, 1, 1, tzinfo=timezone.utc)
KEYS = Keys()


@pytest.mark.parametrize(
    ("error", "transient", "says"),
    [
        (redis.ResponseError("BUSY Redis is busy running a script"), True, "BUSY"),
        (redis.exceptions.ReadOnlyError("You can't write"), True, "ReadOnlyError: You can't write"),
        (redis.ConnectionError("Connection refused"), True, "Connection refused"),
        (redis.TimeoutError("Timeout"), True, "can't be used for now"),
        (OSError("No route to host"), True, "No route to host"),
        (redis.AuthenticationError("invalid username-password pair"), False, "refused the user or the password"),
        (redis.ResponseError("WRONGPASS invalid username-password"), False, "refused the user or the password"),
        (redis.ResponseError("NOAUTH Authentication required."), False, "refused the user or the password"),
        (redis.ResponseError("Protocol error: unauthenticated bulk length"), False, "refused the user"),
        (redis.exceptions.NoPermissionError("no permissions to run 'hset'"), False, "ACL SETUSER line"),
        (redis.ResponseError("DENIED Redis is running in protected mode because protected mode is enabled and no "
                             "password is set for the default user"), False, "protected mode"),
        (redis.ResponseError("ERR something new"), True, "something new"),
        (redis.ResponseError("UNBLOCKED force unblock from blocking operation, instance state changed"), True, "force"),
        (redis.ConnectionError("Error 111 connecting to authentication-db:6379. Connection refused."), True, "refused"),
        (redis.ConnectionError("Error 2 connecting to unix:/run/password/s. No such file"), True, "No such file"),
        (TimeoutError("the name 'moved' was not looked up in time"), True, "in time"),
        (redis.ResponseError("unknown command 'EVALSHA', with args beginning with: 'leaselib:{default:password}:runs'"),
         False, "a proxy on the way"),
        (redis.ResponseError("command eval not support for normal user"), False, "a proxy on the way"),
        (redis.ResponseError("Command is not available: 'WAIT'"), False, "a proxy on the way"),
    ],
    ids=str,
)  # fmt: skip
def test_each_error_passes_by_itself_or_says_what_helps(error: Exception, transient: bool, says: str) -> None:
    """The driver's classes, with the code cut off, and the server's own words."""
    found = to_store_error(error, "redis://h:1")
    assert (found.transient, found.job) == (transient, None)
    assert says in str(found)


@pytest.fixture
def server() -> Iterator[RedisServer]:
    """One of its own for each test."""
    with RedisServer() as it:
        yield it


def spoilt(record: str, how: str) -> str:
    """A record that leaselib wouldn't write."""
    return {"rubbish": "x", "no JSON object": "5", "less": '{"slot": 1}'}.get(how) or json.dumps(
        {**json.loads(record), **json.loads(how)}
    )


@pytest.mark.system
@pytest.mark.parametrize("how", ["rubbish", "no JSON object", "less"])
def test_malformed_records_are_the_trouble_of_their_job_alone(server: RedisServer, how: str) -> None:
    """In one trip: each call that needs them says so and writes nothing, and the other jobs' calls are carried out. A
    forced purge helps.
    """
    store = RedisStore(server.url())
    now = store.now().replace(microsecond=0)
    for job in ("good", "bad"):
        assert store.claim(job, now, "token", "r").outcome == "won"
    field, slot_ms = str(to_ms(now)), to_ms(now)
    admin = server.client()
    admin.hset(KEYS.runs("bad"), field, spoilt(str(admin.hget(KEYS.runs("bad"), field)), how))
    before = admin.hgetall(KEYS.runs("bad"))
    claim = ClaimRequest("bad", slot_ms, "t2", "r", 30_000, 3, "skip", 60_000, 60_000, 100, "scheduled", None)
    calls = [
        claim, claim._replace(slot_ms=slot_ms + 1), Heartbeat("bad", slot_ms, "token", 30_000),
        Finish("bad", slot_ms, "token", "success"), GetRun("bad", slot_ms), GetJobStates(("good", "bad")),
        GetJobStates(("good",)), Heartbeat("good", slot_ms, "token", 30_000), Finish("good", slot_ms, "token", "success"),
    ]  # fmt: skip
    answers = store.open_connection().execute(calls, 5)
    assert answers[7:] == [True, True]
    assert answers[5][0].unfinished == answers[6][0].unfinished
    for answer in [*answers[:5], answers[5][1]]:
        assert isinstance(answer, StoreError)
        assert (answer.job, answer.transient) == ("bad", False)
        assert "purge --force" in str(answer)
    assert [run.job for run in answers[6][0].unfinished] == ["good"]
    assert admin.hgetall(KEYS.runs("bad")) == before
    assert store.purge("bad", force=True) == 1
    assert store.claim("bad", now, "t3", "r").outcome == "superseded"
    store.close()


@pytest.mark.system
def test_a_takeover_does_not_overwrite_numbers_that_nobody_can_read(server: RedisServer) -> None:
    """As on SQLite: its answer would show the next attempt alone, which is sound."""
    store, admin = RedisStore(server.url()), server.client()
    slot = store.now().replace(microsecond=0)
    store.claim("bad", slot, "t", "r")
    store.release("bad", slot, "t")
    key, field = KEYS.runs("bad"), str(to_ms(slot))
    record = str(admin.hget(key, field))
    for how in ('{"fence": -5}', '{"fence": 1e17}', '{"fence": null}', '{"lease": -5}'):
        admin.hset(key, field, spoilt(record, how))
        before = admin.hgetall(key)
        with pytest.raises(StoreError, match="malformed") as refused:
            store.claim("bad", slot, "t2", "r", takeover_of=1)
        assert (refused.value.job, refused.value.transient) == ("bad", False)
        assert admin.hgetall(key) == before
    store.close()


@pytest.mark.system
def test_ten_thousand_dead_runs_are_not_taken_for_malformed(server: RedisServer) -> None:
    """They are more than Lua hands to a function. Each claim ends a thousand."""
    store, admin = RedisStore(server.url()), server.client()
    now = store.now()
    assert store.claim("job", now, "token", "r").outcome == "won"
    record = {**json.loads(str(admin.hget(KEYS.runs("job"), str(to_ms(now))))), "lease_end": 0}
    dead = {str(slot): json.dumps({**record, "slot": slot}) for slot in range(to_ms(now) - 9_999, to_ms(now) + 1)}
    admin.hset(KEYS.runs("job"), mapping={**dead, "running": " ".join(dead), "count": len(dead)})
    answer = store.claim("job", from_ms(to_ms(now) + 1), "next", "r", overlap="allow")
    assert (answer.outcome, len(answer.interrupted)) == ("won", 1_000)
    assert len(store.unfinished(["job"])) == 9_001
    store.close()


@pytest.mark.system
def test_a_newer_layout_and_another_type_of_value_are_the_jobs_own_trouble(server: RedisServer) -> None:
    """The first is left alone, even by a forced purge."""
    store, admin = RedisStore(server.url()), server.client()
    now = store.now()
    admin.hset(KEYS.runs("newer"), "version", "2")
    admin.set(KEYS.runs("text"), "x")
    for job, call, says in (
        ("newer", lambda: store.claim("newer", SLOT, "t", "r"), "layout version 2"),
        ("newer", lambda: store.purge("newer", force=True), "layout version 2.*a newer leaselib reads its own"),
        ("text", lambda: store.claim("text", SLOT, "t", "r"), "WRONGTYPE"),
    ):
        with pytest.raises(StoreError, match=says) as caught:
            call()
        assert (caught.value.job, caught.value.transient) == (job, False)
    admin.hset(KEYS.runs("notes"), mapping={"version": "1", "count": "0", "notes": "x"})
    admin.sadd(KEYS.jobs, "notes", "text", "purged by a user without SREM")
    assert [(job.job, bool(job.error)) for job in store.status()] == [("notes", True), ("text", True)]
    assert store.purge("notes", force=True) == 0
    assert store.claim("notes", now, "t", "r").outcome == "won"
    assert store.purge("text", force=True) == 0
    assert store.claim("text", now.replace(microsecond=0), "t", "r").outcome == "won"
    store.close()


@pytest.mark.system
def test_a_server_of_another_kind_than_the_url_says_is_a_permanent_error(server: RedisServer) -> None:
    """No later try can help: the URL has to be mended, and the error says how. So does a right that is missing."""
    with RedisCluster() as cluster:
        place = f"127.0.0.1:{server.port}"
        node = RedisStore(f"redis://127.0.0.1:{cluster.nodes[0].port}")
        for one in cluster.nodes:
            words = acl_setuser("limited", "s3cret").split()
            one.client().execute_command(*(word for word in words if word != "+cluster|slots"))
        limited = cluster.url().replace("://", "://limited:s3cret@")
        cases: list[tuple[Callable[[], Any], str]] = [
            (RedisStore(f"redis+cluster://{place}").ping, "is no Redis Cluster; write redis://"),
            (
                RedisStore(f"redis+cluster://127.0.0.1:{free_port()},{place}").ping,
                "is no Redis Cluster; write redis://",
            ),
            (RedisStore(f"redis+sentinel://{place}/jobs").ping, "is no sentinel"),
            (lambda: node.claim("job", SLOT, "t", "r"), "is a node of a Redis Cluster; write redis.cluster://"),
            (RedisStore(limited).ping, "ACL SETUSER"),
            (RedisStore(limited.replace("s3cret", "wrong")).ping, "refused the user or the password"),
            (RedisStore(f"redis://{place}/99").ping, "no such database"),
        ]
        for call, says in cases:
            with pytest.raises(StoreError, match=says) as caught:
                call()
            assert (caught.value.transient, caught.value.job) == (False, None)


@pytest.mark.system
@pytest.mark.parametrize("label", ALL_LABELS)
def test_a_command_that_a_server_lacks_is_named_and_no_record_is_blamed(label: str, tmp_path: Path) -> None:
    """Whether leaselib sends it or its script calls it: `purge --force` would only lose records."""
    for number, command in enumerate(("EVALSHA", "EVAL", "TIME", "SET", "HSET", "WAIT")):
        settings = tmp_path / f"{number}.conf"
        settings.write_text(f'rename-command {command} ""\n')
        with RedisServer({"include": str(settings)}, program=program(label)) as lacking:
            store = RedisStore(lacking.url(wait_replicas=str(int(command == "WAIT"))))
            with pytest.raises(StoreError, match="refuses a command that leaselib needs") as caught:
                store.claim("job", datetime.now(timezone.utc).replace(microsecond=0), "t", "r")
            assert (caught.value.transient, caught.value.job) == (False, None)
            store.close()


@pytest.mark.system
def test_a_server_that_replicates_whole_scripts_is_told_how_to_change() -> None:
    """Redis before 7 can be set so. In a cluster, too, no record is blamed."""
    oldest = min((found for found in programs() if found.kind == "redis"), key=lambda found: found.version)
    if oldest.version >= "7":
        pytest.skip("no redis-server is old enough")
    slot, advice = datetime.now(timezone.utc).replace(microsecond=0), "CONFIG SET lua-replicate-commands yes"
    with RedisServer(program=oldest) as alone, RedisCluster(program=oldest) as cluster:
        for one, url, job in ((alone, alone.url(), None), (cluster.owner(KEYS.runs("job")), cluster.url(), "job")):
            one.client().config_set("lua-replicate-commands", "no")
            store = RedisStore(url)
            with pytest.raises(StoreError, match=advice) as caught:
                store.claim("job", slot, "t", "r")
            assert (caught.value.transient, caught.value.job) == (job is not None, job)
            one.client().config_set("lua-replicate-commands", "yes")
            assert store.claim("job", slot, "t", "r").outcome == "won"
            store.close()


@pytest.mark.system
@pytest.mark.parametrize("label", ALL_LABELS)
def test_who_may_not_wait_for_replicas_or_ask_a_sentinel_learns_which_right_is_missing(label: str) -> None:
    """WAIT on a server that was just demoted passes, though: the next trip finds its successor."""
    with RedisServer(program=program(label)) as primary, replica_of(primary) as replica, sentinel(primary) as watch:
        primary.client().execute_command(*acl_setuser("few", "pw").split(), "-wait")
        store = RedisStore(primary.url(wait_replicas="1").replace("://", "://few:pw@"))
        with pytest.raises(StoreError, match="ACL SETUSER line of leaselib's page") as caught:
            store.claim("job", store.now().replace(microsecond=0), "t", "r")
        assert (caught.value.transient, caught.value.unreplicated) == (False, True)
        store.close()
        with pytest.raises(redis.ResponseError, match="replica") as demoted:
            replica.client().wait(1, 1)
        assert to_store_error(demoted.value, "redis://h:1").transient
        watch.client().execute_command("ACL", "SETUSER", "few", "on", ">pw", "resetchannels", "-@all")
        url = f"redis+sentinel://127.0.0.1:{watch.port}/jobs?sentinel_username=few&sentinel_password=pw"
        with pytest.raises(StoreError, match="send each of them ACL SETUSER <user> ") as caught:
            RedisStore(url).ping()
        assert not caught.value.transient
        right = str(caught.value).split("<user> ")[1].split()[0]
        watch.client().execute_command("ACL", "SETUSER", "few", right)
        assert RedisStore(url).ping()


@pytest.mark.system
@pytest.mark.parametrize("label", LABELS)
def test_the_wrong_choice_of_tls_is_guessed(label: str, tmp_path: Path) -> None:
    """Some servers keep silent, others hang up. A connection that had served was lost for another reason."""
    certificates = Certificates(tmp_path)
    with (
        RedisServer(program=program(label)) as plain,
        tls_server(*certificates.issue("server", "IP:127.0.0.1"), certificates.authority) as (_, port),
    ):
        for url, says in (
            (f"rediss://127.0.0.1:{plain.port}", "redis:// for one that doesn't"),
            (f"redis://127.0.0.1:{port}", "rediss:// is for a server that speaks TLS"),
            (f"redis://:pw@127.0.0.1:{port}", "rediss:// is for a server that speaks TLS"),
        ):
            with pytest.raises(StoreError, match=says) as caught:
                RedisStore(url).ping(timeout=1)
            assert caught.value.transient
        store = RedisStore(plain.url())
        store.ping()
        plain.kill()
        with pytest.raises(StoreError) as caught:
            store.ping()
        assert "TLS" not in str(caught.value)


@pytest.mark.system
@pytest.mark.parametrize("label", ALL_LABELS)
def test_a_full_server_lets_purges_through(label: str) -> None:
    """They make room; claims are refused until there is some."""
    with RedisServer(program=program(label)) as server:
        purge_when_full(server)


def purge_when_full(server: RedisServer) -> None:
    store, admin = RedisStore(server.url()), server.client()
    slot = store.now().replace(microsecond=0)
    assert store.claim("job", slot, "t", "r").outcome == "won"
    assert store.finish("job", slot, "t", "success")
    admin.config_set("maxmemory", "1")
    with pytest.raises(StoreError, match="maxmemory"):
        store.claim("other", slot, "t", "r")
    assert store.purge("job") == 1
    assert main(["purge", server.url(), "job"]) == 0
    assert main(["purge", "--force", server.url(), "job"]) == 0
    admin.config_set("maxmemory", "0")
    until(lambda: store.claim("job", slot, "t", "r").outcome == "superseded", "room")
    store.close()


@pytest.mark.system
@pytest.mark.parametrize("label", LABELS)
def test_the_commands_that_look_write_nothing(label: str, capsys: pytest.CaptureFixture[str]) -> None:
    """So a user that may only read will do; and a misspelt namespace is told, and not begun."""
    with RedisServer(program=program(label)) as server:
        owner = RedisStore(server.url())
        owner.claim("job", owner.now().replace(microsecond=0), "token", "runner")
        owner.close()
        before, reading = server.contents(), "eval evalsha time get hget hmget smembers zrevrangebyscore"
        rights = [f"+{command}" for command in reading.split()]
        server.client().execute_command("ACL", "SETUSER", "reader", "on", ">pw", "~leaselib:*", "-@all", *rights)
        url = server.url().replace("://", "://reader:pw@")
        for command in (["status", url], ["runs", url, "job"], ["watch", url, "--count", "1"]):
            assert main(command) == 0, capsys.readouterr()
        assert main(["status", f"{url}?namespace=typo"]) == 0
        assert "nobody has used this namespace yet" in capsys.readouterr().out
        assert server.contents() == before
