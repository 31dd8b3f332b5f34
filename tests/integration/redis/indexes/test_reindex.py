"""`leaselib reindex` rebuilds the indexes of a server or a cluster."""

import itertools
import json

import pytest

from leaselib import StoreError
from leaselib._leases import requests
from leaselib.cli import _interaction, main
from leaselib.stores.redis import _reindex
from leaselib.stores.redis._errors import ACL_RULES, REINDEX_ACL_RULES
from tests.support.stores.claims import due, win
from tests.support.stores.redis_data import (
    assert_permanent,
    count,
    create_user,
    find,
    put_due_job,
    scan,
    update,
)

pytestmark = [pytest.mark.slow, pytest.mark.system]

ODD_NAME = 'a*[b] {c}: 100% "é"'
INDEXES = ("all", "code", "failed", "lost", "paused", "overdue", "due", "requested", "expires", "running", "abandoned")


@pytest.fixture
def store(deployment, connect):
    return connect(deployment.url())


@pytest.fixture
def client(node):
    return node.client()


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


def index_keys(store, client):
    keyspace = store._shared.keyspace
    patterns = (f"{keyspace.prefix}{name}" for name in ("index:*", "jobs", "leases"))
    return [key for pattern in patterns for key in client.keys(pattern)]


def keys_of(store, job):
    return store._shared.keyspace.for_job(job)[:2]


def test_lost_indexes_are_rebuilt(deployment, client, store, connect):
    jobs = fill(store)
    put_due_job(connect(deployment.url(), namespace="default2"), "foreign")
    before = indexed(store)
    assert all(before.values())
    client.delete(*index_keys(store, client))
    assert find(store, "all") == []
    assert store.read_only().reindex() == len(jobs)
    assert indexed(store) == before


def test_entries_of_vanished_jobs_are_removed(client, store):
    jobs = fill(store)
    indexed(store)
    for job in jobs:
        client.delete(*keys_of(store, job))
    for key in client.keys("*:index:due*") + client.keys("*:index:all*"):
        client.zadd(key, {"no entry": 0, '"send"062135596800008no entry': 0})
    assert store.reindex() == 0
    assert index_keys(store, client) == []


def test_jobs_are_read_in_pages_and_progress_is_reported(store, monkeypatch):
    monkeypatch.setattr(_reindex, "PAGE_SIZE", 10)
    store.send_requests([requests.UpdateJobMetadata.of(f"job-{number}", {"since": 1}) for number in range(200)])
    reports = [0]
    assert store.reindex(progress=reports.append) == reports[-1] == count(store, "all") == 200
    assert all(0 <= later - earlier <= 30 for earlier, later in itertools.pairwise(reports))


def test_malformed_jobs_are_reported_after_the_others_are_indexed(client, store):
    for job in ("bad record", "bad type", "good"):
        update(store, job, since=1, failed=True)
    client.hset(keys_of(store, "bad record")[0], "notes", "x")
    client.set(keys_of(store, "bad type")[0], "x")
    client.delete(*client.keys("*:index:failed*"))
    with pytest.raises(StoreError, match=r"2 of 3 jobs could not be indexed\..*'bad .*malformed"):
        store.reindex()
    assert "good" in find(store, "failed")


def test_missing_permission_is_named(deployment, store, connect):
    put_due_job(store, "job")
    error = assert_permanent(connect(create_user(deployment, acl=ACL_RULES)).reindex, "permission to list keys")
    assert REINDEX_ACL_RULES in str(error)
    assert connect(create_user(deployment, acl=f"{ACL_RULES} {REINDEX_ACL_RULES}")).reindex() == 1


def test_command_restores_the_stored_jobs_after_the_loss_of_the_indexes(deployment, client, store, capsys, monkeypatch):
    monkeypatch.setattr(_interaction, "LOG_INTERVAL_MS", 0)
    put_due_job(store, "job")
    client.delete(*index_keys(store, client))
    assert main(["reindex", deployment.url(), "--json"]) == 0
    output = capsys.readouterr()
    assert json.loads(output.out) == {"jobs": 1}
    assert "1 job done" in output.err
    assert find(store, "due") == ["job"]


def test_command_creates_nothing_in_a_mistyped_namespace(deployment, capsys):
    assert main(["reindex", deployment.url(namespace="typo")]) == 0
    assert "'typo' has no jobs" in capsys.readouterr().out
    assert not any(server.contents() for server in getattr(deployment, "nodes", [deployment]))
