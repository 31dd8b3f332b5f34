"""Requests that are executed on the application's own connection."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext
from unittest import mock

import psycopg
import pytest
import sqlalchemy

from leaselib import At, ConfigurationError, Every, Store, StoreError
from leaselib._leases.requests import GetJobStates, ListEntries, ListRuns, Ping, PutEntry, UpdateJobMetadata
from leaselib.stores.postgres import _transactions
from tests.support.hosts.orm import transaction, update_jobs_with_django
from tests.support.records import stored_runs
from tests.support.stores.sql_stores import find_jobs, metadata_of, start_run
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

CREATE = UpdateJobMetadata.of("job", {"version": "v1"}, {"version": None})
CREATED = {"version": "v1"}
SNAPSHOT_LEVELS = [psycopg.IsolationLevel.REPEATABLE_READ, psycopg.IsolationLevel.SERIALIZABLE]


@pytest.mark.parametrize("commit", [True, False])
def test_requests_commit_or_roll_back_with_the_transaction(store, app_connection, commit):
    assert store._send_in_transaction(app_connection, Ping()).epoch == store.ping().epoch
    assert store._send_in_transaction(app_connection, CREATE)
    store._send_in_transaction(app_connection, PutEntry("kind", "name", "text", keep=1))
    assert store._send_in_transaction(app_connection, GetJobStates(("job",)))[0].metadata == CREATED
    assert metadata_of(store) == {}
    if commit:
        app_connection.commit()
    else:
        app_connection.rollback()
    assert len(find_jobs(store, "all")) == len(store.send_request(ListEntries("kind"))) == commit


CALLS = {
    "put": lambda store, connection: store.put_job("job", "send", Every(60), connection=connection),
    "delete": lambda store, connection: store.delete_job("job", connection=connection),
    "pause": lambda store, connection: store.pause("job", connection=connection),
    "resume": lambda store, connection: store.resume("job", connection=connection),
}


@pytest.mark.parametrize(("first", "second"), [("delete", "put"), ("pause", "resume")])
def test_call_that_finds_nothing_to_change_still_follows_an_open_transaction(
    server, store, app_connection, first, second
):
    CALLS["put"](store, None)
    assert CALLS[first](store, app_connection)
    with psycopg.connect(server.url()) as later, ThreadPoolExecutor(1) as pool:
        changed = pool.submit(CALLS[second], store, later)
        until(lambda: changed.done() or server.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
        app_connection.commit()
        assert changed.result()
    assert not store.get_job("job").paused


@pytest.mark.parametrize(("first", "second"), [("delete", "put"), ("pause", "resume"), ("put", "delete")])
def test_call_without_a_connection_that_finds_nothing_to_change_precedes_an_open_transaction(
    store, app_connection, first, second
):
    if first != "put":
        CALLS["put"](store, None)
    assert CALLS[first](store, app_connection)
    expected = store.get_job("job", connection=app_connection)
    assert not CALLS[second](store, None)
    app_connection.commit()
    assert store.get_job("job") == expected


def test_write_commits_at_once_in_autocommit_mode(store, admin):
    assert store._send_in_transaction(admin, CREATE)
    assert metadata_of(store) == CREATED


@pytest.mark.parametrize("style", ["engine.begin", "session", "connect"])
def test_sqlalchemy_commits_a_transaction_without_other_statements(server, store, style):
    engine = sqlalchemy.create_engine(server.url().replace("postgresql://", "postgresql+psycopg://"))
    with transaction(engine, style) as connection:
        assert store._send_in_transaction(connection, CREATE)
        assert metadata_of(store) == {}
    engine.dispose()
    assert metadata_of(store) == CREATED


def test_django_connection_is_opened_on_first_use(server, store):
    database = {"HOST": "127.0.0.1", "PORT": server.port, "USER": "postgres", "NAME": "postgres"}
    update_jobs_with_django(server.url(), {"ENGINE": "django.db.backends.postgresql", **database})
    assert list(find_jobs(store, "all")) == ["autocommit", "committed"]


@pytest.mark.parametrize("level", [psycopg.IsolationLevel.READ_COMMITTED, *SNAPSHOT_LEVELS])
def test_missing_schema_is_created_outside_the_transaction(server, make_store, effects, app_connection, level):
    store = make_store(server.url())
    app_connection.isolation_level = level
    app_connection.execute("INSERT INTO effects VALUES ('order')")
    assert store._send_in_transaction(app_connection, CREATE)
    start_run(store, "other")
    app_connection.commit()
    assert (metadata_of(store), effects()) == (CREATED, ["order"])


def test_reset_store_is_not_mistaken_for_another_database(server, store, admin):
    store._send_in_transaction(admin, Ping())
    server.sql("TRUNCATE leaselib.namespaces")
    assert store._send_in_transaction(admin, CREATE)


@pytest.mark.parametrize("level", [psycopg.IsolationLevel.READ_COMMITTED, psycopg.IsolationLevel.REPEATABLE_READ])
def test_connection_to_another_store_is_rejected(server, store, make_store, level):
    database = level.name.lower()
    server.sql(f"CREATE DATABASE {database}")
    make_store(server.url(database=database)).create_schema()
    with psycopg.connect(server.url(database=database)) as connection:
        connection.isolation_level = level
        with pytest.raises(ConfigurationError, match="belongs to another store"):
            store._send_in_transaction(connection, CREATE)
    assert server.sql("SELECT job FROM leaselib.jobs", database=database) == []


def test_second_transaction_waits_for_the_first(server, store, admin, app_connection):
    waited = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND now() - query_start > '200 ms'"
    with ThreadPoolExecutor() as pool, app_connection.transaction():
        assert store._send_in_transaction(app_connection, CREATE)
        second = pool.submit(store._send_in_transaction, admin, CREATE)
        until(lambda: server.sql(waited))
    assert second.result() is False


def test_callers_settings_are_used_and_kept(server, store, app_connection):
    settings = "SELECT name, setting FROM pg_settings WHERE name !~ '^(tcp_|client_connection_check|plpgsql)'"
    app_connection.execute("SET search_path = nowhere; SET lock_timeout = '50ms'")
    before = app_connection.execute(settings).fetchall()
    assert store._send_in_transaction(app_connection, CREATE._replace(job="other"))
    assert app_connection.execute(settings).fetchall() == before
    with closing(psycopg.connect(server.url())) as holder:
        assert store._send_in_transaction(holder, CREATE)
        with pytest.raises(psycopg.errors.LockNotAvailable):
            store._send_in_transaction(app_connection, CREATE)


def test_open_transaction_does_not_block_other_jobs_or_entries(server, store, app_connection):
    server.sql("INSERT INTO leaselib.board SELECT 'default', 'kind', n, n, 'old' FROM generate_series(1, 3) AS n")
    assert store._send_in_transaction(app_connection, CREATE)
    store._send_in_transaction(app_connection, PutEntry("kind", "first", "text", keep=1))
    assert store.send_request(CREATE._replace(job="other"))
    store.send_request(PutEntry("kind", "second", "text", keep=1))
    assert store.finish("third", start_run(store, "third"), "t1", "failed")
    app_connection.commit()
    assert {entry.name for entry in store.send_request(ListEntries("kind"))} == {"first", "second"}


@pytest.mark.parametrize("level", SNAPSHOT_LEVELS)
def test_concurrent_trimming_does_not_fail_the_transaction(server, store, app_connection, level):
    server.sql("INSERT INTO leaselib.board VALUES ('default', 'kind', 'old', 0, 'text')")
    app_connection.isolation_level = level
    app_connection.execute("SELECT 1")
    store.send_request(PutEntry("kind", "first", "text", keep=1))
    store._send_in_transaction(app_connection, PutEntry("kind", "second", "text", keep=1))
    app_connection.commit()
    assert {entry.name for entry in store.send_request(ListEntries("kind"))} == {"first", "second"}


def test_unsuitable_connection_or_store_is_rejected(store, app_connection):
    with pytest.raises(ConfigurationError, match="psycopg"):
        store._send_in_transaction(object(), CREATE)
    with pytest.raises(ConfigurationError, match="Omit connection="):
        Store()._send_in_transaction(app_connection, CREATE)


def test_new_schedule_records_the_lost_slots_in_the_transaction(store, app_connection):
    store.put_job("job", "send", Every(days=1))
    due_ms = metadata_of(store)["due"] - 3 * 86_400_000
    store.send_request(UpdateJobMetadata.of("job", {"due": due_ms}))
    store.put_job("job", "send", Every(86_399), connection=app_connection)
    app_connection.commit()
    assert metadata_of(store)["lost"][0][0] == due_ms


def test_deletion_in_a_transaction_names_the_missing_work(store, app_connection, caplog):
    store.put_job("job", "send", Every(0.001))
    for status in ("failed", "failed", "success"):
        stored_runs.run(store, "job", status)
    assert store.delete_job("job", connection=app_connection)
    assert caplog.messages[-1].count("(failed)") == 2


def test_malformed_job_raises_its_error(server, store, app_connection):
    start_run(store)
    server.sql("UPDATE leaselib.runs SET past = '[5]'")
    with pytest.raises(StoreError, match="malformed") as caught:
        store._send_in_transaction(app_connection, ListRuns("job", 1))
    assert caught.value.job == "job"


@pytest.fixture
def locked_job(server, store):
    """Let another transaction hold the lock of the job that `CREATE` writes."""
    with closing(psycopg.connect(server.url())) as holder:
        store._send_in_transaction(holder, CREATE)
        yield


@pytest.mark.usefixtures("locked_job")
@pytest.mark.parametrize("is_first_statement", [False, True])
@pytest.mark.parametrize("in_pipeline", [False, True])
@pytest.mark.parametrize("autocommit", [False, True])
@pytest.mark.parametrize("timeout", ["lock_timeout", "statement_timeout"])
def test_transaction_stays_usable_after_a_failed_request(
    server, store, effects, timeout, autocommit, in_pipeline, is_first_statement
):
    with ExitStack() as stack:
        connection = stack.enter_context(psycopg.connect(server.url(), autocommit=autocommit))
        store._send_in_transaction(connection, CREATE._replace(job="warm-up"))
        connection.execute(f"SET {timeout} = '200ms'")
        connection.commit()
        stack.enter_context(connection.pipeline() if in_pipeline else nullcontext())
        stack.enter_context(connection.transaction() if autocommit else nullcontext())
        if not is_first_statement:
            connection.execute("INSERT INTO effects VALUES ('order')")
        with pytest.raises(psycopg.OperationalError, match="timeout"):
            store._send_in_transaction(connection, CREATE)
        if is_first_statement:
            connection.execute("INSERT INTO effects VALUES ('order')")
        assert store._send_in_transaction(connection, CREATE._replace(job="other"))
        assert (effects(), list(find_jobs(store, "all"))) == ([], ["warm-up"])
    assert (effects(), sorted(find_jobs(store, "all"))) == (["order"], ["other", "warm-up"])


@pytest.mark.usefixtures("locked_job")
@pytest.mark.parametrize("mode", ["transaction", "pipeline", "autocommit"])
def test_failed_request_leaves_its_arguments_out_of_the_query_that_the_server_logs(server, store, mode):
    with (
        psycopg.connect(server.url(), autocommit=mode == "autocommit", options="-c lock_timeout=50") as connection,
        connection.pipeline() if mode == "pipeline" else nullcontext(),
        pytest.raises(psycopg.errors.LockNotAvailable),
    ):
        store._send_in_transaction(connection, UpdateJobMetadata.of("job", {"note": "reset-code"}))
    log = until(lambda: "STATEMENT" in (text := (server.folder / "postgres.log").read_text(errors="replace")) and text)
    assert "reset-code" not in log


@pytest.mark.usefixtures("locked_job")
def test_threads_share_a_connection_and_a_failure_of_one_spares_the_others(store, app_connection):
    def send(job):
        with pytest.raises(psycopg.errors.LockNotAvailable) if job == "job" else nullcontext():
            store._send_in_transaction(app_connection, CREATE._replace(job=job))

    app_connection.execute("SET lock_timeout = 5")
    jobs = [f"mail:{number}" if number % 10 else "job" for number in range(100)]
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(send, jobs))
    app_connection.commit()
    assert set(find_jobs(store, "all")) == set(jobs) - {"job"}


def test_request_does_not_revive_a_transaction_that_had_failed(store, app_connection):
    app_connection.execute("SAVEPOINT leaselib_request")
    with pytest.raises(psycopg.errors.DivisionByZero):
        app_connection.execute("SELECT 1 / 0")
    with pytest.raises(psycopg.errors.InFailedSqlTransaction):
        store._send_in_transaction(app_connection, CREATE)
    assert app_connection.info.transaction_status == psycopg.pq.TransactionStatus.INERROR


def test_request_does_not_split_the_implicit_transaction_of_a_pipeline(server, store, effects):
    def place_order():
        with psycopg.connect(server.url(), autocommit=True) as connection, connection.pipeline():
            connection.execute("INSERT INTO effects VALUES ('order')")
            assert store._send_in_transaction(connection, CREATE)
            connection.execute("SELECT 1 / 0")

    with pytest.raises(psycopg.errors.DivisionByZero):
        place_order()
    assert (effects(), metadata_of(store)) == ([], {})


@pytest.mark.parametrize("conforming", ["on", "off"])
def test_text_that_looks_like_sql_is_stored_unchanged(store, app_connection, conforming):
    text = "it's 100% \\'; -- %s $1 $$ {é}"
    app_connection.execute(f"SET standard_conforming_strings = {conforming}")
    store.put_job("o'clock %s", "send", Every(60), kwargs={"text": text}, connection=app_connection)
    app_connection.commit()
    assert store.get_job("o'clock %s").kwargs == {"text": text}


def one_offs(names):
    return [(name, "send", At("2100-01-01T00:00Z")) for name in names]


def test_autocommit_connections_can_put_the_same_names_in_opposite_orders(server, store, app_connection):
    """A third transaction holds the middle name until both calls wait, each after it has written its first name."""
    store.put_jobs(one_offs(["middle"]), connection=app_connection)

    def put(names):
        with psycopg.connect(server.url(), autocommit=True) as connection:
            return store.put_jobs(one_offs(names), connection=connection)

    with ThreadPoolExecutor(2) as pool:
        calls = [pool.submit(put, names) for names in (["a", "middle", "z"], ["z", "middle", "a"])]
        until(lambda: len(server.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'")) == 2)
        app_connection.rollback()
        assert sum(call.result() for call in calls) == 3
    assert sorted(find_jobs(store, "all")) == ["a", "middle", "z"]


@pytest.mark.usefixtures("locked_job")
def test_failed_batch_is_undone_as_a_whole(store, app_connection):
    app_connection.execute("SET lock_timeout = '50ms'")
    assert store.put_jobs(one_offs(["earlier"]), connection=app_connection) == 1
    with pytest.raises(psycopg.errors.LockNotAvailable):
        store.put_jobs(one_offs(["before", "job", "after"]), connection=app_connection)
    app_connection.commit()
    assert list(find_jobs(store, "all")) == ["earlier"]


def test_batch_takes_one_statement_and_has_a_result_for_each_job(store, app_connection):
    names = [f"mail:{number}" for number in range(300)]
    store.put_jobs(one_offs(names[-1:]))
    with mock.patch.object(_transactions, "_execute_safely", wraps=_transactions._execute_safely) as execute:
        assert store.put_jobs(one_offs(names), connection=app_connection) == 299
    assert execute.call_count <= 5  # Two batches, and the read and the lock of the job that existed.
    app_connection.commit()
    assert len(list(store.find_jobs())) == 300
