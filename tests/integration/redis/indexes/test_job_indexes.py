"""The permissions and commands that the job indexes need."""

import json

import pytest

from leaselib._leases import requests
from leaselib._leases.records import ClaimRequest
from leaselib._util.clock import to_ms
from tests.support.servers.redis_stand_ins import REQUIRE_DECLARED_KEYS, command_filter, prepend_lua
from tests.support.stores.claims import due
from tests.support.stores.redis_data import assert_permanent, create_user, find, put_due_job, runs_key, update
from tests.support.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.slow]

JOB = "nightly: 100% {a}"
REGISTERED = {"since": 1, "due": 1, "overdue_after": 5}


def commands_of(server, action):
    """Return how often the server executed each command during the action."""
    admin = server.client()
    admin.config_resetstat()
    action()
    return {name.removeprefix("cmdstat_"): stats["calls"] for name, stats in admin.info("commandstats").items()}


def scheduled_claim(slot_ms):
    request = ClaimRequest(JOB, slot_ms, "token", "runner", 30_000, 3, "allow", 60_000, 60_000, 100, "scheduled", None)
    return request._replace(sets_due=True, next_slot_ms=slot_ms + 1)


def finish(request, status="success"):
    return requests.Finish(request.job, request.slot_ms, request.token, status)


def indexes_of(server):
    indexes = {key: value for key, value in server.contents().items() if ":index:" in key}
    entries = indexes.pop("leaselib:default:index:entries")
    return indexes, {name: json.loads(text) for name, text in entries.items()}


def assert_idle_poll_is_one_script_call(server, store):
    poll = [requests.Ping(), requests.FindJobs("requested"), requests.ListEntries("acts")]
    poll += [requests.FindJobs("due", "send"), requests.FindJobs("abandoned"), requests.ScanExpired(0, (JOB,))]
    store.send_requests(poll)
    assert commands_of(server, lambda: store.send_requests(poll))["evalsha"] == 1


def test_idle_poll_is_one_script_call(server, store):
    assert_idle_poll_is_one_script_call(server, store)


def test_idle_poll_of_a_cluster_is_one_script_call(cluster, connect):
    assert_idle_poll_is_one_script_call(cluster.node_of(), connect(cluster.url()))


@pytest.mark.parametrize("rule", ["+zrangebylex", "+zlexcount"])
def test_search_names_a_missing_permission(server, connect, rule):
    put_due_job(connect(server.url()), "stored")
    store = connect(create_user(server, without=[rule]))
    assert_permanent(lambda: store.send_request(requests.FindJobs("due", "send", count_limit=1)), rule[1:])


def test_index_operations_declare_every_key(primary, connect):
    with command_filter(primary, prepend_lua(REQUIRE_DECLARED_KEYS)) as address:
        store = connect(f"redis://{address}")
        request = put_due_job(store, "job")
        update(store, "job", paused=[5, 1, "operator", ""])
        assert find(store, "due") == find(store, "paused") == ["job"]
        assert store.send_request(request).outcome == "won"
        assert find(store, "running") == ["job"]
    assert primary.client().smembers("undeclared") == set()


def test_claims_write_only_what_changes(deployment, node, connect):
    store = connect(deployment.url())
    request = put_due_job(store, "job")._replace(run_input=None)
    request = request._replace(next_slot_ms=request.slot_ms + 1)
    winning = commands_of(node, lambda: store.send_request(request))
    assert (winning["zadd"], winning["zrem"]) == (4, 1), "the slot, the lease, `running` and the move in `due`"
    losing = commands_of(node, lambda: store.send_request(request._replace(token="other")))
    assert losing.keys().isdisjoint({"hset", "hdel", "zadd", "zrem", "sadd", "srem"})


def test_ordinary_run_does_not_read_its_entries(deployment, node, connect):
    store = connect(deployment.url())
    update(store, JOB, **REGISTERED)
    request = scheduled_claim(to_ms(due(store)))
    commands = commands_of(node, lambda: store.send_requests([request, finish(request)]))
    assert commands["hmget"] == 2, "the job, once for the claim and once for the completion"
    assert "hget" not in commands


@pytest.mark.parametrize(
    "metadata",
    [
        {},
        REGISTERED,
        REGISTERED | {"failed": True},
        REGISTERED | {"paused": [2, 2, "operator", ""]},
        REGISTERED | {"removed": 1, "expires": 2},
        REGISTERED | {"request:id": [1, None, None]},
        REGISTERED | {"version": "v1", "handler": "send", "retention": 1000},
    ],
    ids=["unregistered", "registered", "failed", "resumed", "removed", "requested", "stored"],
)
def test_claims_and_completions_leave_the_indexes_that_a_rebuild_produces(server, store, metadata):
    if metadata:
        update(store, JOB, **metadata)
    slot_ms = to_ms(due(store))
    runs = [scheduled_claim(slot_ms + offset)._replace(version=metadata.get("version")) for offset in range(9)]
    last = runs[5]._replace(next_slot_ms=None)
    with_input = [run._replace(run_input="{}") for run in runs[6:]]
    steps = [
        *(runs[0], runs[1], finish(runs[1]), finish(runs[0])),
        *(runs[2], requests.Release(JOB, runs[2].slot_ms, "token"), runs[3], finish(runs[3])),  # One is superseded.
        *(runs[4], finish(runs[4], "failed")),
        *(last, finish(last)),
        *(with_input[0], finish(with_input[0])),
        *(with_input[1], with_input[2], finish(with_input[1]), finish(with_input[2])),
    ]
    for step in steps:
        response = store.send_request(step)
        assert response is True or response.outcome == "won"
        maintained = indexes_of(server)
        server.client().delete("leaselib:default:index:entries", *maintained[0])
        update(store, JOB)
        assert indexes_of(server) == maintained, step


def test_commands_of_a_query_do_not_grow_with_the_number_of_jobs(primary, connect):
    def measure(job_count):
        store = connect(primary.url(), namespace=str(job_count))
        store.send_batch([requests.UpdateJobMetadata.of(f"job-{n}", {"since": 1}) for n in range(job_count)], 30)
        find(store, "all")  # The first query of a process looks for jobs to migrate.
        queries = [requests.FindJobs(name, count_limit=1000) for name in ("all", "paused", "running", "failed")]
        return commands_of(primary, lambda: store.send_batch(queries, 30))

    few = measure(100)
    assert measure(500) == few
    assert "smembers" not in few


@pytest.mark.parametrize("index_name", ["all", "overdue"])
def test_page_can_start_at_any_name(primary, connect, index_name):
    store = connect(primary.url())
    names = sorted(["B", "a", "a b", "ab", "z", "é", "漢", "😀", *map(str, range(9))])
    for name in names:
        update(store, name, since=1, due=0, overdue_after=0)
    for start in ("", "aa", "😁", *names):
        expected = [name for name in names if name >= start]
        found = store.send_request(requests.FindJobs(index_name, min_ms=0, min_name=start, offset=1, count_limit=99))
        assert ([job for _, job in found.jobs], found.total) == (expected[1:], len(expected))


def test_cost_of_an_audit_entry_does_not_grow_with_the_recent_ones(primary, connect):
    store = connect(primary.url())

    def cost_after(entry_count):
        entries = [requests.PutEntry("acts", f"{entry_count}-{n}", "text", keep=100) for n in range(entry_count)]
        store.send_requests(entries[1:])
        since_ms = until(
            lambda: (now_ms := to_ms(store.now())) > store.list_entries("acts")[-1].at_ms and now_ms, "time"
        )
        return commands_of(primary, lambda: store.send_requests([entries[0], requests.ListEntries("acts", since_ms)]))

    assert cost_after(150) == cost_after(1000)


def test_malformed_job_stays_listed(primary, connect):
    store = connect(primary.url())
    update(store, "job", since=1)
    primary.client().hset(runs_key("job"), "notes", "x")
    assert (find(store, "paused"), find(store, "all")) == ([], ["job"])
