"""A server that refuses one step of a request, or one request of a batch."""

import json
from contextlib import ExitStack, closing

import pytest

from leaselib import StoreError
from leaselib._leases import requests
from leaselib._util.clock import to_ms
from leaselib.stores._finding import ERROR
from leaselib.stores.redis import _codec
from leaselib.stores.redis._indexes import upkeep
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
    """Passes commands to a server, but answers those that contain certain words itself. It hides any shards."""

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


@pytest.fixture
def store(gateway, connect):
    return connect(f"redis://{gateway.address}")


@pytest.fixture
def sharded(gateway, connect):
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
        assert_transient(call, "^redis://.* is unavailable")
        gateway.refuse(DENIED, f'"{operation}"')
        assert_permanent(call, "^redis://.* denied permission")
        gateway.replies.clear()


def test_scan_of_a_failed_shard_fails(gateway, sharded):
    assert scan(sharded).running == 0
    gateway.refuse(BUSY, "HGET")
    with pytest.raises(StoreError, match="busy") as caught:
        scan(sharded, "job")
    assert (caught.value.transient, caught.value.job) == (True, "job")


def test_job_is_stored_and_found_although_its_indexing_failed(gateway, sharded):
    gateway.refuse(BUSY, '"inspect_job"')
    put_due_job(sharded, "job")
    del gateway.replies['"inspect_job"',]
    assert find(sharded, "due") == ["job"]


@pytest.mark.parametrize(("message", "is_repeated"), [(BUSY, True), (DENIED, False)], ids=["transient", "permanent"])
def test_urgent_batch_repeats_only_a_transient_failure_of_the_indexes(gateway, sharded, message, is_repeated):
    change = requests.UpdateJobMetadata.of("job", {"paused": True}, {})
    gateway.refuse(message, '"announce_write"')
    with pytest.raises(StoreError, match="the job indexes cannot be written"):
        sharded.send_request(change)
    del gateway.replies['"announce_write"',]
    _, response = sharded.send_batch([new_claim("other"), change])
    assert isinstance(response, StoreError) == is_repeated


def test_refused_finish_does_not_mark_its_job_as_changed(gateway, sharded):
    assert not sharded.finish("job", current_second(), "token", "success")
    sharded.send_request(requests.ListJobs())
    assert gateway.count('"mark_changed"') == 0


def test_refused_claim_for_a_stored_job_has_the_epoch_of_that_job(gateway, sharded, connect):
    request = put_due_job(sharded, "job")
    won = sharded.send_request(request)
    outdated = request._replace(version="v0", slot_ms=request.slot_ms + 1, token="other")
    refused = connect(f"redis+cluster://{gateway.address}").send_request(outdated)
    assert (refused.record, refused.epoch) == (None, won.job_epoch)


def test_migrating_job_does_not_hold_up_the_rest_of_its_batch(gateway, sharded, monkeypatch):
    monkeypatch.setattr(router, "SHARED_MIGRATION_WAIT_S", 0)
    gateway.refuse("TRYAGAIN Multiple keys request during rehashing of slot", runs_key("moving"))
    moving, other = sharded.send_batch([new_claim("moving"), new_claim("other")], 10)
    assert (moving.transient, other.outcome) == (True, "won")
    assert gateway.count(runs_key("moving")) == 1


def test_write_is_unconfirmed_if_a_later_failure_has_closed_its_connection(gateway, connect):
    store = connect(f"redis+cluster://{gateway.address}", wait_replicas=1)
    gateway.reply("1", "WAIT")
    assert store.send_request(new_claim("alone")).outcome == "won"
    gateway.refuse(BUSY, runs_key("refused"))
    written, _ = store.send_batch([new_claim("written"), new_claim("refused")], 10)
    assert written.unreplicated


def test_refused_write_does_not_wait_for_replicas(gateway, connect):
    store = connect(f"redis://{gateway.address}", wait_replicas=1)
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


def test_deletion_is_not_repeated_because_another_shard_is_full(gateway, sharded):
    put_due_job(sharded, "job")
    gateway.refuse(FULL, runs_key("full"))
    deletion = requests.UpdateJobMetadata.of("job", {"removed": 1, "version": "v2"}, {"version": "v1"})
    refused, deleted = sharded.send_batch([new_claim("full"), deletion], 10)
    assert "The server is full" in str(refused)
    assert deleted is True


def test_malformed_job_without_index_entries_stays_listed(primary, store):
    primary.client().sadd(JOB_SET_KEY, "bad")
    primary.client().set(runs_key("bad"), "x")
    assert find(store, "all") == ["bad"]


def test_command_that_only_a_proxy_denies_is_reported(primary, connect):
    with command_filter(primary, refuse_command("GET", DENIED)) as address:
        store = connect(f"redis://{address}")
        assert "denied: GET" in [finding.found for finding in store.diagnose()]
        store.close()


@pytest.mark.slow
@pytest.mark.parametrize("host", ["false", "'?'"])
def test_node_without_a_host_name_and_hash_slots_without_a_node(primary, gateway, sharded, host):
    gateway.reply(f"{{{{0, 0, {{{host}, {primary.port}}}}}}}", "CLUSTER")
    update(sharded, "job", since=1)
    assert sharded.shards(["job"], 10) == [""]
    assert sharded.reindex() == 1
    findings = {finding.what: finding for finding in sharded.diagnose()}
    assert (findings["hash slots"].level, findings["hash slots"].found) == (ERROR, "16383 of 16384 have no node")
    assert findings["server"].level != ERROR


def test_cluster_without_hash_slots_is_explained(gateway, sharded):
    gateway.reply("{}", "CLUSTER")
    assert_transient(sharded.ping, "no hash slots are assigned")


def test_reindex_does_not_continue_a_scan_on_another_node(primary, gateway, sharded):
    def move(_):
        gateway.refuse(f"MOVED 0 127.0.0.1:{primary.port}", "SCAN MATCH")

    gateway.reply("{'1', {}}", "SCAN MATCH")
    assert_transient(lambda: sharded.reindex(progress=move), "has changed during the reindex")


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


def test_changed_jobs_are_remembered_up_to_a_limit(monkeypatch):
    monkeypatch.setattr(upkeep, "MAX_REMEMBERED_JOBS", 1)
    changed = upkeep.ChangedJobs()
    changed.add("first", is_started=True)
    changed.add("second", is_started=True)
    changed.set_listed("third", is_listed=True)
    assert (changed.take(force=True), changed._listed) == ({"first": True}, {"first"})


def test_blank_line_among_the_past_attempts_is_ignored():
    fields = {"slot": 1, "status": "running", "attempt": 2, "handovers": 0, "token": "t", "runner": "r", "fence": 2}
    fields |= {"lease": 9, "lease_end": 9, "released": False, "reason": "takeover", "started": 2}
    text = json.dumps({**fields, "ended": None, "error": None})
    record = _codec.decode_record("job", text, None, '[1,"r",1,2,"expired"]\n', None)
    assert [attempt.number for attempt in record.past] == [1]
