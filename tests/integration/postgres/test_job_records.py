"""Races, locks and costs of the requests that write a job's metadata and read its indexes."""

import json
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest

from leaselib._leases.requests import (
    Cancel,
    DeleteExpiredJob,
    FindJobs,
    Finish,
    Heartbeat,
    PreviewClaims,
    Release,
    UpdateJobMetadata,
)
from leaselib._util.clock import to_ms
from leaselib.stores.postgres import VERSION
from leaselib.stores.postgres._codec import encode_batch
from tests.support.stores.sql_stores import (
    MS,
    claim_request,
    current_slot,
    find_jobs,
    in_threads,
    metadata_of,
    raises_permanent,
    start_run,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

WAITING_FOR_LOCK = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
STORED = {"version": "v1", "handler": "send", "since": 0, "overdue_after": 1000}


@pytest.fixture
def slot_ms(store):
    return to_ms(current_slot(store))


def update(store, job="job", /, **changes):
    assert store.send_request(UpdateJobMetadata.of(job, changes))


def execute(connection, request):
    """Execute a request in the connection's transaction, with no lock timeout, and return the encoded response."""
    (encoded,) = json.loads(encode_batch([request]))
    statement = "SELECT leaselib.execute_request_9('default', %s, leaselib.now_ms_8(), true, false)::json"
    return connection.execute(statement, (json.dumps(encoded),)).fetchone()[0]


@pytest.fixture
def race(server, admin, app_connection):
    """A function that lets a second request wait for an uncommitted first one, and returns the second's response."""

    def race(first, second):
        with ThreadPoolExecutor() as pool, app_connection.transaction():
            assert execute(app_connection, first)
            pending = pool.submit(execute, admin, second)
            until(lambda: server.sql(WAITING_FOR_LOCK))
        return pending.result()

    return race


def is_job_locked(server):
    return server.sql("SELECT 1 FROM leaselib.jobs FOR NO KEY UPDATE SKIP LOCKED") == []


@pytest.mark.parametrize(
    ("changes", "outcome"),
    [
        ({"version": "v2"}, "rescheduled"),
        ({"version": None}, "rescheduled"),
        ({"paused": [None, 0, "", ""]}, "paused"),
        ({"request:a": None}, "gone"),
        ({"unrelated": 1}, "won"),
    ],
)
def test_claim_respects_an_update_that_commits_after_its_snapshot(store, race, slot_ms, changes, outcome):
    update(store, **STORED, **{"request:a": [slot_ms + 60_000, None, None]})
    claim = claim_request("job", slot_ms, "t1", version="v1", request_id="a")
    assert race(UpdateJobMetadata.of("job", changes), claim)[0] == outcome
    assert len(store.runs("job")) == (outcome == "won")
    assert {key: metadata_of(store).get(key) for key in changes} == changes


def test_run_request_is_consumed_once(store, race, slot_ms):
    update(store, **{"request:a": [slot_ms + 60_000, None, None]})
    claim = claim_request("job", slot_ms, "t1", reason="manual", overlap="allow", request_id="a")
    assert race(claim, claim._replace(slot_ms=slot_ms + 1, token="t2"))[0] == "gone"
    assert metadata_of(store)["request:a"][1] == slot_ms


def test_consumed_run_request_cannot_be_withdrawn(store, race, slot_ms):
    pending = {"request:a": [slot_ms + 60_000, None, None]}
    update(store, **pending)
    claim = claim_request("job", slot_ms, "t1", reason="manual", request_id="a")
    assert race(claim, UpdateJobMetadata.of("job", {"request:a": None}, pending)) is False


def test_job_is_created_by_only_one_conditional_update(store, race):
    first, second = (UpdateJobMetadata.of("job", {"version": version}, {"version": None}) for version in "ab")
    assert race(first, second) is False
    assert metadata_of(store) == {"version": "a"}


def test_job_is_not_deleted_after_a_concurrent_update_revives_it(store, race):
    update(store, removed=0, expires=0)
    assert race(UpdateJobMetadata.of("job", {**STORED, "expires": None}), DeleteExpiredJob("job")) is False


def test_losing_claim_neither_writes_nor_locks(store, app_connection, slot_ms):
    update(store, **STORED, due=slot_ms)
    claim = claim_request("job", slot_ms, "t1", version="v1", sets_due=True, next_slot_ms=slot_ms + 1000)
    assert store.send_request(claim).outcome == "won"
    assert execute(app_connection, claim._replace(token="t2"))[0] == "running"
    assert store.send_request(Finish("job", slot_ms, "t1", "success"))
    assert execute(app_connection, claim._replace(token="t2"))[0] == "finished"
    assert app_connection.execute("SELECT pg_current_xact_id_if_assigned()").fetchone() == (None,)


def test_winning_claim_writes_only_the_index_entries_that_move(store, app_connection, slot_ms):
    update(store, **STORED, due=slot_ms)
    claim = claim_request("job", slot_ms, "t1", version="v1", sets_due=True, next_slot_ms=slot_ms + 1000)
    assert execute(app_connection, claim)[0] == "won"
    writes = app_connection.execute("""
        SELECT relname, n_tup_ins, n_tup_upd, n_tup_hot_upd FROM pg_stat_xact_user_tables
        WHERE relname IN ('jobs', 'job_indexes') ORDER BY relname
    """)
    assert writes.fetchall() == [("job_indexes", 2, 0, 0), ("jobs", 0, 1, 1)]


def test_start_of_a_job_in_code_updates_its_overdue_entry_in_place(store, app_connection, slot_ms):
    update(store, due=slot_ms, overdue_after=75_000, keep=10**9)
    claim = claim_request("job", slot_ms, "t1", sets_due=True, next_slot_ms=slot_ms + 1000)
    assert execute(app_connection, claim)[0] == "won"
    writes = "SELECT n_tup_ins, n_tup_upd, n_tup_del FROM pg_stat_xact_user_tables WHERE relname = 'job_indexes'"
    assert app_connection.execute(writes).fetchall() == [(0, 1, 0)]


def test_malformed_due_time_is_not_indexed_and_does_not_fail_a_preview(server, store):
    slots = tuple((job, to_ms(start_run(store, job))) for job in ("bad", "good"))
    for due in ("null", '"1"', "true", "[]", "[1]", "{}", "1e30", "-1e30"):
        update(store, "bad", due=1, overdue_after=1)
        assert find_jobs(store, "overdue") == {"bad": 2}
        server.sql(f"UPDATE leaselib.jobs SET notes = jsonb_set(notes, '{{due}}', '{due}') WHERE job = 'bad'")
        assert find_jobs(store, "overdue") == {}, due
        assert store.send_request(PreviewClaims(slots))[1] == "running", due


@pytest.mark.parametrize(("previous", "token"), [("success", "t2"), ("failed", "lost"), ("failed", "t2")])
def test_handlers_finish_locks_the_job_only_to_clear_a_failure(server, store, app_connection, previous, token):
    slot = start_run(store)
    assert store.finish("job", slot, "t1", previous)
    assert store.claim("job", slot + MS, "t2", "r").outcome == "won"
    accepted = store.finish_in_transaction(app_connection, "job", slot + MS, token)
    assert is_job_locked(server) == (accepted and previous == "failed")
    assert store.claim("job", slot + 2 * MS, "t3", "r").outcome == "overlap"
    app_connection.commit()
    assert bool(find_jobs(store, "failed")) == (not accepted)


@pytest.mark.parametrize("ending", ["finish", "release", "cancel"])
def test_job_is_locked_before_the_run_that_fails(server, store, admin, app_connection, ending):
    slot_ms = to_ms(start_run(store))
    cancel = Cancel("job", slot_ms, "cancelled")
    assert store.send_request(cancel)
    server.sql("UPDATE leaselib.runs SET lease_end_ms = 0")
    finish = Finish("job", slot_ms, "t1", "failed")
    request = {"finish": finish, "release": Release("job", slot_ms, "t1", None), "cancel": cancel}[ending]
    with ThreadPoolExecutor() as pool, app_connection.transaction():
        app_connection.execute("SELECT FROM leaselib.jobs FOR NO KEY UPDATE")
        pending = pool.submit(execute, admin, request)
        until(lambda: server.sql(WAITING_FOR_LOCK))
        app_connection.execute("SELECT FROM leaselib.runs FOR UPDATE NOWAIT")
    assert pending.result() is True
    assert metadata_of(store)["failures"] == [slot_ms]


def test_concurrent_runs_do_not_deadlock_or_lose_failures(server, store, slot_ms):
    def work(worker):
        outcomes = Counter()
        with server.admin() as connection:
            for number in range(worker, 80, 4):
                attempt = ("job", slot_ms + number, f"t{number}")
                claim = claim_request(*attempt, overlap="allow", sets_due=True, next_slot_ms=slot_ms + number + 1)
                outcomes.update(execute(connection, claim)[0] for _ in range(2))
                assert execute(connection, Heartbeat(*attempt, 30_000, None))
                assert execute(connection, Finish(*attempt, "success" if number % 5 else "failed"))
        return outcomes

    update(store, overdue_after=0)
    assert in_threads(4, work) == [{"won": 40}] * 4
    metadata = metadata_of(store)
    assert metadata["failures"] == [slot_ms + number for number in range(0, 80, 5)]
    assert find_jobs(store, "overdue") == {"job": metadata["due"]}


@pytest.mark.parametrize("deletion", ["trim", "purge", "expiry"])
def test_run_input_is_deleted_with_its_run(server, store, slot_ms, deletion):
    old_ms = slot_ms - 600_000
    update(store, **STORED)
    store.send_request(claim_request("job", old_ms, "t1", version="v1", max_late_ms=10**6, run_input="{}"))
    assert store.send_request(Finish("job", old_ms, "t1", "success"))
    assert server.sql("SELECT slot_ms FROM leaselib.run_inputs") == [(old_ms,)]
    if deletion == "trim":
        store.send_request(claim_request("job", slot_ms, "t2", version="v1", history_size=0))
    elif deletion == "purge":
        store.purge("job")
    else:
        update(store, expires=0)
        store.send_request(DeleteExpiredJob("job"))
    assert server.sql("SELECT slot_ms FROM leaselib.run_inputs") == []


@pytest.mark.parametrize(
    "statement", ["DELETE FROM leaselib.jobs", "TRUNCATE leaselib.jobs", "UPDATE leaselib.jobs SET namespace = 'other'"]
)
def test_indexes_follow_an_operators_statements(server, store, statement):
    update(store, **STORED, due=1, failed=True)
    server.sql(statement)
    assert server.sql("SELECT index_key FROM leaselib.job_indexes WHERE namespace = 'default'") == []


@pytest.mark.parametrize("statistics", ["none", "stale", "current"])
def test_rows_read_do_not_depend_on_the_number_of_jobs(server, store, app_connection, statistics):
    server.sql(*(f"ALTER TABLE leaselib.{table} SET (autovacuum_enabled = off)" for table in ("jobs", "job_indexes")))
    update(store, **STORED, due=0)
    if statistics == "stale":
        server.sql("VACUUM ANALYZE")
    server.sql(f"""
        INSERT INTO leaselib.jobs (namespace, job, fence, kept, notes)
        SELECT 'default', 'job' || n, 0, 0, '{json.dumps(STORED)}' || jsonb_build_object('due', n)
        FROM generate_series(1, 2000) AS n
    """)
    if statistics == "current":
        server.sql("ANALYZE")
    batch = [
        FindJobs("all", limit=5, count_limit=5),
        FindJobs("due", handler="send", limit=5, count_limit=5),
        FindJobs("failed", count_limit=1000),
        UpdateJobMetadata.of("job", {"due": 7}, {"version": "v1"}),
    ]
    statement = f"SELECT leaselib.execute_batch_{VERSION}('default', %s, false, 0)::json"
    _, everything, due, failed, updated = app_connection.execute(statement, (encode_batch(batch),)).fetchone()[0]
    assert (len(everything[0]), due[1], failed, updated) == (5, 5, [[], 0], True)
    (rows_read,) = app_connection.execute("""
        SELECT sum(pg_stat_get_xact_tuples_returned(oid)) FROM pg_class WHERE relnamespace = 'leaselib'::regnamespace
    """).fetchone()
    assert 20 <= rows_read < 50


def test_reindex_rebuilds_damaged_indexes_in_batches_and_reports_malformed_jobs(store, admin, monkeypatch):
    def indexes():
        return [find_jobs(store, name, handler="send") for name in ("all", "due", "overdue", "lost", "failed")]

    monkeypatch.setattr("leaselib.stores.postgres._reindex.REINDEX_BATCH", 2)
    for due_ms, job in enumerate("abcde"):
        store.send_request(
            UpdateJobMetadata.of(job, {"handler": "send", "due": due_ms, "overdue_after": 9, "lost_at": 1})
        )
    expected = indexes()
    admin.execute("DELETE FROM leaselib.job_indexes WHERE index_key IN ('all', 'lost')")
    admin.execute("UPDATE leaselib.job_indexes SET time_ms = 77 WHERE index_key = 'due:send'")
    admin.execute("INSERT INTO leaselib.job_indexes VALUES ('default', 'failed', 0, 'a'), ('default', 'all', 0, 'x')")
    assert indexes() != expected
    reported = []
    assert store.reindex(progress=reported.append) == 5
    assert (indexes(), reported[-3:]) == (expected, [2, 4, 5])

    admin.execute("""UPDATE leaselib.jobs SET notes = '{"lost": 1}' WHERE job IN ('b', 'c')""")
    with raises_permanent("2 of 5 jobs is malformed.*'b'"):
        store.reindex()
