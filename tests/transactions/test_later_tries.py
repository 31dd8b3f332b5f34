"""`ctx.retry_later()` on real threads, with transactions in the store's own database."""

import sqlite3
from contextlib import closing
from unittest import mock

import psycopg
import pytest

from leaselib import At, Scheduler, open_store
from leaselib._engine.core.attempts.lifecycle import CompletionRequest
from leaselib._jobs.one_offs.later_tries import waiting_try
from tests.support.records.stored_runs import run, state_of
from tests.support.servers.postgres_servers import place, postgres_server, session_url
from tests.support.waiting import until

pytestmark = pytest.mark.system


@pytest.fixture(params=["sqlite", pytest.param("postgres", marks=pytest.mark.slow)])
def database(request, tmp_path):
    """The store's URL, and a function that opens the application's connection to it."""
    if request.param == "sqlite":
        yield f"sqlite:///{tmp_path}/site.db", lambda: sqlite3.connect(tmp_path / "site.db")
    else:
        with postgres_server() as server:
            yield server.url(), lambda: psycopg.connect(server.url())


def test_try_follows_a_rollback_but_not_a_commit(database):
    """The first call is a takeover, which reads the store while its own transaction has locked it."""
    url, connect = database
    endings = ["rollback", "commit"]

    def pay(ctx):
        with closing(connect()) as connection:
            connection.execute("INSERT INTO payments VALUES (1)")
            ctx.confirm(connection)
            with ctx.retry_later(on=OSError, delay=0.01):
                ctx.finish(connection)
                getattr(connection, endings.pop(0))()
                raise OSError

    with closing(open_store(url)) as store, closing(connect()) as connection:
        connection.execute("CREATE TABLE payments (amount int)")
        connection.commit()
        store.put_job("pay:1", "pay", At(store.now()))
        run(store, "pay:1", "running", lease_ms=1)
        scheduler = Scheduler(store, jitter=0, heartbeat=0.5)
        scheduler.handler("pay")(pay)
        with scheduler:
            until(lambda: store.runs("pay:1")[0].status == "success", "the second try", 20)
        assert [(one.status, one.attempt) for one in store.runs("pay:1")] == [("success", 1), ("failed", 2)]
        assert state_of(store, "pay:1").facts.due_ms is None
        assert connection.execute("SELECT * FROM payments").fetchall() == [(1,)]


@pytest.mark.slow
@pytest.mark.parametrize(("ending", "status"), [("commit", "success"), ("rollback", "failed")])
def test_transaction_that_ends_after_its_handler_decides_whether_the_try_remains(tmp_path, ending, status):
    """A handler raises before its transaction has ended if the connection breaks during a slow commit."""

    def pay(ctx):
        with ctx.retry_later(on=OSError, delay="1h"):
            connection.execute("SELECT 1")
            ctx.finish(connection)
            raise OSError

    spy = mock.patch.object(CompletionRequest, "build", autospec=True, side_effect=CompletionRequest.build)
    with place(tmp_path) as url, open_store(url) as store, psycopg.connect(session_url()) as connection:
        store.put_job("pay:1", "pay", At(store.now()))
        scheduler = Scheduler(store, jitter=0, heartbeat=0.5)
        scheduler.handler("pay")(pay)
        with spy as build, scheduler:
            until(lambda: build.called, "the instance to report the failure", 20)
            assert waiting_try(state_of(store, "pay:1"))
            getattr(connection, ending)()
        assert [one.status for one in store.runs("pay:1")] == [status]
        assert bool(waiting_try(state_of(store, "pay:1"))) == (ending == "rollback")
