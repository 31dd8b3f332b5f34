"""`leaselib reindex` rebuilds the indexes of a server or a cluster."""

import itertools
import json

import pytest

from leaselib import StoreError
from leaselib._leases import requests
from leaselib.cli import _interaction, main
from leaselib.stores.redis._errors import ACL_RULES, REINDEX_ACL_RULES
from leaselib.stores.redis._indexes import reindex
from tests.support.stores.claims import due, win
from tests.support.stores.redis_data import (
    JOB_SET_KEY,
    LEASE_INDEX_KEY,
    assert_permanent,
    count,
    create_user,
    find,
    job_on,
    put_due_job,
    runs_key,
    scan,
    slots_key,
    update,
)

pytestmark = [pytest.mark.slow, pytest.mark.system]

ODD_NAME = 'a*[b] {c}: 100% "é"'
INDEXES = ("all", "code", "failed", "lost", "paused", "overdue", "due", "requested", "expires", "running", "abandoned")


@pytest.fixture(params=["primary", "cluster"])
def deployment(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def store(deployment, connect):
    return connect(deployment.url())


def client_for(deployment, key):
    return (deployment.owner(key) if hasattr(deployment, "nodes") else deployment).client()


def fill(store):
    put_due_job(store, ODD_NAME)
    request = put_due_job(store, "abandoned")
    store.send_requests([request, requests.Release("abandoned", request.slot_ms, request.token)])
    update(store, "paused", since=1, paused=[None, 1, "operator", ""], lost_at=5, **{"request:id": [1, None, None]})
    update(store, "failed", since=1, due=1, overdue_after=1, failed=True)
    win(store, due(store), "running")
    return [ODD_NAME, "abandoned", "paused", "failed", "running"]


def indexed(store):
    expired = [record.job for record in scan(store, "abandoned").expired]
    return {name: find(store, name) for name in INDEXES} | {"listed": store.jobs(), "expired": expired}


def index_keys(deployment):
    client = client_for(deployment, JOB_SET_KEY)
    return [*client.keys("*:index:*"), *client.keys(JOB_SET_KEY), *client.keys(LEASE_INDEX_KEY)]


def test_lost_indexes_are_rebuilt(deployment, store, connect):
    jobs = fill(store)
    put_due_job(connect(deployment.url(), namespace="default2"), "foreign")
    before = indexed(store)
    assert all(before.values())
    for key in index_keys(deployment):
        client_for(deployment, JOB_SET_KEY).delete(key)
    assert find(store, "all") == []
    assert store.read_only().reindex() == len(jobs)
    assert indexed(store) == before


def test_entries_of_vanished_jobs_are_removed(deployment, store):
    jobs = fill(store)
    indexed(store)
    for job in jobs:
        client_for(deployment, runs_key(job)).delete(runs_key(job), slots_key(job))
    client = client_for(deployment, JOB_SET_KEY)
    for key in client.keys("*:index:due*") + client.keys("*:index:all*"):
        client.zadd(key, {"no entry": 0, '"send"062135596800008no entry': 0})
    assert store.reindex() == 0
    assert index_keys(deployment) == []


def test_jobs_are_read_in_pages_and_progress_is_reported(store, monkeypatch):
    monkeypatch.setattr(reindex, "PAGE_SIZE", 10)
    store.send_requests([requests.UpdateJobMetadata.of(f"job-{number}", {"since": 1}) for number in range(200)])
    reports = [0]
    assert store.reindex(progress=reports.append) == reports[-1] == count(store, "all") == 200
    assert all(0 <= later - earlier <= 30 for earlier, later in itertools.pairwise(reports))


def test_malformed_jobs_are_reported_after_the_others_are_indexed(deployment, store):
    for job in ("bad record", "bad type", "good"):
        update(store, job, since=1, failed=True)
    client_for(deployment, runs_key("bad record")).hset(runs_key("bad record"), "notes", "x")
    client_for(deployment, runs_key("bad type")).set(runs_key("bad type"), "x")
    client = client_for(deployment, JOB_SET_KEY)
    client.delete(*client.keys("*:index:failed*"))
    with pytest.raises(StoreError, match=r"2 of 3 jobs could not be indexed\..*'bad .*malformed"):
        store.reindex()
    assert "good" in find(store, "failed")


def test_missing_permission_is_named(primary, connect):
    put_due_job(connect(primary.url()), "job")
    error = assert_permanent(connect(create_user(primary, acl=ACL_RULES)).reindex, "permission to list keys")
    assert REINDEX_ACL_RULES in str(error)
    assert connect(create_user(primary, acl=f"{ACL_RULES} {REINDEX_ACL_RULES}")).reindex() == 1


def test_command_restores_the_stored_jobs_after_the_loss_of_the_index_node(cluster, connect, capsys, monkeypatch):
    monkeypatch.setattr(_interaction, "LOG_INTERVAL_MS", 0)
    store = connect(cluster.url())
    index_node = cluster.owner(JOB_SET_KEY)
    job = job_on(cluster, cluster.other_node(index_node))
    put_due_job(store, job)
    index_node.client().flushall()
    assert main(["reindex", cluster.url(), "--json"]) == 0
    output = capsys.readouterr()
    assert json.loads(output.out) == {"jobs": 1}
    assert "1 job indexed" in output.err
    assert find(store, "due") == [job]


def test_command_creates_nothing_in_a_mistyped_namespace(primary, capsys):
    assert main(["reindex", f"{primary.url()}?namespace=typo"]) == 0
    assert "'typo' has no jobs" in capsys.readouterr().out
    assert primary.contents() == {}
