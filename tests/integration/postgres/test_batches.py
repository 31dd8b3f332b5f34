"""Batches on a healthy server: round trips, row locks and malformed data."""

import re
import socket
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from functools import partial

import psycopg
import pytest

from leaselib import StoreError
from leaselib._leases.requests import (
    DeleteExpiredJob,
    Finish,
    GetJobStates,
    GetRun,
    Heartbeat,
    ListRuns,
    Ping,
    Release,
    UpdateJobMetadata,
)
from leaselib._util.clock import to_ms
from leaselib.stores._connection import Deadline, NotInitializedError
from tests.support.servers.postgres_servers import majors, postgres_server
from tests.support.stores.sql_stores import (
    MS,
    claim_request,
    current_slot,
    in_threads,
    raises_permanent,
    start_run,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


@pytest.fixture
def connection(store):
    with closing(store.open_connection()) as connection:
        yield connection


def test_mixed_batch_takes_one_round_trip_and_keeps_each_jobs_order(proxy, proxied_store):
    slot_ms = to_ms(current_slot(proxied_store))
    packets = Counter()

    def count(direction, data):
        packets[direction] += 1
        return data

    proxy.requests.rewrite = partial(count, "sent")
    proxy.answers.rewrite = partial(count, "received")
    batch = {
        "claim b": claim_request("b", slot_ms, "t1"),
        "claim a": claim_request("a", slot_ms, "t2"),
        "heartbeat": Heartbeat("b", slot_ms, "t1", 9_000, "[1]"),
        "ping": Ping(write=True),
        "release": Release("b", slot_ms, "t1"),
        "takeover": claim_request("b", slot_ms, "t3", takeover_of=1),
        "finish": Finish("b", slot_ms, "t3", "success"),
        "next slot": claim_request("b", slot_ms + 1, "t4"),
        "states": GetJobStates(("a", "b")),
        "runs": ListRuns("b", 5),
        "missing run": GetRun("c", slot_ms),
    }
    responses = dict(zip(batch, proxied_store.send_requests(list(batch.values()), 5), strict=True))

    assert (proxy.accepted, packets["sent"]) == (1, 1)
    assert packets["received"] in (1, 2)
    assert {responses[name].outcome for name in ("claim a", "claim b", "takeover", "next slot")} == {"won"}
    assert responses["heartbeat"].renewed
    assert (responses["release"], responses["finish"], responses["missing run"]) == (True, True, None)
    assert [(run.job, run.slot_ms) for run in responses["runs"]] == [("b", slot_ms + 1), ("b", slot_ms)]
    assert responses["takeover"].record.checkpoint == "[1]"


def test_waiting_for_a_job_that_is_being_created_does_not_lock_its_run_first(store, server, app_connection):
    start_run(store, "new")
    server.sql("DELETE FROM leaselib.jobs")  # The waiter sees this if the first claim commits between its statements.

    app_connection.execute("SELECT leaselib.wait_for_job_9('default', 'new', 1000)")

    assert list(server.sql("SELECT job FROM leaselib.runs FOR UPDATE SKIP LOCKED")) == [("new",)]


@pytest.mark.parametrize("holder", ["confirm", "finish", "claim"])
def test_locked_job_does_not_block_other_jobs(store, connection, app_connection, holder, monkeypatch):
    slot = start_run(store, "locked")
    slot_ms = to_ms(slot)
    if holder == "confirm":
        assert store.confirm(app_connection, "locked", slot, "t1")
        request = Release("locked", slot_ms, "t1")
    elif holder == "finish":
        assert store.finish_in_transaction(app_connection, "locked", slot, "t1")
        request = Heartbeat("locked", slot_ms, "t1", 30_000)
    else:
        app_connection.execute("UPDATE leaselib.jobs SET fence = fence + 1")
        request = claim_request("locked", slot_ms + 1, "t2", overlap="allow")

    waits_ms = []
    call_function = connection._call_function

    def record_wait(batch, wait_ms, deadline):
        waits_ms.append(wait_ms)
        return call_function(batch, wait_ms, deadline)

    monkeypatch.setattr(connection, "_call_function", record_wait)
    for number in range(5):
        claims = [claim_request(job, slot_ms + number, f"t{number}", overlap="allow") for job in ("a", "z")]
        error, _, *others = connection.execute([request, GetRun("locked", slot_ms), *claims], 5)
        assert [response.outcome for response in others] == ["won", "won"]
        assert (error.job, error.transient, error.locked) == ("locked", True, True)
        assert re.search("Job 'locked' is locked.*55P03.*is still open", str(error))
    assert sum(wait_ms > 10 for wait_ms in waits_ms) == 1, "only the first batch should wait long for the lock"

    app_connection.rollback()
    (response,) = connection.execute([request], 5)
    assert response is True or response.outcome == "won"


@pytest.mark.parametrize("kind", ["claim", "update", "delete"])
def test_batch_waits_for_only_one_of_many_locked_jobs(store, connection, app_connection, kind):
    slot_ms = to_ms(current_slot(store))
    jobs = [f"job{number}" for number in range(300)]
    store.send_requests([UpdateJobMetadata.of(job, {"expires": 1}) for job in (*jobs, "z")], 10)
    app_connection.execute("UPDATE leaselib.jobs SET kept = 0 WHERE job <> 'z'")
    make_request = {
        "claim": lambda job: claim_request(job, slot_ms, job),
        "update": lambda job: UpdateJobMetadata.of(job, {"due": 1}),
        "delete": DeleteExpiredJob,
    }[kind]
    *errors, free = connection.execute([make_request(job) for job in (*jobs, "z")], 10)
    assert [(error.job, error.locked) for error in errors] == [(job, True) for job in jobs]
    assert sum("lock timeout" in str(error) for error in errors) <= 2, "the others should fail without waiting"
    assert free is True or free.outcome == "won"


def test_batches_in_opposite_orders_do_not_deadlock(store):
    first_ms = to_ms(current_slot(store))
    jobs = [f"job{number}" for number in range(12)]
    slots = range(first_ms, first_ms + 15)
    won = []
    errors = []

    def work(worker):
        ordered_jobs = jobs if worker % 2 else jobs[::-1]
        finishes = []
        with closing(store.open_connection()) as connection:
            for slot_ms in slots:
                claims = [claim_request(job, slot_ms, f"t{worker}", overlap="allow") for job in ordered_jobs]
                responses = connection.execute(finishes + claims, 20)
                assert False not in responses
                errors.extend(response for response in responses if isinstance(response, StoreError))
                runs = [response.record for response in responses if getattr(response, "outcome", None) == "won"]
                won.extend((run.job, run.slot_ms) for run in runs)
                finishes = [Finish(run.job, run.slot_ms, run.token, "success") for run in runs]

    in_threads(8, work)
    assert all(error.job and "55P03" in str(error) for error in errors), errors
    assert len(won) == len(set(won))
    assert len(won) + len(errors) >= len(slots) * len(jobs)


def test_refused_claim_neither_waits_nor_writes(store, app_connection):
    slot = start_run(store)
    next_transaction_id = "SELECT pg_snapshot_xmax(pg_current_snapshot())"
    app_connection.execute("SELECT FROM leaselib.jobs FOR UPDATE")
    before = app_connection.execute(next_transaction_id).fetchone()
    assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "running"
    assert store.claim("job", slot + MS, "t2", "r").outcome == "overlap"
    assert store.claim("job", slot + MS, "t2", "r", takeover_of=1).outcome == "gone"
    assert app_connection.execute(next_transaction_id).fetchone() == before
    assert store.finish("job", slot, "t1", "success")
    assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "finished"


def test_lease_starts_after_the_wait_for_a_lock(server, store, app_connection, monkeypatch):
    monkeypatch.setattr("leaselib.stores.postgres._connection.SINGLE_LOCK_WAIT_S", 10)
    slot = start_run(store)
    assert store.finish("job", slot, "t1", "success")
    app_connection.execute("SELECT FROM leaselib.jobs FOR UPDATE")
    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND now() - query_start > '100 ms'"
    with ThreadPoolExecutor() as pool:
        claim = pool.submit(store.claim, "job", slot + MS, "t2", "r", lease=5)
        until(lambda: server.sql(waiting), "the claim to wait")
        unlocked_at = store.now()
        app_connection.rollback()
    response = claim.result()
    assert response.outcome == "won"
    assert response.now >= unlocked_at
    assert response.run.lease_end == response.now + timedelta(seconds=5)


def test_role_settings_do_not_affect_the_store(server, admin, role, make_store):
    admin.execute(f"ALTER ROLE {role} SUPERUSER")
    admin.execute("CREATE FUNCTION public.floor(numeric) RETURNS numeric LANGUAGE sql AS 'SELECT 17::numeric'")
    for setting in (
        "default_transaction_isolation = serializable",
        "client_min_messages = error",
        "search_path = public, pg_catalog",
        "standard_conforming_strings = off",
        "synchronous_commit = off",
        "plan_cache_mode = force_custom_plan",
    ):
        admin.execute(f"ALTER ROLE {role} SET {setting}")
    store = make_store(server.url(role))
    ((first_slot,),) = server.sql("SELECT date_trunc('second', now())")
    job = "a\\'b"

    def work(worker):
        for number in range(worker, 60, 3):
            slot = first_slot + number * MS
            assert store.claim(job, slot, f"t{number}", "r", overlap="allow").outcome == "won"
            assert store.finish(job, slot, f"t{number}", "success")

    in_threads(3, work)
    assert len(store.runs(job)) == 60


@pytest.mark.parametrize(
    "damage",
    [
        "status = 'napping'",
        "attempt = 9223372036854775807, lease_end_ms = 0",
        "fence = 9223372036854775807",
        "handovers = -1",
        "lease_end_ms = 9223372036854775807, lease_ms = 9223372036854775807",
        "started_ms = 999999999999999999",
        "checkpoint = 'no json'",
        "past = '{}', lease_end_ms = 0",
        "past = '[1, 2]'",
        """past = '[[1, "r", 0, 0, "unknown"]]'""",
        "status = 'success'",
    ],
)
def test_malformed_run_affects_only_its_own_job(store, connection, admin, damage):
    bad_ms = to_ms(start_run(store, "bad"))
    good_ms = to_ms(start_run(store, "good"))
    admin.execute(f"UPDATE leaselib.runs SET {damage} WHERE job = 'bad'")
    batch = [
        GetRun("bad", bad_ms),
        ListRuns("bad", 9),
        GetJobStates(("bad", "good")),
        claim_request("bad", bad_ms, "t2", takeover_of=1),
        claim_request("bad", bad_ms + 1, "t3"),
        Heartbeat("good", good_ms, "t1", 30_000),
        Finish("good", good_ms, "t1", "success"),
        claim_request("good", good_ms + 1, "t2"),
    ]
    *bad_responses, renewed, finished, claimed = connection.execute(batch, 5)
    errors = [response for response in bad_responses if isinstance(response, StoreError)]
    assert {(error.job, error.transient) for error in errors} == {("bad", False)}
    assert all("'bad'" in str(error) for error in errors)
    assert (renewed, finished, claimed.outcome) == (True, True, "won")


@pytest.mark.parametrize("damage", ["fence = -5", f"fence = {2**54}", "lease_ms = -5"])
def test_takeover_does_not_overwrite_malformed_values(store, admin, damage):
    slot = start_run(store)
    store.release("job", slot, "t1")
    admin.execute(f"UPDATE leaselib.runs SET {damage}")
    with raises_permanent("malformed") as caught:
        store.claim("job", slot, "t2", "r", takeover_of=1)
    assert caught.value.job == "job"
    with raises_permanent("malformed"):
        store.get("job", slot)


def test_trigger_error_is_quoted_and_truncated(store, admin):
    slot = start_run(store)
    admin.execute("""
        CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN RAISE 'rejected by trigger %', repeat('x', 9000); END $$;
        CREATE TRIGGER reject BEFORE UPDATE ON leaselib.runs EXECUTE FUNCTION reject()
    """)
    with raises_permanent("rejected by trigger") as caught:
        store.heartbeat("job", slot, "t1", 30)
    assert caught.value.job == "job"
    assert len(str(caught.value)) < 1500


def test_truncated_tables_start_a_new_epoch_with_higher_fences(store, admin):
    slot = current_slot(store)
    before = store.claim("job", slot, "t1", "r")
    admin.execute("TRUNCATE leaselib.namespaces, leaselib.jobs, leaselib.runs")
    assert not store.heartbeat("job", slot, "t1", 30)
    assert store.claim("job", slot, "t2", "r", takeover_of=1).outcome == "gone"
    after = store.claim("job", slot + MS, "t3", "r")
    assert after.outcome == "won"
    assert after.epoch != before.epoch
    assert after.run.fence > before.run.fence


@pytest.mark.slow
@pytest.mark.parametrize("version", list(majors()))
def test_run_lifecycle_on_each_server_version(version, make_store):
    with postgres_server(binaries=majors()[version]) as server:
        store = make_store(server.url())
        slot = start_run(store, "é", lease=0.2)
        assert store.heartbeat("é", slot, "t1", 0.2, '{"at": 1}')
        until(lambda: store.claim("é", slot, "t2", "r", takeover_of=1).outcome == "won", "the takeover")
        assert not store.heartbeat("é", slot, "t1", 30)
        assert store.release("é", slot, "t2")
        third = store.claim("é", slot, "t3", "r", takeover_of=2)
        assert (third.outcome, third.run.reason, third.run.checkpoint) == ("won", "hand-over", {"at": 1})
        assert store.claim("é", slot + MS, "t4", "r").outcome == "overlap"
        with psycopg.connect(server.url()) as connection:
            assert not store.confirm(connection, "é", slot, "t2")
            assert store.confirm(connection, "é", slot, "t3")
            assert store.finish_in_transaction(connection, "é", slot, "t3")
        (run,) = store.runs("é")
        assert (run.status, run.attempt) == ("success", 3)
        assert store.get("é", slot) == run
        assert [attempt.outcome for attempt in run.attempts] == ["expired", "handed-over", "success"]
        assert store.jobs() == ["é"]
        assert store.purge("é") == 1
        assert store.runs("é") == []
        assert store.claim("é", slot, "t5", "r").outcome == "superseded"


@pytest.fixture
def session(connection):
    return connection._ensure_session(Deadline(30))


def test_statement_may_exceed_the_socket_buffers(session):
    with socket.socket(fileno=socket.dup(session._pgconn.socket)) as borrowed:
        borrowed.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
    size = 4_000_000
    assert session.query(f"SELECT 1 -- {'x' * size}", Deadline(30)) == [["1"]]


def test_error_without_a_message_is_described_by_its_details(session):
    with pytest.raises(psycopg.Error, match="the cause"):
        session.query("DO $$ BEGIN RAISE USING MESSAGE = '', DETAIL = 'the cause'; END $$", Deadline(30))


def test_terminated_session_is_not_usable(session):
    with pytest.raises(psycopg.Error):
        session.query("SELECT pg_terminate_backend(pg_backend_pid())", Deadline(30))
    assert not session.is_usable()


def test_response_that_is_not_json_fails_only_its_batch(proxy, proxied_store):
    epoch = proxied_store.ping().epoch
    proxy.answers.rewrite = lambda data: data.replace(epoch.encode(), b'"' * len(epoch))
    with pytest.raises(StoreError):
        proxied_store.ping()
    proxy.answers.rewrite = lambda data: data
    assert proxied_store.ping().epoch == epoch


def test_reader_does_not_take_an_outdated_schema_for_an_unused_store(server, make_store):
    make_store(server.url()).create_schema()
    ((version,),) = server.sql("UPDATE leaselib.schema_version SET version = version - 1 RETURNING version + 1")
    server.sql(f"DROP FUNCTION leaselib.execute_batch_{version}")
    with closing(make_store(server.url()).read_only()) as reader, raises_permanent("older than version") as caught:
        reader.jobs()
    assert not isinstance(caught.value, NotInitializedError)


def test_blocked_requests_are_resent_together_after_the_first_finds_a_malformed_run(
    store, connection, app_connection, monkeypatch
):
    slots = {job: to_ms(start_run(store, job)) for job in "abc"}
    app_connection.execute("UPDATE leaselib.jobs SET fence = fence + 1")
    app_connection.execute("UPDATE leaselib.runs SET past = '[5]' WHERE job = 'a'")
    sizes = []
    call_function = connection._call_function

    def commit_before_a_wait(batch, wait_ms, deadline):
        sizes.append(len(batch))
        if wait_ms:
            app_connection.commit()
        return call_function(batch, wait_ms, deadline)

    monkeypatch.setattr(connection, "_call_function", commit_before_a_wait)
    malformed, *others = connection.execute([claim_request(job, slots[job], "t1") for job in slots], 30)
    assert (malformed.job, malformed.locked) == ("a", False)
    assert [response.outcome for response in others] == ["won", "won"]
    assert sizes == [3, 1, 2]
