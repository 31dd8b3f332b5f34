"""`reindex` moves a namespace between the keys of a plain URL and those of `+cluster`, and only one of them works."""

import itertools
from contextlib import closing, contextmanager

import pytest

from leaselib import At, Cron, RedisStore, StoreError
from leaselib._leases import requests
from leaselib.cli import _interaction, main
from leaselib.stores.redis import _move
from leaselib.stores.redis._errors import ACL_RULES, MOVE_ACL_RULES
from leaselib.stores.redis._transport.router import Router
from tests.support.servers.ports import free_port
from tests.support.servers.redis_servers import HASH_SLOTS, RedisServer, program, replica_of
from tests.support.stores.claims import due, win
from tests.support.stores.redis_data import assert_permanent, create_user, find, put_due_job, runs_key, scan
from tests.support.stores.wrapped_connections import wrap_connections
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

ODD_NAME = 'a*[b] {c}: 100% "é":runs'
LATER = At("2099-01-01T00:00Z")
INDEXES = ("all", "code", "failed", "paused", "due", "running", "abandoned")
BOTH_WAYS = pytest.mark.parametrize(
    "schemes", [("redis", "redis+cluster"), ("redis+cluster", "redis")], ids=" to ".join
)


@contextmanager
def service_without(commands, folder, label="redis"):
    """Start a server that hides CLUSTER, as a service with one endpoint does. Both schemes work on it."""
    config = folder / "redis.conf"
    config.write_text("".join(f'rename-command {name} ""\n' for name in ("CLUSTER", *commands)))
    with RedisServer({"include": str(config)}, program=program(label)) as server:
        yield server


@pytest.fixture
def service(tmp_path):
    with service_without([], tmp_path) as server:
        yield server


def urls(server, schemes=("redis", "redis+cluster")):
    return [f"{scheme}://127.0.0.1:{server.port}" for scheme in schemes]


def fill(store):
    """Store one of everything, and return the number of jobs."""
    store.put_job("digest", "send", Cron("0 0 29 2 *"), kwargs={"to": "é"})
    store.pause("digest")
    store.send_request(requests.PutEntry("kind of an old release", "name", "text"))
    put_due_job(store, ODD_NAME)
    request = put_due_job(store, "abandoned")
    store.send_requests([request, requests.Release("abandoned", request.slot_ms, request.token)])
    for offset, status in ((-2, "success"), (-1, "failed")):
        run = win(store, due(store, offset), "index")
        assert store.finish(run.job, run.slot, run.token, status)
    return 4


def everything_in(store):
    jobs = store.jobs()
    return {
        "epoch": store.ping().epoch,
        "runs": {job: store.runs(job) for job in jobs},
        "metadata": {job: state.metadata for job, state in store.job_states(jobs, 0).items()},
        "indexes": {name: find(store, name) for name in INDEXES},
        "expired": scan(store).expired,
        "audit": [store.list_entries("acts", since_ms=since_ms) for since_ms in (0, 1)],
        "unknown kind": store.list_entries("kind of an old release"),
    }


def assert_refused(url):
    with closing(RedisStore(url)) as store:
        for call in (store.ping, store.read_only().jobs, lambda: store.put_job("new", "send", LATER)):
            assert_permanent(call, "leaselib reindex")


@BOTH_WAYS
@pytest.mark.parametrize("label", ["redis-newest", "redis-oldest", "valkey"])
def test_everything_moves_there_and_back(tmp_path, connect, schemes, label):
    with service_without([], tmp_path, label) as server:
        old, new = urls(server, schemes)
        forgotten, neighbor = connect(old), connect(old, namespace="default2")
        jobs = fill(forgotten)
        fill(neighbor)
        expected, of_neighbor = everything_in(forgotten), everything_in(neighbor)
        assert all(expected.values())
        assert all(expected["indexes"].values())

        assert_refused(new)
        assert connect(new).reindex() == jobs
        assert everything_in(connect(new)) == expected
        assert_refused(old)
        assert_permanent(forgotten.probe, "leaselib reindex")
        assert everything_in(neighbor) == of_neighbor

        assert connect(old).reindex() == jobs
        assert everything_in(forgotten) == expected
        assert_refused(new)


def test_job_that_is_gone_leaves_nothing_in_the_way_of_a_move_back(service, connect):
    plain, cluster = map(connect, urls(service))
    fill(plain)
    cluster.reindex()
    service.client().delete(*service.client().keys("leaselib:{default}:index:[rs]*s"))
    plain.reindex()
    assert plain.runs("index") == []
    win(plain, due(plain), "index")


def test_hash_that_an_old_ping_has_created_does_not_replace_a_job_in_a_move_back(service, connect):
    plain, cluster = map(connect, urls(service))
    fill(plain)
    expected = everything_in(plain)
    cluster.reindex()
    service.client().hset(runs_key("digest"), "version", "1")
    plain.reindex()
    assert everything_in(plain) == expected


class Interruption(BaseException):
    pass


@contextmanager
def interrupted_after(count):
    """Let this many commands reach the server, even if that splits a pipeline."""
    send, sent = Router.send, itertools.count()

    def send_some(router, commands, deadline):
        allowed = list(itertools.takewhile(lambda _: next(sent) < count, commands))
        send(router, allowed, deadline)
        if len(allowed) < len(commands):
            raise Interruption

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Router, "send", send_some)
        yield


@BOTH_WAYS
def test_move_can_be_interrupted_after_any_command(service, connect, schemes):
    old, new = urls(service, schemes)
    jobs = fill(connect(old))
    expected = everything_in(connect(old))
    admin = service.client(decode_responses=False)
    dumps = {key: admin.dump(key) for key in admin.scan_iter()}
    for count in itertools.count():
        admin.flushall()
        for key, dump in dumps.items():
            admin.restore(key, 0, dump)
        with closing(RedisStore(new)) as store:
            try:
                with interrupted_after(count):
                    store.reindex()
                break
            except Interruption:
                if admin.type(store._shared.keyspace.epoch_key) != b"string":  # Only the last command follows that.
                    assert_refused(new)
            assert store.reindex() == jobs
            assert everything_in(store) == expected, f"after {count} commands"
    assert count > 50


def test_key_that_is_created_again_does_not_replace_its_copy(service, connect):
    plain, cluster = map(connect, urls(service))
    fill(plain)
    expected = everything_in(plain)

    def write_as_an_old_program(done):
        if done:
            service.client().hset(runs_key("digest"), "version", "1")

    cluster.reindex(progress=write_as_an_old_program)
    assert everything_in(cluster) == expected


def test_two_moves_can_overlap(service, connect):
    old, new = urls(service)
    jobs = fill(connect(old))
    expected = everything_in(connect(old))
    rivals = [connect(new)]
    assert connect(new).reindex(progress=lambda _: rivals and rivals.pop().reindex()) == jobs
    assert everything_in(connect(new)) == expected


def test_unfinished_move_cannot_be_reversed(service, connect):
    plain, cluster = map(connect, urls(service))
    jobs = fill(plain)
    with interrupted_after(25), pytest.raises(Interruption):
        cluster.reindex()
    assert_permanent(plain.reindex, "Nothing was changed.*other direction")
    assert cluster.reindex() == jobs


def test_namespace_stays_closed_if_its_new_node_loses_its_data_during_the_move(service, connect, monkeypatch):
    monkeypatch.setattr(_move, "JOBS_PER_STEP", 1)
    old, new = urls(service)
    fill(connect(old))

    def lose_data(_):
        service.client().delete(*service.client().keys("leaselib:{default}:*"))
        raise Interruption

    with pytest.raises(Interruption):
        connect(new).reindex(progress=lose_data)
    assert_refused(new)
    assert connect(new).reindex() == 3


def test_no_key_is_deleted_before_the_replicas_have_its_copy(service, connect):
    old, new = urls(service)
    jobs = fill(connect(old))
    store = connect(new, wait_replicas=1, wait_timeout=0.05)
    for _attempt in range(2):
        with pytest.raises(StoreError, match="0 of 1 replicas"):
            store.reindex()
        assert service.client().exists("leaselib:default:acts", runs_key("digest")) == 2
    with replica_of(service):
        assert connect(new, wait_replicas=1).reindex() == jobs


def test_move_continues_once_a_full_server_has_room(service, connect):
    plain, cluster = map(connect, urls(service))
    fill(plain)
    expected = everything_in(plain)
    service.client().config_set("maxmemory", "1")
    with pytest.raises(StoreError, match=r"The server is full.*repeat this command\.$"):
        cluster.reindex()
    service.client().config_set("maxmemory", "0")
    cluster.reindex()
    assert everything_in(cluster) == expected


@pytest.mark.parametrize("command", ["DUMP", "RESTORE", "SCAN"])
@pytest.mark.parametrize("cause", ["denied", "disabled"])
@pytest.mark.parametrize("label", ["redis-newest", "redis-oldest"])
def test_refused_command_is_named_before_anything_changes(tmp_path, connect, command, cause, label):
    with service_without([command] if cause == "disabled" else [], tmp_path, label) as server:
        admin = server.client(decode_responses=False)
        fill(connect(server.url()))
        denied = [f"+{command.lower()}"] if cause == "denied" else []
        url = create_user(server, acl=f"{ACL_RULES} {MOVE_ACL_RULES}" if denied else "~* +@all", without=denied)
        changes = admin.info("persistence")["rdb_changes_since_last_save"]
        store = connect(url.replace("redis:", "redis+cluster:"))
        assert_permanent(store.reindex, f"Nothing was changed.* refuses {command},.*leaselib export")
        assert admin.info("persistence")["rdb_changes_since_last_save"] == changes


def test_permissions_that_the_error_names_are_enough(service, connect):
    jobs = fill(connect(service.url()))
    url = create_user(service, acl=f"{ACL_RULES} {MOVE_ACL_RULES}")
    assert connect(url.replace("redis:", "redis+cluster:")).reindex() == jobs
    assert service.client().acl_log() == []


def test_user_who_is_confined_to_the_plain_keys_can_reindex(service, connect):
    jobs = fill(connect(service.url()))
    rules = f"{ACL_RULES} {MOVE_ACL_RULES}".replace("~leaselib:*", "~leaselib:default:* ~leaselib:{default:*")
    assert connect(create_user(service, acl=rules)).reindex() == jobs


def test_malformed_job_is_reported_and_the_others_can_run(service, connect):
    plain, cluster = map(connect, urls(service))
    fill(plain)
    service.client().hset(runs_key("index"), "notes", "x")
    assert_permanent(cluster.reindex, "1 of 4 jobs could not be indexed", job="index")
    assert find(cluster, "due") == [ODD_NAME]


def test_separate_data_in_both_layouts_is_reported_and_kept(service, connect, caplog):
    plain, cluster = map(connect, urls(service))
    cluster.put_job("first", "send", LATER)
    service.client().delete(*service.client().keys("leaselib:default:*"))
    plain.put_job("second", "send", LATER)
    assert cluster.reindex() == 1
    assert "separate data" in caplog.text
    assert (cluster.jobs(), plain.jobs()) == (["first"], ["second"])


def test_reader_and_reindex_leave_an_unused_namespace_empty(service, connect):
    for url in urls(service):
        assert connect(url).read_only().jobs() == []
        assert connect(url).reindex() == 0
    assert service.contents() == {}


def test_plain_url_changes_nothing_on_a_cluster(cluster, connect):
    fill(connect(cluster.url()))
    before = [node.contents() for node in cluster.nodes]
    for node in cluster.nodes:
        assert_permanent(connect(node.url()).reindex, r"Use redis\+cluster://")
    assert [node.contents() for node in cluster.nodes] == before


@pytest.mark.parametrize("is_wrapped", [False, True], ids=["plain", "wrapped"])
def test_commands_lead_through_a_servers_change_into_a_cluster(primary, connect, capsys, monkeypatch, is_wrapped):
    if is_wrapped:
        wrap_connections(monkeypatch, RedisStore)
    monkeypatch.setattr(_interaction, "LOG_INTERVAL_MS", 0)
    old, new = urls(primary)
    fill(connect(old))
    expected = everything_in(connect(old))
    primary.client().save()
    primary.kill()
    primary.options |= {"cluster-enabled": "yes", "cluster-port": str(free_port())}
    primary.start()
    admin = primary.client()
    ranges = admin.execute_command("CLUSTER", "SLOTS")
    owned = {slot for first, last, *_ in ranges for slot in range(first, last + 1)}
    admin.execute_command("CLUSTER", "ADDSLOTS", *(set(range(HASH_SLOTS)) - owned))
    until(lambda: "cluster_state:ok" in admin.execute_command("CLUSTER", "INFO"), "the cluster to form")

    assert_permanent(connect(old).ping, r"Use redis\+cluster://")
    for command in ("status", "check", "export"):
        assert main([command, new]) == 1
        assert f"leaselib reindex {new}" in " ".join("".join(capsys.readouterr()).split())
    assert main(["reindex", new]) == 0
    assert "4 jobs done" in capsys.readouterr().err
    assert everything_in(connect(new)) == expected
