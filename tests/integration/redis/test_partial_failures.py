"""A server that refuses one step of a request, or one request of a batch."""

import json
from contextlib import ExitStack, closing

import pytest
from redis.crc import key_slot

from leaselib import StoreError
from leaselib._leases import requests
from leaselib._util.clock import to_ms
from leaselib.stores._finding import ERROR
from leaselib.stores.redis import _codec, _executor
from leaselib.stores.redis._transport import router, topology
from tests.support.servers.redis_servers import RedisServer
from tests.support.servers.redis_stand_ins import command_filter, refuse_command
from tests.support.stores.claims import assert_transient
from tests.support.stores.redis_data import (
    JOB_SET_KEY,
    assert_permanent,
    create_user,
    current_second,
    find,
    put_due_job,
    runs_key,
    scan,
    update,
)
from tests.support.stores.sql_stores import claim_request

pytestmark = pytest.mark.system

BUSY = "BUSY Redis is busy running a script"
DENIED = "NOPERM this user has no permissions"
FULL = "OOM command not allowed when used memory > 'maxmemory'."


class Gateway:
    """Passes commands to a server, but answers those that contain certain words itself. It hides any nodes."""

    def __init__(self):
        self.address = ""
        self.commands = []
        self.replies = {}
        self.refuse("ERR unknown command 'CLUSTER'", "CLUSTER")

    def reply(self, lua_value, *words):
        self.replies[words] = lua_value

    def refuse(self, message, *words):
        self.reply(f"redis.error_reply({json.dumps(message)})", *words)

    def count(self, word):
        return sum(word in command for command in self.commands)

    def rewrite(self, command):
        # The script's own text contains the name of every operation.
        text = b" ".join([command[0], *command[2:]]).decode()
        self.commands.append(text)
        for words, lua_value in self.replies.items():
            if all(word in text for word in words):
                return [b"EVAL", f"return {lua_value}".encode(), b"0"]
        return command


@pytest.fixture
def start_gateway(primary):
    with ExitStack() as stack:

        def start():
            gateway = Gateway()
            gateway.address = stack.enter_context(command_filter(primary, gateway.rewrite))
            return gateway

        yield start


@pytest.fixture
def gateway(start_gateway):
    return start_gateway()


@pytest.fixture(params=["redis", "redis+cluster"])
def url(request, gateway):
    return f"{request.param}://{gateway.address}"


@pytest.fixture
def store(url, connect):
    return connect(url)


@pytest.fixture
def cluster_store(gateway, connect):
    return connect(f"redis+cluster://{gateway.address}")


def new_claim(job):
    return claim_request(job, to_ms(current_second()), "token")


def test_failure_of_the_store_is_not_blamed_on_the_job_that_was_being_read(gateway, store):
    claim = put_due_job(store, "job")
    store.send_requests([claim, requests.Release("job", claim.slot_ms, claim.token)])
    assert find(store, "abandoned") == ["job"]
    calls = [
        ("job_state", lambda: store.job_states(["job"], 1)),
        ("preview_claim", lambda: store.send_request(requests.PreviewClaims((("job", claim.slot_ms),)))),
        ("is_listed", lambda: store.send_request(requests.ListJobs())),
        ("inspect_job", lambda: find(store.read_only(), "abandoned")),
        ("scan_job", lambda: scan(store, "job")),
        ("reindex_job", lambda: find(store, "abandoned")),
        ("reindex_job", store.reindex),
    ]
    for operation, call in calls:
        gateway.refuse(BUSY, f'"{operation}"')
        assert_transient(call, r"^(Node \S+ of )?redis\S+ is unavailable")
        gateway.refuse(DENIED, f'"{operation}"')
        assert_permanent(call, r"^(Node \S+ of )?redis\S+ denied permission")
        del gateway.replies[f'"{operation}"',]


def test_failed_scan_is_not_blamed_on_a_job(gateway, store):
    assert scan(store).running == 0
    gateway.refuse(BUSY, '"scan_index"')
    with pytest.raises(StoreError, match="busy") as caught:
        scan(store, "job")
    assert (caught.value.transient, caught.value.job) == (True, None)


def test_refused_claim_for_a_stored_job_has_the_epoch_of_the_namespace(url, store, connect):
    request = put_due_job(store, "job")
    won = store.send_request(request)
    outdated = request._replace(version="v0", slot_ms=request.slot_ms + 1, token="other")
    refused = connect(url).send_request(outdated)
    assert (refused.record, refused.epoch, won.epoch) == (None, store.ping().epoch, store.ping().epoch)


def test_migration_that_does_not_end_fails_the_whole_batch(gateway, cluster_store, monkeypatch):
    monkeypatch.setattr(router, "MIGRATION_WAIT_S", 0)
    gateway.refuse("TRYAGAIN Multiple keys request during rehashing of slot", '"claim"')
    errors = cluster_store.send_batch([new_claim("first"), new_claim("second")], 10)
    assert [(error.transient, error.job, "--cluster fix" in str(error)) for error in errors] == [(True, None, True)] * 2
    assert gateway.count('"claim"') == 1


def test_write_is_unconfirmed_if_a_later_failure_has_closed_its_connection(gateway, url, connect, monkeypatch):
    monkeypatch.setattr(_executor, "MAX_OPERATIONS_PER_CALL", 1)
    store = connect(url, wait_replicas=1)
    gateway.reply("1", "WAIT")
    assert store.send_request(new_claim("alone")).outcome == "won"
    gateway.refuse(BUSY, ":refused")
    written, _ = store.send_batch([new_claim("written"), new_claim("refused")], 10)
    assert written.unreplicated


def test_refused_write_does_not_wait_for_replicas(gateway, url, connect):
    store = connect(url, wait_replicas=1)
    gateway.refuse(BUSY, "EVAL")
    assert_transient(store.probe, "busy")
    assert_transient(lambda: store.send_request(requests.Purge("job", force=True)), "busy")


def test_full_server_is_reported_although_its_expired_jobs_cannot_be_read(primary, gateway, store):
    store.ping()
    primary.client().config_set("maxmemory", "1")
    gateway.refuse(BUSY, '"expires"')
    assert_transient(store.probe, "The server is full")


def test_full_server_accepts_a_repeated_deletion(primary, store):
    update(store, "job", since=1)
    primary.client().config_set("maxmemory", "1")
    assert store.send_request(requests.UpdateJobMetadata.of("job", {}))


def test_deletion_is_not_repeated_because_the_server_was_full_for_another_call(gateway, store, monkeypatch):
    monkeypatch.setattr(_executor, "MAX_OPERATIONS_PER_CALL", 1)
    put_due_job(store, "job")
    gateway.refuse(FULL, ":full")
    deletion = requests.UpdateJobMetadata.of("job", {"removed": 1, "version": "v2"}, {"version": "v1"})
    refused, deleted = store.send_batch([new_claim("full"), deletion], 10)
    assert "The server is full" in str(refused)
    assert deleted is True


def test_malformed_job_without_index_entries_stays_in_the_job_list_and_hides_no_other(primary, connect):
    store = connect(primary.url())
    update(store, "good", since=1)
    primary.client().sadd(JOB_SET_KEY, "bad")
    primary.client().set(runs_key("bad"), "x")
    assert (store.jobs(), find(store, "all")) == (["bad", "good"], ["good"])


def test_command_that_only_a_proxy_denies_is_reported(primary, connect):
    with command_filter(primary, refuse_command("GET", DENIED)) as address:
        store = connect(f"redis://{address}")
        assert "denied: GET" in [finding.found for finding in store.diagnose()]
        store.close()


@pytest.mark.slow
@pytest.mark.parametrize("host", ["false", "'?'"])
def test_node_without_a_host_name_and_other_hash_slots_without_a_node(primary, gateway, cluster_store, host):
    hash_slot = key_slot(b"{default}")
    gateway.reply(f"{{{{{hash_slot}, {hash_slot}, {{{host}, {primary.port}}}}}}}", "CLUSTER")
    update(cluster_store, "job", since=1)
    assert cluster_store.reindex() == 1
    assert gateway.count("EVAL") == 0, "the scripts go to the node itself"
    findings = {finding.what: finding for finding in cluster_store.diagnose()}
    assert findings["server"].level != ERROR


def test_cluster_without_hash_slots_is_explained(gateway, cluster_store):
    gateway.reply("{}", "CLUSTER")
    assert_transient(cluster_store.ping, "no hash slots are assigned")


def test_reindex_does_not_continue_a_scan_on_another_node(primary, gateway, cluster_store):
    def move(_):
        gateway.refuse(f"MOVED 0 127.0.0.1:{primary.port}", "SCAN MATCH")

    gateway.reply("{'1', {}}", "SCAN MATCH")
    assert_transient(lambda: cluster_store.reindex(progress=move), "has changed during the reindex")


@pytest.fixture
def eager_checks(monkeypatch):
    monkeypatch.setattr(topology, "PRIMARY_CHECK_INTERVAL_NS", 0)
    monkeypatch.setattr(topology, "SENTINEL_RETRY_INTERVAL_NS", 0)


def announce(sentinel, server):
    sentinel.reply(f"{{'127.0.0.1', '{server.port}'}}", "SENTINEL")


def test_primary_is_used_without_the_permission_to_ask_for_its_role(primary, gateway, connect):
    announce(gateway, primary)
    create_user(primary, without=["+role"])
    assert connect(f"redis+sentinel://limited:s3cret@{gateway.address}/jobs").ping()


@pytest.mark.usefixtures("eager_checks")
def test_failover_is_followed_after_an_outage_of_the_sentinel(primary, gateway, connect):
    announce(gateway, primary)
    store = connect(f"redis+sentinel://{gateway.address}/jobs")
    epoch = store.ping().epoch
    gateway.refuse(BUSY, "SENTINEL")
    assert store.ping().epoch == epoch
    with RedisServer() as promoted:
        announce(gateway, promoted)
        assert store.ping().epoch != epoch


@pytest.mark.usefixtures("eager_checks")
def test_connection_leaves_a_sentinel_that_another_connection_has_seen_fail(primary, start_gateway, connect):
    first, second = start_gateway(), start_gateway()
    announce(first, primary)
    announce(second, primary)
    store = connect(f"redis+sentinel://{first.address},{second.address}/jobs")
    epoch = store.ping().epoch
    first.refuse(BUSY, "SENTINEL")
    with closing(store.open_connection()) as connection:
        connection.execute([requests.Ping()], 10)
    announce(first, primary)
    with RedisServer() as promoted:
        announce(second, promoted)
        assert store.ping().epoch != epoch


def test_blank_line_among_the_past_attempts_is_ignored():
    fields = {"slot": 1, "status": "running", "attempt": 2, "handovers": 0, "token": "t", "runner": "r", "fence": 2}
    fields |= {"lease": 9, "lease_end": 9, "released": False, "reason": "takeover", "started": 2}
    text = json.dumps({**fields, "ended": None, "error": None})
    record = _codec.decode_record("job", text, None, '[1,"r",1,2,"expired"]\n', None)
    assert [attempt.number for attempt in record.past] == [1]
