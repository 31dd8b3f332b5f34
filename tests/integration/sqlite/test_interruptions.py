"""Faults that strike in the middle of opening the file, of a transaction or of a fork."""

import itertools
import os
import sqlite3
import sys
import threading
from contextlib import closing, contextmanager

import pytest
import sqlalchemy

from leaselib import ConfigurationError, Every, SQLiteStore, StoreError
from leaselib._leases.requests import ListJobs, ScanExpired, UpdateJobMetadata
from leaselib.stores.sqlite import _file, _handle
from tests.integration.sqlite.sqlite_files import pooled_file
from tests.support.stores.sql_stores import current_slot, raises_transient, start_run

CREATE = UpdateJobMetadata.of("job", {"since": 1})


def refuse_new_jobs(db, resolution, message):
    db.execute(
        f"CREATE TRIGGER refuse BEFORE INSERT ON leaselib_jobs BEGIN SELECT RAISE({resolution}, '{message}'); END"
    )


@contextmanager
def interruption(line_count, function):
    """Call `function` as a signal would: in this thread, after this many lines of the SQLite store's code.

    Yield a list that receives its result, and stays empty if the block has fewer lines.
    """
    lines = itertools.count()
    results = []

    def trace(frame, event, _argument):
        if not frame.f_globals.get("__name__", "").startswith(_file.__package__):
            return None
        if event == "line" and next(lines) == line_count:
            results.append(function())
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        yield results
    finally:
        sys.settrace(previous)


@pytest.mark.slow
def test_signal_handler_can_read_at_each_line_of_a_read_that_opens_an_existing_file(store, path):
    store.put_job("known", "remind", Every(days=1))
    for line_count in itertools.count():
        with SQLiteStore(path) as unopened, interruption(line_count, lambda: unopened.get_job("known")) as answers:
            assert unopened.get_job("known").name == "known"
        if not answers:
            break
        assert answers[0].name == "known"
    assert line_count > 100  # Otherwise the tracing has missed the store's code.


@pytest.mark.skipif(os.name != "posix", reason="Windows cannot rename an open file.")
@pytest.mark.parametrize(("step", "message"), [("_create_if_missing", "unable to open"), ("_prepare", "was replaced")])
def test_file_that_is_moved_while_it_is_being_opened_is_a_transient_error(store, path, monkeypatch, step, message):
    original = getattr(_file, step)

    def move_afterwards(*arguments):
        original(*arguments)
        path.rename(path.with_name("moved.db"))

    monkeypatch.setattr(_file, step, move_afterwards)
    with raises_transient(message):
        store.ping()


@pytest.mark.skipif(os.name != "posix", reason="Windows cannot rename an open file.")
def test_side_file_that_never_existed_does_not_prevent_the_switch_to_a_new_file(store, path):
    epoch = store.ping().epoch
    pooled_file(store).side_files[f"{path}-absent"] = None
    path.unlink()
    assert store.ping().epoch != epoch


def test_full_disk_that_leaves_the_transaction_open_does_not_keep_the_write_lock(store, db):
    refuse_new_jobs(db, "ABORT", "database or disk is full")
    with pytest.raises(StoreError, match="disk is full"):
        store.send_request(CREATE)
    db.execute("DROP TRIGGER refuse")
    assert store.send_request(CREATE)


def test_failed_read_is_not_blamed_on_the_job(store):
    start_run(store)

    def deny_runs(_action, table, *_):
        return sqlite3.SQLITE_DENY if table == "leaselib_runs" else sqlite3.SQLITE_OK

    pooled_file(store).db.set_authorizer(deny_runs)
    with pytest.raises(StoreError, match="prohibited") as caught:
        store.job_states(["job"], 1)
    assert caught.value.job is None


def test_run_of_a_job_with_an_undecodable_name_does_not_hide_other_expired_runs(store, db):
    for job in ("bad", "good"):
        assert store.release(job, start_run(store, job), "t1")
    db.execute("UPDATE leaselib_jobs SET name = CAST(x'ff' AS TEXT) WHERE name = 'bad'")
    assert [run.job for run in store.send_request(ScanExpired(0)).expired] == ["good"]


@pytest.mark.parametrize("resolution", ["ABORT", "ROLLBACK"])
def test_failed_request_ends_the_transaction_that_it_opened_for_the_application(store, db, resolution):
    refuse_new_jobs(db, resolution, "refused")
    with pytest.raises(sqlite3.IntegrityError, match="refused"):
        store._send_in_transaction(db, CREATE)
    assert not db.in_transaction


def test_read_in_the_applications_transaction_fails_without_the_write_lock(store, db, path):
    db.execute("BEGIN IMMEDIATE")
    with closing(sqlite3.connect(path, timeout=0)) as connection:
        connection.execute("BEGIN")
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            store._send_in_transaction(connection, ListJobs())


def test_run_that_has_been_purged_is_not_confirmed(store, db):
    slot = current_slot(store)
    db.execute("BEGIN IMMEDIATE")
    assert not store.confirm(db, "job", slot, "t1")


def test_transaction_that_sqlalchemy_would_not_commit_is_refused(store, path):
    slot = start_run(store)
    with sqlalchemy.create_engine(f"sqlite:///{path}", poolclass=sqlalchemy.NullPool).connect() as connection:
        connection.connection.driver_connection.execute("BEGIN")
        with pytest.raises(ConfigurationError, match="no open transaction"):
            store.confirm(connection, "job", slot, "t1")


@pytest.mark.parametrize("state", ["in use", "inherited"])
def test_fork_leaves_a_file_open_that_it_must_not_close(store, monkeypatch, state):
    store.ping()
    handle = store._request_pool.idle[0]._handle
    with monkeypatch.context() as patch:
        patch.setattr(_handle, "FORK_WAIT_S", 0)
        if state == "inherited":
            patch.setattr(handle, "pid", os.getppid())
        else:
            patch.setattr(handle, "lock", threading.Semaphore(0))
        _handle._before_fork()
        _handle._after_fork()
    assert handle.file is not None
