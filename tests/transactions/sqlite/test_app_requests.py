"""Requests that are executed on the application's own connection."""

import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
import sqlalchemy

from leaselib import At, ConfigurationError, Every
from leaselib._leases.requests import GetJobStates, ListEntries, Ping, PutEntry, UpdateJobMetadata
from tests.support.hosts.orm import transaction, update_jobs_with_django
from tests.support.records import stored_runs
from tests.support.stores.sql_stores import find_jobs, metadata_of

CREATE = UpdateJobMetadata.of("job", {"version": "v1"}, {"version": None})
CREATED = {"version": "v1"}
TRANSACTIONAL_MODES = [{}, {"autocommit": False}]
AUTOCOMMIT_MODES = [{"isolation_level": None}, {"autocommit": True}]


@pytest.fixture
def connect(path):
    """A factory for connections to the store's file, with a non-default row factory."""

    def connect(**options):
        connection = stack.enter_context(closing(sqlite3.connect(path, check_same_thread=False, **options)))
        connection.row_factory = lambda _, row: {"row": row}
        return connection

    with ExitStack() as stack:
        yield connect


@pytest.mark.parametrize("commit", [True, False])
@pytest.mark.parametrize("initialized", [True, False])
@pytest.mark.parametrize("options", TRANSACTIONAL_MODES, ids=str)
def test_requests_commit_or_roll_back_with_the_transaction(store, connect, options, initialized, commit):
    if initialized:
        store.ping()
    connection = connect(**options)
    assert store._send_in_transaction(connection, CREATE)
    store._send_in_transaction(connection, PutEntry("kind", "name", "text", keep=1))
    assert store._send_in_transaction(connection, GetJobStates(("job",)))[0].metadata == CREATED
    if commit:
        connection.commit()
    else:
        connection.rollback()
    assert len(find_jobs(store, "all")) == len(store.send_request(ListEntries("kind"))) == commit


def test_missing_tables_are_created_while_the_caller_holds_the_write_lock(store, connect):
    connection = connect()
    connection.execute("CREATE TABLE orders (id)")
    with connection:
        connection.execute("INSERT INTO orders VALUES (1)")
        assert store._send_in_transaction(connection, CREATE)
    assert metadata_of(store) == CREATED


def test_read_does_not_leave_a_transaction_open(store, connect):
    connection = connect()
    epoch = store._send_in_transaction(connection, Ping()).epoch
    assert not connection.in_transaction
    assert store.ping().epoch == epoch


@pytest.mark.parametrize("options", AUTOCOMMIT_MODES, ids=str)
def test_write_commits_at_once_in_autocommit_mode(store, connect, options):
    assert store._send_in_transaction(connect(**options), CREATE)
    assert metadata_of(store) == CREATED


@pytest.mark.parametrize("style", ["engine.begin", "session", "connect"])
def test_sqlalchemy_commits_a_transaction_without_other_statements(store, path, style):
    store.ping()
    engine = sqlalchemy.create_engine(f"sqlite:///{path}")
    with transaction(engine, style) as connection:
        assert store._send_in_transaction(connection, CREATE)
        assert metadata_of(store) == {}
    engine.dispose()
    assert metadata_of(store) == CREATED


@pytest.mark.slow
def test_django_connection_is_opened_on_first_use(store, path):
    update_jobs_with_django(f"sqlite:///{path}", {"ENGINE": "django.db.backends.sqlite3", "NAME": str(path)})
    assert list(find_jobs(store, "all")) == ["autocommit", "committed"]


@pytest.mark.parametrize("begin", [True, False])
def test_second_transaction_waits_for_the_first(store, connect, begin):
    store.ping()
    first, second = connect(), connect(timeout=30)
    if begin:
        second.execute("BEGIN")
    locking = threading.Event()
    second.set_trace_callback(lambda statement: statement.startswith(("BEGIN", "UPDATE")) and locking.set())
    with ThreadPoolExecutor() as pool, first:
        assert store._send_in_transaction(first, CREATE)
        pending = pool.submit(store._send_in_transaction, second, GetJobStates(("job",)))
        assert locking.wait(30)
    assert pending.result()[0].metadata == CREATED


def test_connection_to_another_file_is_rejected(store):
    with closing(sqlite3.connect(":memory:")) as connection, pytest.raises(ConfigurationError, match="uses the file"):
        store._send_in_transaction(connection, CREATE)


def test_new_schedule_records_the_lost_slots_in_the_transaction(store, connect):
    connection = connect()
    store.put_job("job", "send", Every(days=1))
    due_ms = metadata_of(store)["due"] - 3 * 86_400_000
    store.send_request(UpdateJobMetadata.of("job", {"due": due_ms}))
    store.put_job("job", "send", Every(86_399), connection=connection)
    connection.commit()
    assert metadata_of(store)["lost"][0][0] == due_ms


def test_deletion_in_a_transaction_names_the_missing_work(store, connect, caplog):
    store.put_job("job", "send", Every(0.001))
    for status in ("failed", "failed", "success"):
        stored_runs.run(store, "job", status)
    assert store.delete_job("job", connection=connect())
    assert caplog.messages[-1].count("(failed)") == 2


def test_malformed_run_of_a_deleted_job_does_not_prevent_reusing_its_name(store, connect):
    store.put_job("job", "send", Every(0.001))
    failed_ms = stored_runs.run(store, "job", "failed")
    stored_runs.run(store, "job", "success")
    assert store.delete_job("job")
    connection = connect()
    connection.execute("UPDATE leaselib_runs SET reason = 'malformed' WHERE slot_ms = ?", (failed_ms,))
    connection.commit()

    assert store.put_job("job", "remind", At(store.now()), connection=connection)
    connection.commit()
    assert [job.handler for job in store.find_jobs()] == ["remind"]
