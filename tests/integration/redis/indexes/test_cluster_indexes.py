"""A cluster updates its indexes together with a job, as a single server does."""

import re

import pytest

from leaselib import StoreError
from leaselib._leases import requests
from tests.support.servers.redis_servers import RedisCluster
from tests.support.servers.redis_stand_ins import REQUIRE_DECLARED_KEYS, command_filter, prepend_lua, refuse_command
from tests.support.stores.claims import due, win
from tests.support.stores.redis_data import cluster_key, count, find, put_due_job, update
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


@pytest.fixture
def store(cluster, connect):
    return connect(cluster.url())


@pytest.fixture
def other(cluster, connect):
    """The store of another process, which only reads."""
    store = connect(cluster.url()).read_only()
    yield store
    store.close()


@pytest.mark.parametrize("first_read", ["due", "abandoned"])
def test_dead_run_is_found_by_another_process(store, other, first_read):
    record = store.send_request(put_due_job(store, "job")._replace(lease_ms=1)).record
    until(lambda: other.now().timestamp() * 1000 > record.lease_end_ms + 1, "the lease to expire")
    find(other, first_read)
    assert (find(other, "abandoned"), find(other, "running"), find(other, "due")) == (["job"], ["job"], [])


def test_each_change_is_in_the_indexes_at_once(store, other):
    request = put_due_job(store, "job")
    assert find(other, "due") == find(other, "all") == ["job"]
    store.send_request(request)
    assert (find(other, "due"), find(other, "running")) == ([], ["job"])
    assert store.send_request(requests.Finish("job", request.slot_ms, request.token, "failed"))
    assert (count(other, "failed"), find(other, "running")) == (1, [])


def test_page_keeps_to_the_requested_handler_and_times(store, other):
    put_due_job(store, "job")
    ((due_ms, _),) = other.send_request(requests.FindJobs("due", "send")).jobs
    assert other.send_request(requests.FindJobs("due", "another handler")).jobs == ()
    assert find(other, "due", min_ms=due_ms, max_ms=due_ms) == ["job"]
    assert find(other, "due", min_ms=due_ms + 1) == find(other, "due", max_ms=due_ms - 1) == []


def test_malformed_job_keeps_its_page_entries(cluster, store):
    put_due_job(store, "broken")
    cluster.node_of().client().set(cluster_key("broken:runs"), "not a hash")
    with pytest.raises(StoreError):
        store.runs("broken")
    assert find(store, "all") == find(store, "due") == ["broken"]


def test_each_error_names_the_refusing_node_and_its_cause(cluster, store):
    node = cluster.node_of()
    request = put_due_job(store, "job")
    batch = [request, requests.UpdateJobMetadata.of("job", {}), requests.GetRun("other", 1), requests.FindJobs("all")]
    node.client().execute_command("ACL", "SETUSER", "default", "-evalsha", "-eval")
    try:
        errors = store.send_batch(batch)
    finally:
        node.client().execute_command("ACL", "SETUSER", "default", "+@all")
    assert [(error.job, error.transient) for error in errors] == [(None, False)] * len(batch)
    for error in errors:
        assert re.search(rf"Node 127.0.0.1:{node.port} of .* denied permission", str(error))


def test_late_claim_of_a_deleted_job_leaves_no_key(cluster, store):
    request = put_due_job(store, "invoice")
    update(store, "invoice", expires=0)
    assert store.send_request(requests.DeleteExpiredJob("invoice"))
    assert store.send_request(request).outcome == "rescheduled"
    assert find(store, "all") == []
    assert [key for node in cluster.nodes for key in node.client().keys("*invoice*")] == []


def test_removed_job_is_not_listed_although_it_has_runs(store):
    for offset in (-1, 0):
        win(store, due(store, offset), overlap="allow")
    update(store, "job", removed=1)
    assert store.jobs() == []


def test_indexes_work_behind_one_endpoint(connect):
    refuse = refuse_command("CLUSTER", "ERR command is not allowed")
    require_keys = prepend_lua(REQUIRE_DECLARED_KEYS)
    with RedisCluster.node() as node:
        node.client().execute_command("CLUSTER", "ADDSLOTS", *range(16384))
        until(lambda: "cluster_state:ok" in node.client().execute_command("CLUSTER", "INFO"), "the node to be ready")
        with command_filter(node, lambda command: refuse(require_keys(command))) as address:
            store = connect(f"redis+cluster://{address}")
            request = put_due_job(store, "job")
            assert find(store, "due") == store.jobs() == ["job"]
            assert store.send_request(request).outcome == "won"
            assert (find(store, "due"), find(store, "running")) == ([], ["job"])
