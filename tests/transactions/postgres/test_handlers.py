"""ctx.confirm() and ctx.finish() in a running scheduler. A failed assertion in a handler fails its run."""

import re

import psycopg
import pytest
import sqlalchemy
from sqlalchemy.orm import Session

from leaselib import ConfigurationError, StoreError
from tests.support.hosts.orm import transaction
from tests.support.stores.sql_stores import (
    raises_permanent,
    run_once,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

INSERT_EFFECT = "INSERT INTO effects VALUES ('x')"


@pytest.fixture(params=["REPEATABLE_READ", "SERIALIZABLE"])
def snapshot_connection(request, app_connection):
    """A connection whose transactions use a single snapshot."""
    app_connection.isolation_level = psycopg.IsolationLevel[request.param]
    return app_connection


@pytest.fixture
def engine(server):
    engine = sqlalchemy.create_engine(server.url().replace("postgresql://", "postgresql+psycopg://"))
    yield engine
    engine.dispose()


@pytest.fixture
def other_database_url(server):
    server.sql("CREATE DATABASE other")
    yield server.url(database="other")
    server.sql("DROP DATABASE other WITH (FORCE)")


def wait_for_two_heartbeats(store, ctx):
    lease_ends = set()
    while len(lease_ends) < 3:
        lease_ends.add(store.get("job", ctx.slot).lease_end)
        ctx.sleep(0.02)


def expire_and_take_over(server, store, ctx):
    server.sql("UPDATE leaselib.runs SET lease_end_ms = 0")
    return store.claim("job", ctx.slot, "other", "r", takeover_of=1).outcome


def assert_succeeds(store, handler):
    event = run_once(store, handler)
    assert event.name == "success", event.error
    assert [(run.status, run.attempt) for run in store.runs("job")] == [("success", 1)]


def test_snapshot_transaction_can_finish_first_and_commit_later(store, effects, snapshot_connection):
    def handler(ctx):
        wait_for_two_heartbeats(store, ctx)
        ctx.finish(snapshot_connection)
        ctx.sleep(1)  # Several heartbeat intervals.
        snapshot_connection.execute(INSERT_EFFECT)
        assert store.get("job", ctx.slot).status == "running"
        snapshot_connection.commit()

    assert_succeeds(store, handler)
    assert effects() == ["x"]


@pytest.mark.slow
@pytest.mark.parametrize("confirm_first", [False, True])
def test_finish_that_conflicts_with_a_heartbeat_can_be_retried(store, effects, snapshot_connection, confirm_first):
    def handler(ctx):
        if confirm_first:
            ctx.confirm(snapshot_connection)
        snapshot_connection.execute(INSERT_EFFECT)
        wait_for_two_heartbeats(store, ctx)
        with pytest.raises(psycopg.errors.SerializationFailure):
            ctx.finish(snapshot_connection)
        snapshot_connection.rollback()
        assert effects() == []

        wait_for_two_heartbeats(store, ctx)
        ctx.finish(snapshot_connection)
        snapshot_connection.execute(INSERT_EFFECT)
        snapshot_connection.commit()

    assert_succeeds(store, handler)
    assert effects() == ["x"]


def test_confirm_in_a_snapshot_transaction_blocks_takeovers_but_not_heartbeats(
    server, store, effects, snapshot_connection
):
    def handler(ctx):
        wait_for_two_heartbeats(store, ctx)
        ctx.confirm(snapshot_connection)
        wait_for_two_heartbeats(store, ctx)
        snapshot_connection.execute(INSERT_EFFECT)
        assert expire_and_take_over(server, store, ctx) == "running"
        snapshot_connection.commit()

    assert_succeeds(store, handler)
    assert effects() == ["x"]


def test_rolling_back_a_savepoint_ends_the_protection_of_confirm(server, store, app_connection):
    outcomes = []

    def handler(ctx):
        with app_connection.transaction():
            with app_connection.transaction(force_rollback=True):
                ctx.confirm(app_connection)
                outcomes.append(expire_and_take_over(server, store, ctx))
            # Retry, because a heartbeat may renew the lease just before the claim.
            until(lambda: expire_and_take_over(server, store, ctx) == "won", "the takeover")

    assert run_once(store, handler).name == "lost"
    assert outcomes == ["running"]


@pytest.mark.parametrize("commit", [True, False], ids=["commit", "rollback"])
@pytest.mark.parametrize("style", ["engine.begin", "session", "connect"])
def test_sqlalchemy_transaction_includes_the_finish(store, effects, engine, style, commit):
    def handler(ctx):
        with transaction(engine, style) as connection:
            if style == "connect":
                connection.exec_driver_sql("SELECT 1")  # The first statement begins the transaction.
            ctx.confirm(connection)
            connection.exec_driver_sql(INSERT_EFFECT)
            wait_for_two_heartbeats(store, ctx)
            ctx.finish(connection)
            if not commit:
                raise RuntimeError("rolled back")

    event = run_once(store, handler)
    expected = ("success", None, ["x"]) if commit else ("failed", "RuntimeError: rolled back", [])
    assert (event.name, event.error, effects()) == expected
    assert [run.status for run in store.runs("job")] == [event.name]


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_unsuitable_sqlalchemy_objects_are_rejected(store, engine, method):
    def handler(ctx):
        def assert_rejected(connection, advice):
            with pytest.raises(ConfigurationError, match=re.escape(advice)):
                getattr(ctx, method)(connection)

        with engine.connect() as connection:
            assert_rejected(connection, "engine.begin()")
            connection.execution_options(isolation_level="AUTOCOMMIT").exec_driver_sql("SELECT 1")
            assert_rejected(connection, "autocommit")
        sqlite_engine = sqlalchemy.create_engine("sqlite://")
        with Session(engine) as session, sqlite_engine.begin() as sqlite_connection:
            for unsuitable in (session, engine, sqlite_connection):
                assert_rejected(unsuitable, "session.connection()")
        sqlite_engine.dispose()

    assert_succeeds(store, handler)


@pytest.mark.parametrize("setup", ["create_schema", "ping"])
@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_connection_to_another_store_is_rejected_without_losing_the_run(
    store, other_database_url, app_connection, make_store, method, setup
):
    getattr(make_store(other_database_url), setup)()
    message = f"'other'.*another store. Use a connection to {store.display_url}"

    def handler(ctx):
        with psycopg.connect(other_database_url) as connection, pytest.raises(ConfigurationError, match=message):
            getattr(ctx, method)(connection)
        wait_for_two_heartbeats(store, ctx)
        ctx.finish(app_connection)
        app_connection.commit()

    assert_succeeds(store, handler)


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_connection_to_a_database_without_the_schema_is_rejected(store, other_database_url, method):
    def handler(ctx):
        with psycopg.connect(other_database_url) as connection, raises_permanent("store's own database"):
            getattr(ctx, method)(connection)

    assert_succeeds(store, handler)


@pytest.mark.parametrize("method", ["confirm", "finish"])
def test_lost_run_has_no_effect_even_if_the_epoch_cannot_be_read(server, store, effects, method, monkeypatch):
    def unreachable(*, timeout):
        raise StoreError("no response", transient=True)

    def handler(ctx):
        server.sql("UPDATE leaselib.runs SET token = 'other', attempt = 2")
        monkeypatch.setattr(store, "ping", unreachable)
        with psycopg.connect(server.url()) as connection:
            connection.execute(INSERT_EFFECT)
            getattr(ctx, method)(connection)

    assert run_once(store, handler).name == "lost"
    assert effects() == []
