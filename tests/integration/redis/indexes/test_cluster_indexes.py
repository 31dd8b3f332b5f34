"""A sharded store's indexes lose no job when clients die, writes are reordered or nodes fail."""

import itertools
import re
from contextlib import contextmanager

import pytest

from leaselib import At, StoreError
from leaselib._leases import requests
from leaselib.stores.redis._executor import ScriptExecutor
from leaselib.stores.redis._indexes import checker, suspects, upkeep
from leaselib.stores.redis._indexes import reader as reader_module
from tests.support.servers.redis_servers import RedisCluster
from tests.support.servers.redis_stand_ins import REQUIRE_DECLARED_KEYS, command_filter, prepend_lua, refuse_command
from tests.support.stores.claims import due, win
from tests.support.stores.redis_data import JOB_SET_KEY, count, find, job_on, put_due_job, update
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


class ClientDied(BaseException):
    pass


def die():
    raise ClientDied


@pytest.fixture
def store(cluster, connect):
    return connect(cluster.url())


@pytest.fixture
def other(cluster, connect):
    """The store of another process."""
    return connect(cluster.url())


@contextmanager
def before(operation_name, action):
    """Call the action once, just before the script operation is sent."""
    run = ScriptExecutor.run
    pending = [action]

    def intercept(self, operations, *arguments):
        if pending and any(operation.arguments[0] == operation_name for operation in operations):
            pending.pop()()
        return run(self, operations, *arguments)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ScriptExecutor, "run", intercept)
        yield
    assert not pending, f"{operation_name} was never sent"


@contextmanager
def refusing_scripts(node):
    node.client().execute_command("ACL", "SETUSER", "default", "-evalsha", "-eval")
    try:
        yield
    finally:
        node.client().execute_command("ACL", "SETUSER", "default", "+@all")


@pytest.mark.parametrize(
    ("step", "jobs"), [("update_metadata", []), ("inspect_job", ["job"]), ("store_entries", ["job"])]
)
def test_client_can_die_at_any_step_of_a_put(store, other, step, jobs):
    with before(step, die), pytest.raises(ClientDied):
        put_due_job(store, "job")
    assert find(other.read_only(), "due") == find(other, "due") == find(other, "all") == jobs


def test_reader_does_not_remove_the_announcement_of_a_pending_write(store, other):
    with before("update_metadata", lambda: find(other, "due")), pytest.MonkeyPatch.context() as patch:
        patch.setattr(upkeep.IndexUpkeep, "_store_entries", lambda *_: None)
        put_due_job(store, "job")
    assert find(other, "due") == ["job"]


def test_delayed_index_write_does_not_undo_a_later_put(store, other):
    put_due_job(store, "job")
    with before("store_entries", lambda: put_due_job(other, "job")):
        update(store, "job", due=None)
    assert find(other, "due") == ["job"]


def test_delayed_reindex_does_not_undo_a_later_put(store, other):
    store.send_request(put_due_job(store, "job"))
    with before("store_entries", lambda: put_due_job(store, "job")):
        find(other, "due")
    assert find(other, "due") == ["job"]


@pytest.mark.parametrize("first_read", ["due", "abandoned"])
def test_dead_run_is_found_although_its_claim_was_never_reported(store, other, first_read):
    record = store.send_request(put_due_job(store, "job")._replace(lease_ms=1)).record
    until(lambda: other.now().timestamp() * 1000 > record.lease_end_ms + 1, "the lease to expire")
    find(other, first_read)
    assert (find(other, "abandoned"), find(other, "running"), find(other, "due")) == (["job"], ["job"], [])


def test_failure_is_found_although_it_was_never_reported(store, other):
    request = put_due_job(store, "job")
    store.send_request(request)
    assert find(other, "running") == ["job"]
    assert store.send_request(requests.Finish("job", request.slot_ms, request.token, "failed"))
    assert (count(other, "failed"), find(other, "running")) == (1, [])


def test_successive_reads_cover_every_watched_job(store, other, monkeypatch):
    monkeypatch.setitem(suspects.WINDOW_SIZES, "watched", 2)
    *_, last = [put_due_job(store, f"job-{number}") for number in range(5)]
    store.send_request(last)
    assert [find(other, "running") for _ in range(3)] == [[], [], ["job-4"]]


def test_corrected_page_keeps_to_the_requested_handler_and_times(store, other):
    with before("store_entries", die), pytest.raises(ClientDied):
        put_due_job(store, "job")
    reader = other.read_only()
    ((due_ms, _),) = reader.send_request(requests.FindJobs("due", "send")).jobs
    assert reader.send_request(requests.FindJobs("due", "another handler")).jobs == ()
    assert find(reader, "due", min_ms=due_ms, max_ms=due_ms) == ["job"]
    assert find(reader, "due", min_ms=due_ms + 1) == find(reader, "due", max_ms=due_ms - 1) == []


def test_later_page_of_a_batch_lacks_the_entry_that_an_earlier_one_found_wrong(store, other, monkeypatch):
    monkeypatch.setattr(upkeep, "MARK_DELAY_NS", 10**12)
    first, _ = [put_due_job(store, job) for job in "ab"]
    store.send_request(first)
    pages = other.send_batch([requests.FindJobs("due", "send")] * 2, 8)
    assert [[member.job for member in page.jobs] for page in pages] == [["b"], ["b"]]


def test_page_that_stays_outdated_is_returned_and_the_next_search_continues(store, other, monkeypatch):
    monkeypatch.setattr(upkeep, "MARK_DELAY_NS", 10**12)
    monkeypatch.setattr(reader_module, "MAX_PAGE_READS", 1)
    *claims, _ = [put_due_job(store, job) for job in "abc"]
    for request in claims:
        store.send_request(request)
    assert [find(other, "due", limit=1) for _ in range(2)] == [["b"], ["c"]]


def test_malformed_job_keeps_its_page_entries(cluster, store):
    put_due_job(store, "broken")
    for node in cluster.nodes:
        for key in node.client().keys("*broken*"):
            node.client().set(key, "not a hash")
    with pytest.raises(StoreError):
        store.runs("broken")
    assert find(store, "all") == find(store, "due") == ["broken"]


def test_marks_are_removed_once_they_are_checked(cluster, store, monkeypatch):
    monkeypatch.setattr(upkeep, "ANNOUNCEMENT_MARGIN_MS", -60_000)
    store.send_request(put_due_job(store, "claimed"))
    with before("update_metadata", die), pytest.raises(ClientDied):
        put_due_job(store, "never written")
    assert find(store, "all") == ["claimed"]
    assert cluster.owner(JOB_SET_KEY).client().keys("*:marks:*") == []


def test_claims_share_one_index_write(store, monkeypatch):
    monkeypatch.setattr(upkeep, "MARK_DELAY_NS", 10**12)
    claims = [put_due_job(store, f"job-{number}") for number in range(5)]
    sent = []
    run = ScriptExecutor.run

    def record(self, operations, *arguments):
        sent.append([operation.arguments[0] for operation in operations])
        return run(self, operations, *arguments)

    monkeypatch.setattr(ScriptExecutor, "run", record)
    assert {store.send_request(request).outcome for request in claims} == {"won"}
    assert sent == [["claim"]] * 5
    assert len(find(store, "running")) == 5
    assert ["mark_changed"] * 5 in sent


def test_failed_index_node_stops_updates_but_not_claims(cluster, store, other):
    index_node = cluster.owner(JOB_SET_KEY)
    job = job_on(cluster, cluster.other_node(index_node))
    request = put_due_job(store, job)
    batch = [requests.UpdateJobMetadata.of(job, {"version": "v2"}), request, requests.FindJobs("all")]
    index_node.freeze()
    try:
        refused, response, found = store.send_batch(batch, 8)
    finally:
        index_node.thaw()
    assert (refused.job, refused.transient) == (job, True)
    assert response.outcome == "won"
    assert isinstance(found, StoreError)
    assert find(other, "running") == [job]


def test_jobs_of_a_failed_node_do_not_hide_other_due_jobs(cluster, store):
    healthy = cluster.owner(JOB_SET_KEY)
    failed = cluster.other_node(healthy)
    blocked = [job_on(cluster, failed, prefix=f"a{number}") for number in range(4)]
    available = job_on(cluster, healthy, prefix="b")
    for job in (*blocked, available):
        put_due_job(store, job)
    with refusing_scripts(failed):
        assert find(store, "due", limit=2) == [blocked[0], available], "loading one of them reveals the failure"
        assert find(store, "all") == [*blocked, available]
    assert find(store, "due") == [*blocked, available]


def test_search_waits_for_a_frozen_node_only_once(cluster, store, monkeypatch):
    monkeypatch.setattr(checker, "JOBS_PER_CHECK", 2)
    healthy = cluster.owner(JOB_SET_KEY)
    frozen = cluster.other_node(healthy)
    blocked = sorted(job_on(cluster, frozen, prefix=f"a{number}") for number in range(20))
    available = job_on(cluster, healthy, prefix="b")
    for job in (*blocked, available):
        put_due_job(store, job)
    inspected = []
    inspect = checker.inspect_jobs
    monkeypatch.setattr(checker, "inspect_jobs", lambda *args: inspected.extend(args[1]) or inspect(*args))
    frozen.freeze()
    try:
        assert find(store, "due", limit=2) == [blocked[0], available]
    finally:
        frozen.thaw()
    assert inspected == [*blocked[:2], available]


def test_each_error_names_the_refusing_node_and_its_cause(cluster, store):
    index_node = cluster.owner(JOB_SET_KEY)
    request = put_due_job(store, job_on(cluster, cluster.other_node(index_node)))
    local_job = job_on(cluster, index_node)
    batch = [request, requests.UpdateJobMetadata.of(request.job, {}), requests.GetRun(local_job, 1)]
    with refusing_scripts(index_node):
        for _ in range(2):  # The second batch avoids the index node.
            response, *errors = store.send_batch([*batch, requests.FindJobs("due", "send")])
            assert response.outcome == "won"
            assert [error.job for error in errors] == [request.job, local_job, None]
            for error in errors:
                assert re.search(rf"Node 127.0.0.1:{index_node.port} of .* denied permission", str(error))


def test_late_claim_of_a_deleted_job_leaves_no_key(cluster, store):
    request = put_due_job(store, "job")
    update(store, "job", expires=0)
    assert store.send_request(requests.DeleteExpiredJob("job"))
    assert store.send_request(request).outcome == "rescheduled"
    assert find(store, "all") == []
    assert list(itertools.chain.from_iterable(node.client().keys("*job*") for node in cluster.nodes)) == []


def test_late_report_of_a_start_does_not_list_a_removed_job(store):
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


def test_identical_put_restores_a_job_after_the_loss_of_the_indexes(cluster, store, other):
    index_node = cluster.owner(JOB_SET_KEY)
    job = job_on(cluster, next(node for node in cluster.nodes if node is not index_node))
    schedule = At(store.now())
    store.put_job(job, "send", schedule)
    index_node.client().flushall()
    assert not store.put_job(job, "send", schedule)
    assert [found.job for found in other.send_request(requests.FindJobs("due", "send")).jobs] == [job]
