"""Keys, namespaces, trimming and malformed data."""

import json
import secrets
import tempfile
from datetime import UTC, datetime
from urllib.parse import quote

import pytest

from leaselib._leases import requests
from leaselib._leases.records import ClaimRequest
from leaselib._util.clock import to_ms
from tests.support.servers.redis_servers import (
    RedisServer,
    session_url,
)
from tests.support.stores.claims import assert_transient, claim, due, win
from tests.support.stores.redis_data import (
    EPOCH_KEY,
    JOB_SET_KEY,
    LEASE_INDEX_KEY,
    MILLISECOND,
    assert_permanent,
    exercise_store,
    runs_key,
    slots_key,
)

pytestmark = pytest.mark.system


def test_session_server_supports_all_operations(connect):
    exercise_store(connect(session_url(), namespace=f"leaselib-test-{secrets.token_hex(4)}"))


@pytest.mark.slow
def test_job_names_may_contain_special_characters(store):
    for job in ("job", "{", "}", "{}", "{a}b", "a:b", "a b", "a%b", "*", "\\", '"', "'; DROP", "é" * 200, "💥" * 200):
        exercise_store(store, job)


@pytest.mark.slow
def test_unix_socket(connect):
    with tempfile.TemporaryDirectory() as directory:  # tmp_path can exceed the length limit for socket paths.
        path = f"{directory}/my redis.sock"
        with RedisServer({"port": "0", "unixsocket": path}):
            store = connect(f"unix://{quote(path)}?db=2&namespace=n")
            exercise_store(store)
        assert_transient(store.ping)


def test_keys_have_no_ttl(server, store):
    exercise_store(store)
    win(store, due(store), "other")
    keys = set(server.contents())
    assert keys == {
        *(EPOCH_KEY, JOB_SET_KEY, LEASE_INDEX_KEY, runs_key("job"), runs_key("other"), slots_key("other")),
        *(f"leaselib:default:index:{name}" for name in ("entries", "all", "code", "running", "expires")),
    }
    assert {server.client().ttl(key) for key in keys} == {-1}


def test_namespaces_and_databases_are_isolated(server, connect):
    stores = [connect(server.url(namespace=quote(name))) for name in ("a", "a:b", "*", "a:jobs", "{a}", "default")]
    stores.append(connect(server.url(db="5")))
    slot = due(stores[0])
    for number, store in enumerate(stores):
        assert store.jobs() == []
        win(store, slot, "b:job", token=f"t{number}")
        win(store, slot, "job", token=f"u{number}")
    assert stores[0].purge("job", force=True) == 1
    for number, store in enumerate(stores[1:], 1):
        assert [run.token for run in store.unfinished(["b:job", "job"])] == [f"t{number}", f"u{number}"]
        assert store.jobs() == ["b:job", "job"]
        assert store.heartbeat("job", slot, f"u{number}", 30)
    assert len({store.ping().epoch for store in stores}) == len(stores)


def test_slots_far_from_the_present(store):
    slot = datetime(1950, 2, 3, tzinfo=UTC) + 7 * MILLISECOND
    for year in (5500, 9999):
        assert claim(store, slot.replace(year=year)).outcome == "early"
    win(store, slot, max_late=3e9)
    assert store.get("job", slot).slot == slot


@pytest.mark.parametrize("removal", ["trim", "purge"])
def test_removing_a_run_deletes_its_result_and_attempts(server, store, removal):
    slot = due(store, -3600)
    field = str(to_ms(slot))

    def stored_fields():
        return {name for name in server.client().hkeys(runs_key("job")) if name.startswith(field)}

    assert store.release("job", slot, win(store, slot, max_late=7200).token)
    run = win(store, slot, takeover_of=1)
    assert store.send_request(requests.Finish("job", to_ms(slot), run.token, "success", payload='{"result":1}'), 10)
    assert stored_fields() == {field, f"{field}:checkpoint", f"{field}:past"}
    if removal == "trim":
        win(store, due(store), history_size=0)
    else:
        store.purge("job")
    assert stored_fields() == set()
    assert server.client().zscore(slots_key("job"), field) is None


@pytest.mark.parametrize("record", ["x", "5", '{"slot": 1}'])
def test_malformed_record_affects_only_its_job_within_a_batch(server, store, record):
    slot = due(store)
    slot_ms = to_ms(slot)
    for job in ("good", "bad"):
        win(store, slot, job, token="token")
    admin = server.client()
    admin.hset(runs_key("bad"), slot_ms, record)
    before = admin.hgetall(runs_key("bad"))
    request = ClaimRequest("bad", slot_ms, "t2", "r", 30_000, 3, "skip", 60_000, 60_000, 100, "scheduled", None)
    batch = [
        request,
        request._replace(slot_ms=slot_ms + 1),
        requests.Heartbeat("bad", slot_ms, "token", 30_000),
        requests.Finish("bad", slot_ms, "token", "success"),
        requests.GetRun("bad", slot_ms),
        requests.GetJobStates(("good", "bad")),
        requests.GetJobStates(("good",)),
        requests.Heartbeat("good", slot_ms, "token", 30_000),
        requests.Finish("good", slot_ms, "token", "success"),
    ]
    *errors, (good_state, bad_state), good_states, heartbeat, finished = store.send_batch(batch, 5)
    assert heartbeat.renewed
    assert finished is True
    assert good_states == [good_state]
    assert [run.job for run in good_state.unfinished] == ["good"]
    for error in [*errors, bad_state]:
        assert (error.job, error.transient) == ("bad", False)
        assert "purge URL bad --force" in str(error)
    assert admin.hgetall(runs_key("bad")) == before
    assert store.purge("bad", force=True) == 1
    assert claim(store, slot, "bad").outcome == "superseded"


def test_takeover_does_not_overwrite_invalid_numbers(server, store):
    slot = due(store)
    store.release("job", slot, win(store, slot).token)
    record = json.loads(server.client().hget(runs_key("job"), to_ms(slot)))
    for change in ({"fence": -5}, {"fence": 1e17}, {"fence": None}, {"lease": -5}):
        server.client().hset(runs_key("job"), to_ms(slot), json.dumps(record | change))
        before = server.contents()
        assert_permanent(lambda: claim(store, slot, takeover_of=1), "malformed", job="job")
        assert server.contents() == before


@pytest.mark.slow
def test_claim_handles_more_dead_runs_than_lua_can_unpack(primary, connect):
    store = connect(primary.url())
    run = win(store, due(store))
    record = json.loads(primary.client().hget(runs_key("job"), to_ms(run.slot)))
    slots = [to_ms(run.slot) - offset for offset in range(10_000)]
    dead = {str(slot): json.dumps({**record, "slot": slot, "lease_end": 0}) for slot in slots}
    primary.client().hset(runs_key("job"), mapping={**dead, "running": " ".join(dead), "count": len(dead)})
    response = claim(store, run.slot + MILLISECOND, overlap="allow")
    assert (response.outcome, len(response.interrupted)) == ("won", 1_000)
    assert len(store.unfinished(["job"])) == 9_001


def test_newer_layout_is_never_modified(server, store):
    server.client().hset(runs_key("job"), "version", "2")
    for call in (lambda: claim(store, due(store)), lambda: store.purge("job", force=True)):
        error = assert_permanent(call, "layout version 2. Upgrade", job="job")
        assert "purge" not in str(error)


def test_forced_purge_removes_bad_metadata_and_wrong_key_types(server, store):
    admin = server.client()
    admin.set(runs_key("string"), "x")
    admin.hset(runs_key("metadata"), mapping={"version": "1", "count": "0", "notes": "x"})
    admin.sadd(JOB_SET_KEY, "metadata", "string", "purged by a user without SREM")
    assert_permanent(lambda: claim(store, due(store), "string"), "WRONGTYPE", job="string")
    assert [(status.job, bool(status.error)) for status in store.status()] == [("metadata", True), ("string", True)]
    for job in ("metadata", "string"):
        assert store.purge(job, force=True) == 0
        win(store, due(store), job)


@pytest.mark.parametrize("key", [JOB_SET_KEY, LEASE_INDEX_KEY])
def test_wrong_type_of_a_namespace_key_is_not_blamed_on_the_job(server, store, key):
    server.client().set(key, "x")
    assert_permanent(lambda: claim(store, due(store)), f"{key}' has the wrong type")
    assert store.runs("job") == []
