"""ctx.confirm() and ctx.finish() on the application's own connection to the store's file."""

import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from leaselib import Aborted, ConfigurationError, MemoryStore
from tests.support.hosts.orm import transaction
from tests.support.schedulers.runtime import started
from tests.support.stores.sql_stores import (
    MS,
    current_slot,
    raises_transient,
    run_once,
    start_run,
)
from tests.support.waiting import until

INSERT_EFFECT = "INSERT INTO effects VALUES ('x')"


@pytest.fixture
def db(db):
    """The application's connection, with a table of effects and a non-default row factory."""
    db.execute("CREATE TABLE effects (value TEXT)")
    db.row_factory = sqlite3.Row
    return db


@pytest.fixture
def engine(path):
    engine = sqlalchemy.create_engine(f"sqlite:///{path}")
    yield engine
    engine.dispose()


@pytest.fixture
def run(store, db):
    """A function that runs a handler once and returns the run's status and the number of effects."""

    def run(handler, *, event_error=None, **options):
        event = run_once(store, handler, **options)
        (stored,) = store.runs("job")
        assert (event.name, event.error) == (stored.status, stored.error or event_error)
        return stored.status, len(db.execute("SELECT * FROM effects").fetchall())

    return run


def write_effect(db, ctx, last_statement, *, finish=True):
    db.execute("BEGIN IMMEDIATE")
    ctx.confirm(db)
    db.execute(INSERT_EFFECT)
    if finish:
        ctx.finish(db)
    db.execute(last_statement)


@pytest.mark.parametrize("finish", [False, True])
def test_committed_effect_succeeds(db, run, finish):
    assert run(lambda ctx: write_effect(db, ctx, "COMMIT", finish=finish)) == ("success", 1)


@pytest.mark.parametrize(("last_statement", "expected"), [("COMMIT", ("success", 1)), ("ROLLBACK", ("failed", 0))])
def test_exception_fails_the_run_only_if_the_finish_was_not_committed(db, run, last_statement, expected):
    def handler(ctx):
        write_effect(db, ctx, last_statement)
        raise RuntimeError("after the transaction")

    # The event reports the exception even if the store has already recorded a success.
    assert run(handler, event_error="RuntimeError: after the transaction") == expected


@pytest.mark.parametrize("last_statement", ["ROLLBACK", "SELECT 1"], ids=["rolled back", "closed"])
def test_returning_after_an_uncommitted_finish_fails_the_run(store, run, last_statement):
    def handler(ctx):
        with closing(sqlite3.connect(store.path, isolation_level=None)) as connection:
            write_effect(connection, ctx, last_statement)

    assert run(handler) == ("failed", 0)
    assert "not committed" in store.runs("job")[0].error


@pytest.mark.parametrize("status", ["success", "failed"])
def test_confirm_after_a_rolled_back_finish_leaves_the_outcome_to_the_handler(db, run, status):
    def handler(ctx):
        write_effect(db, ctx, "ROLLBACK")
        write_effect(db, ctx, "COMMIT", finish=False)
        if status == "failed":
            raise RuntimeError("after the effect")

    assert run(handler) == (status, 1)


def test_finish_can_be_retried_after_a_rollback(db, run):
    def handler(ctx):
        write_effect(db, ctx, "ROLLBACK")
        write_effect(db, ctx, "COMMIT")

    assert run(handler) == ("success", 1)


@pytest.mark.slow
def test_heartbeats_resume_after_a_rolled_back_finish(store, db, run):
    def handler(ctx):
        write_effect(db, ctx, "ROLLBACK")
        lease_ends = set()
        while len(lease_ends) < 3:
            lease_ends.add(store.get("job", ctx.slot).lease_end)
            assert store.now() < max(lease_ends), "the lease expired while the handler was running"
            ctx.sleep(0.01)

    assert run(handler) == ("success", 0)


@pytest.mark.slow
def test_handler_may_outlive_its_lease_after_a_committed_finish(store, db, run):
    completed = threading.Event()

    def handler(ctx):
        write_effect(db, ctx, "COMMIT")
        lease_end = store.get("job", ctx.slot).lease_end
        while store.now() < lease_end + 300 * MS:
            ctx.sleep(0.01)
        completed.set()

    assert run(handler, lease=3) == ("success", 1)
    assert completed.is_set()


def test_confirm_raises_aborted_after_a_takeover(store, db):
    reasons = []

    def handler(ctx):
        db.execute("UPDATE leaselib_runs SET token = 'other', attempt = 2")
        try:
            write_effect(db, ctx, "COMMIT")
        except Aborted as error:
            reasons.append(error.reason)
            db.execute("ROLLBACK")
            raise

    assert run_once(store, handler).name == "lost"
    assert store.runs("job")[0].status == "running"
    assert reasons == ["refused"]


@pytest.mark.slow
def test_takeover_waits_for_a_confirmed_transaction(store, db):
    slot = start_run(store, lease=0.001)
    take_over = partial(store.claim, "job", slot, "t2", "r", takeover_of=1)
    db.execute("BEGIN")
    assert store.confirm(db, "job", slot, "t1")
    with raises_transient("database is locked"):
        take_over(timeout=0.1)
    with ThreadPoolExecutor() as pool:
        takeover = pool.submit(take_over)
        assert store.finish_in_transaction(db, "job", slot, "t1")
        db.execute("COMMIT")
    assert takeover.result().outcome == "finished"
    assert store.get("job", slot).result_error == "ctx.finish() stores no result."


def test_unsuitable_connection_is_rejected(store, db, tmp_path):
    slot = current_slot(store)
    with closing(sqlite3.connect(tmp_path / "other.db")) as other:
        other.execute("BEGIN IMMEDIATE")
        for connection, message in ((db, "BEGIN IMMEDIATE"), (other, "other.db"), (object(), "sqlite3.Connection")):
            with pytest.raises(ConfigurationError, match=message):
                store.confirm(connection, "job", slot, "t1")
    with pytest.raises(ConfigurationError, match=r"ctx\.fence"):
        MemoryStore().confirm(db, "job", slot, "t1")


def test_connection_without_a_transaction_is_not_left_with_the_write_lock(store, db, path, engine):
    """Nobody would end a transaction that the store began, although both drivers begin their own implicitly."""
    db.execute("PRAGMA busy_timeout = 0")
    with closing(sqlite3.connect(path)) as plain, engine.connect() as idle:
        for connection in (plain, idle):
            with pytest.raises(ConfigurationError, match="no open transaction"):
                store.confirm(connection, "job", current_slot(store), "t1")
            assert db.execute(INSERT_EFFECT).rowcount == 1


@pytest.mark.slow
@pytest.mark.parametrize("commit", [True, False], ids=["commit", "rollback"])
@pytest.mark.parametrize("style", ["engine.begin", "session"])
@pytest.mark.parametrize("steps", ["write confirm finish", "confirm write finish", "finish write"])
def test_sqlalchemy_transaction_includes_the_finish(store, engine, run, steps, style, commit):
    def handler(ctx):
        with transaction(engine, style) as connection:
            for step in steps.split():
                if step == "write":
                    connection.exec_driver_sql(INSERT_EFFECT)
                else:
                    getattr(ctx, step)(connection)
            if not commit:
                raise RuntimeError("rolled back")

    assert run(handler) == (("success", 1) if commit else ("failed", 0))
    assert store.runs("job")[0].error == (None if commit else "RuntimeError: rolled back")


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_unsuitable_sqlalchemy_objects_are_rejected(engine, run, method):
    def handler(ctx):
        autocommit_engine = engine.execution_options(isolation_level="AUTOCOMMIT")
        with engine.connect() as idle, autocommit_engine.begin() as autocommit, Session(engine) as session:
            for connection in (idle, autocommit):
                with pytest.raises(ConfigurationError, match="no open transaction or is in autocommit mode"):
                    getattr(ctx, method)(connection)
            for unsuitable in (session, engine):
                with pytest.raises(ConfigurationError, match=r"session\.connection\(\)"):
                    getattr(ctx, method)(unsuitable)

    assert run(handler) == ("success", 0)


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_loop_that_a_stop_ends_early_does_not_commit_half_of_its_work(store, db, method):
    def handler(ctx):
        ctx.signal.wait()
        with db:
            db.execute("BEGIN IMMEDIATE")
            db.execute(INSERT_EFFECT)
            getattr(ctx, method)(db)

    with started(store) as app:
        app.run(handler)
        app.wait("start")
    assert app.wait("success", "failed", "interrupted").handed_over
    assert db.execute("SELECT * FROM effects").fetchall() == []


@pytest.mark.slow
def test_transaction_that_outlasts_the_lease_is_named_as_the_cause(store, db, caplog):
    messages = []

    def handler(ctx):
        db.execute("BEGIN IMMEDIATE")
        ctx.signal.wait()
        with pytest.raises(Aborted) as caught, db:
            ctx.finish(db)
        messages.append(str(caught.value))

    with started(store, lease=3, max_attempts=1) as app:
        app.run(handler)
        until(lambda: messages, "finish() to raise")
    for text in (messages[0], caplog.text):
        assert "transaction blocked its heartbeats" in text
        assert "raise the job's lease" in text
