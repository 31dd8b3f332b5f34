"""Stored jobs follow the changes of Flask-SQLAlchemy's session, and none vanishes without a trace."""

import contextvars
import gc
import itertools
import sqlite3
import subprocess
import sys
import threading
import weakref
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest import mock

import flask
import psycopg
import pytest
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import event
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import Session, scoped_session, sessionmaker

from leaselib import At, ConfigurationError, Cron, Scheduler, StoreError, open_store
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._operations.transactions import journal, writing
from leaselib._system.hosts import flask_sessions, web_requests
from leaselib.integrations.flask import Jobs
from leaselib.testing import FakeContext, Simulation
from tests.support.records.scripted_records import malformed
from tests.support.records.typed_arguments import TYPED
from tests.support.servers.postgres_servers import postgres_server
from tests.support.servers.redis_servers import RedisServer
from tests.support.waiting import until

TOMORROW = At(datetime.now(UTC) + timedelta(days=1))


class Site:
    def __init__(self, kind, database="sqlite://"):
        self.app = Flask(__name__)
        self.app.config.update(SQLALCHEMY_DATABASE_URI=database, LEASELIB_URL="memory://")
        self.db = SQLAlchemy(self.app)
        if kind == "extension":
            Jobs().init_app(self.app, start=False)
        self.scheduler = self.app.extensions.get("leaselib") or Scheduler("memory://")

        class Order(self.db.Model):
            id = self.db.Column(self.db.Integer, primary_key=True)
            total = self.db.Column(self.db.Integer)

        self.Order = Order

    def execute(self, statement="UPDATE 'order' SET total = 2"):
        self.db.session.execute(self.db.text(statement))

    def stored(self):
        return sorted(job.handler for job in self.scheduler.store.find_jobs())


@pytest.fixture(params=["extension", "plain scheduler"])
def site(request):
    site = Site(request.param)
    with site.app.app_context():
        site.db.create_all()
        site.db.session.add(site.Order(id=1, total=1))
        site.db.session.commit()
        yield site
        site.db.session.remove()
        site.db.engine.dispose()


@pytest.mark.parametrize("until", ["2001-01-01 00:00Z", "soon", timedelta(0), datetime(2001, 1, 1, tzinfo=UTC)])
def test_pause_with_a_wrong_end_stores_no_waiting_job(site, until):
    site.execute()
    name = site.scheduler.enqueue("mail")
    with pytest.raises(ConfigurationError, match=r"in the future|Cannot parse"):
        site.scheduler.pause(name, until=until)
    site.db.session.rollback()
    assert site.stored() == []


def test_typed_arguments_survive_the_wait_for_the_commit(site):
    site.execute()
    enqueued = site.scheduler.enqueue("bill", kwargs=TYPED)
    site.scheduler.put_job("named", "bill", TOMORROW, kwargs=TYPED)
    site.scheduler.reschedule(enqueued, TOMORROW)
    jobs = [*site.scheduler.find_jobs(), site.scheduler.get_job("named"), site.scheduler.view(enqueued)]
    assert site.stored() == []
    site.db.session.commit()
    assert [repr(job.kwargs) for job in (*jobs, *site.scheduler.store.find_jobs())] == [repr(TYPED)] * 6


def discard_a_write(site):
    savepoint = site.db.session.begin_nested()
    site.execute()
    savepoint.rollback()


WITH_UPDATE = "WITH one AS (SELECT 1) UPDATE 'order' SET total = 2"
CHANGES = {
    "added": lambda site: site.db.session.add(site.Order()),
    "flushed": lambda site: (site.db.session.add(site.Order()), site.db.session.flush()),
    "edited": lambda site: setattr(site.db.session.get(site.Order, 1), "total", 2),
    "deleted": lambda site: site.db.session.delete(site.db.session.get(site.Order, 1)),
    "bulk": lambda site: site.db.session.bulk_insert_mappings(site.Order, [{"id": 2}]),
    "text": lambda site: site.execute("\n  delete\nfrom 'order'"),
    "comment": lambda site: site.execute("-- One.\n/* Two. */ UPDATE 'order' SET total = 2"),
    "with": lambda site: (site.execute("BEGIN"), site.execute(WITH_UPDATE)),
    "begin": lambda site: site.db.session.begin(),
    "begin after a savepoint": lambda site: (site.db.session.begin().__enter__(), discard_a_write(site)),
    "savepoint": lambda site: site.db.session.begin_nested(),
    "before a discarded savepoint": lambda site: (site.execute(), discard_a_write(site)),
}
READS = {
    "nothing": lambda site: None,
    "read": lambda site: site.db.session.get(site.Order, 1),
    "same value": lambda site: setattr(site.db.session.get(site.Order, 1), "total", 1),
    "with": lambda site: site.execute("WITH one AS (SELECT replace ('a', 'b', 'c')) SELECT * FROM one"),
    "no row": lambda site: site.execute("DELETE FROM 'order' WHERE id = 404"),
    "discarded savepoint": discard_a_write,
    "read after a commit": lambda site: (site.execute(), site.db.session.commit(), site.db.session.get(site.Order, 1)),
}


@pytest.mark.parametrize("change", CHANGES)
def test_each_kind_of_change_holds_the_job(site, change):
    CHANGES[change](site)
    site.scheduler.enqueue("mail")
    assert site.stored() == []
    site.db.session.commit()
    assert site.stored() == ["mail"]


@pytest.mark.parametrize("read", READS)
def test_session_without_changes_holds_no_job(site, read):
    READS[read](site)
    site.scheduler.enqueue("mail")
    assert site.stored() == ["mail"]


def test_savepoint_withdraws_only_its_own_jobs_and_names_them(site, caplog):
    site.execute()
    kept = site.scheduler.enqueue("kept")
    savepoint = site.db.session.begin_nested()
    withdrawn = site.scheduler.enqueue("withdrawn")
    savepoint.rollback()
    site.db.session.commit()
    assert site.stored() == ["kept"]
    (record,) = caplog.records
    assert (record.levelname, withdrawn in record.message, kept in record.message) == ("WARNING", True, False)


def test_rollback_of_many_jobs_logs_one_short_warning_without_arguments(site, caplog):
    site.execute()
    for _ in range(25):
        site.scheduler.enqueue("mail", kwargs={"token": "secret"})
    site.db.session.rollback()
    (message,) = caplog.messages
    assert (message.count("'mail:"), "and 15 more" in message, "secret" in message) == (10, True, False)


def test_failed_commit_withdraws_the_job(site, caplog):
    site.db.session.add(site.Order(id=1))
    name = site.scheduler.enqueue("mail")
    with pytest.raises(IntegrityError):
        site.db.session.commit()
    site.db.session.rollback()
    assert (site.stored(), caplog.text.count(name)) == ([], 1)


def test_commit_that_the_database_refuses_withdraws_the_job(site):
    site.execute("PRAGMA foreign_keys = ON")
    site.execute("CREATE TABLE lines (order_id REFERENCES 'order' DEFERRABLE INITIALLY DEFERRED)")
    with site.app.app_context():
        site.execute("INSERT INTO lines VALUES (99)")
        site.scheduler.enqueue("mail")
        with pytest.raises(IntegrityError):
            site.db.session.commit()
    assert site.stored() == []


def in_a_thread(function):
    """Call a function outside the fixture's application context, as a server does."""
    thread = threading.Thread(target=contextvars.Context().run, args=[function])
    thread.start()
    thread.join()


def refuse_in_an_except_block(site):
    try:
        raise LookupError
    except LookupError:
        site.scheduler.enqueue("mail")


ENDINGS = {
    "return": lambda site: "",
    "form": lambda site: ("", 422),
    "abort": lambda site: flask.abort(403),
    "crash": lambda site: 1 / 0,
    "close": lambda site: site.db.session.close() or "",
    "remove": lambda site: site.db.session.remove() or "",
    "except block": lambda site: refuse_in_an_except_block(site) or "",
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_request_without_a_commit_stores_no_job_and_logs_both_remedies(site, ending, caplog):
    names = []

    @site.app.post("/")
    def view():
        site.execute()
        names.append(site.scheduler.enqueue("mail"))
        return ENDINGS[ending](site)

    in_a_thread(partial(site.app.test_client().post, "/"))
    (record,) = [record for record in caplog.records if record.name.startswith("leaselib")]
    assert (site.stored(), record.levelname) == ([], "ERROR")
    assert all(text in record.message for text in (*names, "db.session.commit()", "db.session.rollback()"))


@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_checkpoint_follows_the_session(site, ending):
    context = FakeContext()
    context.checkpoint("first")
    site.execute()
    context.checkpoint("second")
    assert context.checkpoints == ["first"]
    getattr(site.db.session, ending)()
    assert context.checkpoints == (["first", "second"] if ending == "commit" else ["first"])


@pytest.mark.parametrize("ending", ["commit", "rollback"])
def test_reset_of_the_checkpoint_outlasts_any_end_of_the_session(site, ending):
    context = FakeContext()
    context.checkpoint("first")
    site.execute()
    context.checkpoint("second")
    context.checkpoint(None, flush=True)
    getattr(site.db.session, ending)()
    assert (context.checkpoints[-1], "second" in context.checkpoints) == (None, False)


def test_loop_that_assigns_the_same_values_compares_each_object_once_and_sees_a_later_edit(site):
    site.db.session.add_all(site.Order(id=number, total=1) for number in range(2, 151))
    site.db.session.commit()
    orders = site.db.session.scalars(site.db.select(site.Order)).all()
    with mock.patch.object(Session, "is_modified", autospec=True, side_effect=Session.is_modified) as compare:
        for order in orders:
            order.total = 1
            site.scheduler.enqueue("mail")
    orders[0].total = 2
    site.scheduler.enqueue("waits")
    assert (compare.call_count, site.stored()) == (150, ["mail"] * 150)


ON_POSTGRESQL = {
    "CALL place_order()": True,
    "SELECT new_order()": True,
    "WITH new AS (INSERT INTO orders VALUES (2) RETURNING id) SELECT * FROM new": True,
    "TRUNCATE orders": True,
    "SELECT * FROM orders FOR UPDATE": False,
    "SELECT nextval('numbers')": False,
    "DELETE FROM orders WHERE id = 404": False,
    "WITH one AS (SELECT 'update it') SELECT * FROM one": False,
    "SELECT * FROM orders FOR UPDATE | DELETE FROM orders WHERE id = 404": True,
    "SAVEPOINT own | SELECT new_order() | ROLLBACK TO own | DELETE FROM orders WHERE id = 404": True,
    "INSERT INTO orders VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1 WHERE false": True,
    "DELETE FROM orders WHERE id = 404 | CALL place_order()": True,
    "DELETE FROM orders WHERE id = 404 | SELECT new_order()": True,
    "SELECT new_order() | DELETE FROM orders WHERE id = 404": True,
    "DELETE FROM orders WHERE id = 404 | TRUNCATE orders": True,
    "SELECT * FROM orders FOR UPDATE | DELETE FROM orders WHERE id = 404 | CALL place_order()": True,
    "INSERT INTO orders VALUES (1) ON CONFLICT DO NOTHING": False,
    "INSERT INTO orders VALUES (1) ON CONFLICT DO NOTHING | SELECT new_order()": True,
    "SELECT * FROM orders FOR UPDATE | DELETE FROM orders WHERE id = 404 | SELECT new_order()": True,
    "SELECT nextval('numbers') | DELETE FROM orders WHERE id = 404 | TRUNCATE orders": True,
    "SAVEPOINT own; SELECT new_order(); ROLLBACK TO own": False,
}


@pytest.mark.slow
@pytest.mark.system
def test_postgresql_is_asked_whether_the_session_has_written(subtests):
    with postgres_server() as server:
        server.sql(
            "CREATE TABLE orders AS SELECT 1 AS id; CREATE UNIQUE INDEX ON orders (id); CREATE SEQUENCE numbers",
            "CREATE PROCEDURE place_order() LANGUAGE sql AS 'INSERT INTO orders VALUES (2)'",
            "CREATE FUNCTION new_order() RETURNS int LANGUAGE sql AS 'INSERT INTO orders VALUES (2) RETURNING id'",
        )
        for driver, (statement, waits) in itertools.product(["psycopg", "psycopg2"], ON_POSTGRESQL.items()):
            site = Site("plain scheduler", f"postgresql+{driver}://postgres@127.0.0.1:{server.port}/postgres")
            with subtests.test(f"{driver}: {statement}"), site.app.app_context():
                for each in statement.split(" | "):
                    site.execute(each)
                site.scheduler.enqueue("mail")
                stored = site.stored()
                site.db.session.rollback()
                site.db.engine.dispose()
                assert stored == ([] if waits else ["mail"])

        site = Site("plain scheduler", f"postgresql+psycopg://postgres@127.0.0.1:{server.port}/postgres")
        with site.app.app_context():
            with subtests.test("inside a fixture's transaction"), site.db.engine.connect() as outer, outer.begin():
                session = scoped_session(sessionmaker(bind=outer, join_transaction_mode="create_savepoint"))
                with mock.patch.object(site.db, "session", session):
                    site.execute("INSERT INTO orders VALUES (2)")
                    session.commit()
                    site.execute("SELECT * FROM orders")
                    site.scheduler.enqueue("mail")
                    session.remove()
                assert site.stored() == ["mail"]
            with subtests.test("after the connection is lost"):
                process = site.db.session.scalar(site.db.text("SELECT pg_backend_pid()"))
                server.sql(f"SELECT pg_terminate_backend({process})")
                until(lambda: not server.sql(f"SELECT pid FROM pg_stat_activity WHERE pid = {process}"))
                site.scheduler.enqueue("notice")
                site.db.session().invalidate()
                assert "notice" in site.stored()
            site.db.engine.dispose()


def test_second_bind_to_the_same_file_keeps_what_follows_the_last_write(tmp_path):
    app, url = Flask(__name__), f"sqlite:///{tmp_path}/shop.db"
    app.config.update(SQLALCHEMY_DATABASE_URI=url, SQLALCHEMY_BINDS={"reader": url})
    db, scheduler = SQLAlchemy(app), Scheduler(url)
    scheduler.put_job("remind", "mail", TOMORROW)
    with closing(scheduler.store), app.app_context():
        db.session.execute(db.text("CREATE TABLE orders (id)"))
        for number in range(8):  # The order of the two commits varies.
            db.session.execute(db.text("SELECT 1"), bind_arguments={"bind": db.engines["reader"]})
            db.session.execute(db.text("INSERT INTO orders VALUES (1)"))
            scheduler.reschedule("remind", At(TOMORROW.when + timedelta(days=1 + number)))
            db.session.commit()
        assert len(scheduler.store.audit_log()) == 8
        for engine in db.engines.values():
            engine.dispose()


def test_job_is_not_committed_ahead_of_the_rows_of_another_database(tmp_path):
    app, url = Flask(__name__), f"sqlite:///{tmp_path}/shop.db"
    app.config.update(SQLALCHEMY_DATABASE_URI=url, SQLALCHEMY_BINDS={"books": f"sqlite:///{tmp_path}/books.db"})
    db, scheduler = SQLAlchemy(app), Scheduler(url)
    with closing(scheduler.store), app.app_context():
        event.listen(db.engines["books"], "commit", lambda _connection: 1 / 0)
        for _ in range(10):  # The order of the two commits varies.
            for engine in db.engines.values():
                for statement in ("CREATE TABLE IF NOT EXISTS orders (id)", "INSERT INTO orders VALUES (1)"):
                    db.session.execute(db.text(statement), bind_arguments={"bind": engine})
            scheduler.enqueue("mail")
            with pytest.raises(ZeroDivisionError):
                db.session.commit()
            db.session().invalidate()
        assert list(scheduler.find_jobs()) == []
        for engine in db.engines.values():
            engine.dispose()


def test_job_waits_for_a_commit_in_teardown_appcontext(site):
    before_commit = []

    @site.app.post("/")
    def view():
        site.execute()
        return site.scheduler.enqueue("mail")

    @site.app.teardown_appcontext
    def commit(_error):
        before_commit.append(site.stored())
        site.db.session.commit()

    in_a_thread(partial(site.app.test_client().post, "/"))
    assert (before_commit, site.stored()) == ([[]], ["mail"])


@pytest.mark.parametrize("fails", [False, True])
def test_request_context_for_rendering_decides_nothing(site, fails):
    site.execute()
    site.scheduler.enqueue("mail")
    with suppress(ValueError), site.app.test_request_context():
        if fails:
            raise ValueError
    assert site.stored() == []
    site.db.session.commit()
    assert site.stored() == ["mail"]


def test_calls_act_at_once_again_after_the_session_is_removed(site):
    site.execute()
    site.scheduler.enqueue("first")
    site.db.session.remove()
    site.scheduler.enqueue("second")
    assert site.stored() == ["second"]


def test_job_of_a_context_whose_teardown_fails_is_named(site, caplog):
    def fail(_error):
        raise OSError

    failing = mock.patch.object(site.app, "teardown_appcontext_funcs", [*site.app.teardown_appcontext_funcs, fail])
    with failing, suppress(OSError), site.app.app_context():
        site.execute()
        name, session = site.scheduler.enqueue("mail"), site.db.session()
    gc.collect()
    session.close()
    assert (site.stored(), caplog.text.count(name)) == ([], 1)


def test_jobs_of_a_commit_take_one_check_and_one_write(site):
    store = site.scheduler.store
    store.machine_clock = False  # As for a server, whose time can be estimated.
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send_batch:
        site.execute()
        for _ in range(5):
            site.scheduler.enqueue("mail")
        site.db.session.commit()
    assert (send_batch.call_count, site.stored()) == (2, ["mail"] * 5)


@pytest.mark.parametrize("ending", ["commit", "rollback", "close"])
def test_job_that_is_written_on_the_sessions_connection_stays_there(tmp_path, ending, caplog):
    app, url = Flask(__name__), f"sqlite:///{tmp_path}/shop.db"
    app.config["SQLALCHEMY_DATABASE_URI"] = url
    db, scheduler = SQLAlchemy(app), Scheduler(url)
    with closing(scheduler.store), app.app_context():
        scheduler.store.ping()
        for name in ("moved", "cancelled"):
            scheduler.put_job(name, "mail", TOMORROW, connection=db.session.connection())
        scheduler.cancel("cancelled")
        assert scheduler.run_now("moved") == "queued"
        assert [job.name for job in scheduler.find_jobs(due_before="1h")] == ["moved"]
        getattr(db.session, ending)()
        assert [job.name for job in scheduler.find_jobs()] == (["moved"] if ending == "commit" else [])
        db.engine.dispose()
    assert ("'moved'" in caplog.text) == (ending != "commit")


def test_sessions_leave_no_listener_on_a_connection_that_outlives_them(site):
    with site.db.engine.connect() as connection:
        for _ in range(3):
            with Session(connection) as session:
                session.execute(site.db.text("SELECT 1"))
        assert len(connection.dispatch.after_cursor_execute) == len(connection.dispatch.commit) == 0


SCRIPT = """
import os, sys
from leaselib import Scheduler

scheduler = Scheduler(sys.argv[1])  # It precedes Flask's import, so it misses the start of the transaction.

from flask import Flask
from flask_sqlalchemy import SQLAlchemy

app = Flask("shop")
app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite://"
db = SQLAlchemy(app)
app.app_context().push()
db.session.execute(db.text("CREATE TABLE orders (id)"))
db.session.execute(db.text("INSERT INTO orders VALUES (1)"))
print(scheduler.enqueue("mail"), flush=True)
if os.fork():
    os.wait()
else:
    scheduler.enqueue("child")
"""


@pytest.mark.slow
@pytest.mark.system
def test_job_that_waits_at_exit_is_named_once_and_a_forked_child_does_not_wait(tmp_path):
    url = f"sqlite:///{tmp_path}/jobs.db"
    script = subprocess.run([sys.executable, "-c", SCRIPT, url], capture_output=True, text=True, check=True)
    assert script.stderr.count(script.stdout.strip()) == 1
    assert "neither a commit nor a rollback" in script.stderr
    store = open_store(url)
    assert [job.handler for job in store.find_jobs()] == ["child"]
    store.close()


@pytest.mark.parametrize("error", [None, ValueError()], ids=["returns", "raises"])
def test_thread_with_a_copy_of_g_decides_nothing(site, error):
    site.execute()
    site.scheduler.enqueue("mail")
    copied = dict(vars(flask.g))

    def side_task():  # Flask-Executor starts its tasks in this way.
        with suppress(ValueError), site.app.app_context():
            vars(flask.g).update(copied)
            if error:
                raise error

    in_a_thread(side_task)
    assert site.stored() == []
    site.db.session.commit()
    assert site.stored() == ["mail"]


def test_loop_that_edits_rows_searches_the_session_once(site):
    site.db.session.add_all(site.Order(id=number, total=1) for number in range(2, 20))
    site.db.session.commit()
    with mock.patch.object(Session, "dirty", property(search := mock.Mock(wraps=Session.dirty.fget))):
        for order in site.db.session.scalars(site.db.select(site.Order)).all():
            order.total = 2
            site.scheduler.enqueue("mail")
    assert (search.call_count, site.stored()) == (1, [])


def test_session_that_a_fixture_has_replaced_is_not_followed(site):
    with Session(site.db.engine) as plain, mock.patch.object(site.db, "session", plain):
        site.scheduler.enqueue("mail", connection=plain.connection())
    assert site.stored() == ["mail"]


def test_response_that_every_request_returns_gets_one_callback(site):
    response = site.app.response_class("ok")
    site.app.get("/")(lambda: response)
    with site.scheduler, mock.patch.object(response, "call_on_close", wraps=response.call_on_close) as call_on_close:
        for _ in range(3):
            site.app.test_client().get("/").close()
            assert not web_requests.is_open()
    assert call_on_close.call_count == 1


@pytest.mark.parametrize("is_valid", [True, False])
def test_get_or_create_follows_its_commit(site, is_valid):
    try:
        raise LookupError
    except LookupError:
        site.db.session.add(site.Order(id=2 if is_valid else 1))
        site.scheduler.enqueue("welcome")
    try:
        site.db.session.commit()
    except IntegrityError:
        site.scheduler.enqueue("report")
        site.db.session.rollback()
    assert site.stored() == (["welcome"] if is_valid else ["report"])


def test_commit_keeps_its_jobs_although_a_listener_raises(site):
    def update_index(_session):
        site.scheduler.enqueue("index")
        raise OSError

    with suppress(OSError), site.app.app_context():
        event.listen(site.db.session(), "after_commit", update_index)
        site.execute()
        site.scheduler.enqueue("mail")
        site.db.session.commit()
    assert site.stored() == ["index", "mail"]


def test_commit_in_a_teardown_after_a_server_error_stores_the_job(site):
    site.app.teardown_appcontext(lambda _error: site.db.session.commit())

    @site.app.post("/")
    def view():
        site.execute()
        site.scheduler.enqueue("mail")
        return "", 503

    in_a_thread(partial(site.app.test_client().post, "/"))
    assert site.stored() == ["mail"]


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
def test_full_redis_raises_before_the_commit_but_accepts_a_deletion(site, call):
    with RedisServer() as server, closing(open_store(server.url())) as store:
        scheduler = Scheduler(store)
        scheduler.put_job("old", "mail", TOMORROW)
        server.client().config_set("maxmemory", "1")
        site.execute()
        with pytest.raises(StoreError, match="full"):
            create_job(scheduler, call)
        scheduler.delete_job("old")
        site.db.session.commit()
        assert list(store.find_jobs()) == []


@pytest.mark.parametrize("status", [200, 500])
@pytest.mark.parametrize(("ending", "expected"), [("commit", ["mail"]), ("rollback", [])])
def test_sub_request_decides_nothing(site, status, ending, expected):
    site.app.get("/style.css")(lambda: ("", status))
    site.execute()
    site.scheduler.enqueue("mail")
    site.app.test_client().get("/style.css")
    assert site.stored() == []
    getattr(site.db.session, ending)()
    assert site.stored() == expected


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
def test_store_that_only_answers_reads_raises_before_the_commit(site, call):
    store = site.scheduler.store
    send_batch = store.send_batch

    def read_only(requests, timeout):
        if any(getattr(request, "write", False) for request in requests):
            raise StoreError("It is read-only.")
        return send_batch(requests, timeout)

    site.execute()
    with mock.patch.object(store, "send_batch", read_only), pytest.raises(StoreError, match="read-only"):
        create_job(site.scheduler, call)


def create_job(scheduler, call):
    return scheduler.enqueue("mail") if call == "enqueue" else scheduler.put_job("new", "mail", TOMORROW)


@pytest.mark.slow
@pytest.mark.parametrize("call", ["enqueue", "put_job"])
def test_locked_sqlite_store_raises_before_the_commit(site, call, tmp_path):
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db")
    scheduler.store.probe()
    with closing(scheduler.store), closing(sqlite3.connect(tmp_path / "jobs.db")) as other:
        other.execute("BEGIN IMMEDIATE")
        site.execute()
        with pytest.raises(StoreError, match="locked"):
            create_job(scheduler, call)


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
@pytest.mark.parametrize("database", ["sqlite:///{}/app.db", "sqlite:///file:{}/app.db?uri=true"])
@pytest.mark.parametrize("change", ["added", "flushed", "no row", "flushed before the sessions were watched"])
def test_call_does_not_wait_for_the_lock_of_its_own_session_on_a_shared_file(call, database, change, tmp_path):
    site = Site("plain scheduler", database.format(tmp_path))
    scheduler = Scheduler(f"sqlite:///{tmp_path}/app.db")
    with closing(scheduler.store), site.app.app_context():
        site.db.create_all()
        (READS[change] if change in READS else CHANGES[change.split()[0]])(site)
        if change.endswith("watched"):
            del site.db.session.info[flask_sessions._KEY]
        create_job(scheduler, call)
        site.db.session.commit()
        assert [job.handler for job in scheduler.store.find_jobs()] == ["mail"]
        site.db.engine.dispose()


def refuse_an_insert(site):
    with suppress(IntegrityError), site.db.session.begin_nested():
        site.execute("INSERT INTO 'order' (id) VALUES (1), (1)")


def read_in(begin, site):
    event.listen(site.db.engine, "begin", lambda connection: connection.exec_driver_sql(begin))
    site.db.session.get(site.Order, 1)


LOCKS = {
    "refused insert": refuse_an_insert,
    "statement": lambda site: site.execute("BEGIN IMMEDIATE"),
    "listener": partial(read_in, "BEGIN IMMEDIATE"),
    "exclusive": partial(read_in, "BEGIN EXCLUSIVE"),
    "new table": lambda site: (site.execute("BEGIN"), site.execute("CREATE TABLE notes (id)")),
    "none": partial(read_in, "BEGIN"),
}


@pytest.mark.parametrize("call", ["enqueue", "put_job"])
@pytest.mark.parametrize("lock", LOCKS)
@pytest.mark.parametrize("file", ["app.db", "jobs.db"])
def test_session_without_changes_is_followed_only_while_it_locks_the_stores_file(call, lock, file, tmp_path):
    site = Site("plain scheduler", f"sqlite:///{tmp_path}/app.db")
    site.scheduler = Scheduler(f"sqlite:///{tmp_path}/{file}")
    with closing(site.scheduler.store), site.app.app_context():
        site.db.create_all()
        site.scheduler.store.ping()
        LOCKS[lock](site)
        create_job(site.scheduler, call)
        before_commit = site.stored()
        site.db.session.commit()
        site.db.engine.dispose()
        assert before_commit == ([] if file == "app.db" and lock != "none" else ["mail"])
        assert site.stored() == ["mail"]


def test_transaction_that_began_unwatched_is_followed_without_the_newest_names_of_sqlalchemy(site, monkeypatch):
    monkeypatch.delattr("sqlalchemy.orm.SessionTransaction.connections", raising=False)
    site.execute()
    site.db.session.info.pop(flask_sessions._KEY)
    site.scheduler.enqueue("mail")
    site.db.session.rollback()
    assert site.stored() == []


@pytest.mark.parametrize("join", ["connection", "pause", "pause in the block"])
def test_rollback_of_a_savepoint_without_statements_undoes_the_change_of_a_job_that_has_joined(join, tmp_path):
    site = Site("plain scheduler", f"sqlite:///{tmp_path}/app.db")
    scheduler, session = Scheduler(f"sqlite:///{tmp_path}/app.db"), site.db.session
    with closing(scheduler.store), site.app.app_context():
        site.db.create_all()
        scheduler.put_job("remind", "mail", TOMORROW)
        CHANGES["flushed"](site)
        if join == "connection":
            scheduler.put_job("remind", "mail", TOMORROW, paused=True, connection=session.connection())
        elif join == "pause":
            scheduler.pause("remind")
        savepoint = session.begin_nested()
        if join == "pause in the block":
            scheduler.pause("remind")
        scheduler.delete_job("remind")
        savepoint.rollback()
        session.commit()
        assert scheduler.store.get_job("remind").paused
        site.db.engine.dispose()


STORE_WRITES = {
    "put_job": lambda store, **joined: store.put_job("new", "mail", TOMORROW, **joined),
    "put_jobs": lambda store, **joined: store.put_jobs([("new", "mail", TOMORROW)], **joined),
    "delete_job": lambda store, **joined: store.delete_job("waiting", **joined),
    "pause": lambda store, **joined: store.pause("waiting", **joined),
    "resume": lambda store, **joined: store.resume("paused", **joined),
    "pause of a handler": lambda store, **joined: store.pause(handler="mail", **joined),
    "resume of a handler": lambda store, **joined: store.resume(handler="report", **joined),
}


@pytest.mark.parametrize("write", STORE_WRITES)
def test_rollback_of_a_savepoint_without_statements_undoes_a_write_of_the_store_on_its_connection(write, tmp_path):
    site = Site("plain scheduler", f"sqlite:///{tmp_path}/app.db")
    store, session = open_store(f"sqlite:///{tmp_path}/app.db"), site.db.session
    with closing(store), site.app.app_context():
        site.db.create_all()
        store.put_job("waiting", "mail", TOMORROW)
        store.put_job("paused", "report", TOMORROW, paused=True)
        store.pause(handler="report")
        before = list(store.find_jobs()), store.paused_handlers()
        CHANGES["flushed"](site)
        connection = session.connection()
        savepoint = session.begin_nested()
        assert STORE_WRITES[write](store, connection=connection)
        savepoint.rollback()
        session.commit()
        assert (list(store.find_jobs()), store.paused_handlers()) == before
        site.db.engine.dispose()


@pytest.mark.slow
@pytest.mark.parametrize("call", ["enqueue", "put_job"])
def test_check_on_postgresql_waits_for_no_row_and_notices_a_read_only_database(site, call):
    with postgres_server() as server:
        url = f"postgresql://postgres@127.0.0.1:{server.port}/postgres"
        scheduler = Scheduler(url)
        change = partial(scheduler.put_job, "new", "mail", TOMORROW)
        if call == "enqueue":
            change = partial(scheduler.enqueue, "mail")
        scheduler.store.probe()
        with closing(scheduler.store), psycopg.connect(url) as other:
            other.execute("UPDATE leaselib.namespaces SET epoch = epoch")  # It stays locked until the block ends.
            site.execute()
            change()
            site.db.session.rollback()
            other.execute("ALTER DATABASE postgres SET default_transaction_read_only = on")
        site.execute()
        with closing(scheduler.store), pytest.raises(StoreError, match="read-only"):
            change()


def test_no_signal_holds_a_receiver_weakly(site):
    """blinker's cleanup of a weak reference can print a traceback while Python exits."""
    web_requests.watch()
    receivers = []
    for signal in vars(flask.signals).values():
        receivers += getattr(signal, "receivers", {}).values()
    assert web_requests.begin in receivers
    weakly_held = [receiver() for receiver in receivers if isinstance(receiver, weakref.ref)]
    assert [function for function in weakly_held if function.__module__.startswith("leaselib")] == []


def test_put_of_a_withdrawn_run_is_ignored_at_the_commit(site):
    calls = []

    @site.scheduler.handler
    def poll():
        calls.append(1)
        with site.app.app_context():
            site.execute()
            site.scheduler.put_job("poll", "poll", TOMORROW)
            contextvars.Context().run(site.scheduler.store.delete_job, "poll")
            site.db.session.commit()

    with Simulation(site.scheduler, at=TOMORROW.when - timedelta(days=1)) as simulation:
        site.scheduler.put_job("poll", "poll", At(simulation.now))
        simulation.advance(days=2)
    assert calls == [1]


def test_save_in_a_session_does_not_repeat_an_early_start(site):
    calls = []
    site.scheduler.handler("mail")(lambda: calls.append(1))
    with Simulation(site.scheduler, at=TOMORROW.when - timedelta(days=1)) as simulation:
        for _ in range(2):
            site.execute()
            site.scheduler.put_job("mail", "mail", TOMORROW)
            site.scheduler.run_now("mail")
            site.db.session.commit()
            simulation.advance(hours=1)
        simulation.advance(days=2)
    assert calls == [1]


def test_cancel_of_a_job_that_the_session_has_deleted_waits_too(site):
    site.scheduler.put_job("remind", "mail", TOMORROW)
    site.execute()
    site.scheduler.delete_job("remind")
    assert site.scheduler.cancel("remind") == []
    site.db.session.rollback()
    assert site.stored() == ["mail"]


def test_pause_in_a_session_that_has_only_read_takes_no_lock_on_a_shared_file(tmp_path):
    url = f"sqlite:///{tmp_path}/app.db"
    site, scheduler = Site("plain scheduler", url), Scheduler(url)
    scheduler.put_job("remind", "mail", TOMORROW)
    with closing(scheduler.store), site.app.app_context():
        site.execute("BEGIN")
        site.execute("SELECT 1")
        scheduler.pause("remind")
        with closing(open_store(url)) as other_process:
            is_paused = other_process.get_job("remind").paused
        site.db.session.remove()
        site.db.engine.dispose()
    assert is_paused


@pytest.mark.parametrize(("step", "is_named"), [("_write_batch", True), ("_finish_batch", False)])
def test_exit_during_a_commit_is_logged_only_if_a_job_is_still_unwritten(site, caplog, step, is_named):
    original = getattr(writing, step)

    def exit_first(*args, **kwargs):
        writing.report_cut_off([threading.current_thread()])
        return original(*args, **kwargs)

    site.execute()
    name = site.scheduler.enqueue("mail")
    with mock.patch.object(writing, step, exit_first):
        site.db.session.commit()
    assert [name in message for message in caplog.messages] == ([True] if is_named else [])


def test_run_now_of_a_recurring_job_does_not_wait_for_the_commit(site):
    with Simulation(site.scheduler) as simulation:
        calls = []
        site.scheduler.handler("sync")(lambda: calls.append("sync"))
        site.scheduler.put_job("sync", "sync", Cron("0 0 1 1 *"))
        simulation.advance(5)
        site.execute()
        assert site.scheduler.run_now("sync") == "won"
        site.db.session.rollback()
        simulation.advance(5)
    assert calls == ["sync"]


def test_puts_that_change_nothing_write_nothing_at_the_commit(site):
    store = site.scheduler.store
    site.scheduler.put_job("remind", "mail", TOMORROW)
    site.execute()
    for _ in range(2):
        site.scheduler.put_job("remind", "mail", TOMORROW)
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send_batch:
        site.db.session.commit()
    requests = [request for call in send_batch.call_args_list for request in call.args[0]]
    assert (bool(requests), [each for each in requests if isinstance(each, UpdateJobMetadata)]) == (True, [])


def test_job_that_becomes_malformed_while_its_change_waits_shows_its_error(site):
    site.scheduler.put_job("remind", "mail", TOMORROW)
    site.execute()
    site.scheduler.delete_job("remind")
    error = malformed("remind")
    assert journal.OwnChanges(site.scheduler.store._bind()).apply({"remind": error}, 0) == {"remind": error}


@pytest.mark.parametrize("has_arrived", [False, True], ids=["lost request", "lost reply"])
def test_retry_at_the_commit_writes_the_changes_of_a_job_only_if_they_are_missing(site, has_arrived):
    store, updates = site.scheduler.store, []
    send_batch = store.send_batch

    def fail_first_update(requests, *args, **kwargs):
        if any(isinstance(each, UpdateJobMetadata) for each in requests):
            updates.append(requests)
            if len(updates) == 1:
                if has_arrived:
                    send_batch(requests, *args, **kwargs)
                raise StoreError("The connection was lost.", transient=True)
        return send_batch(requests, *args, **kwargs)

    site.execute()
    for version in (1, 2):
        site.scheduler.put_job("remind", "mail", TOMORROW, kwargs={"v": version})
    with mock.patch.object(store, "send_batch", fail_first_update):
        site.db.session.commit()
    assert (len(updates), store.get_job("remind").kwargs) == (1 if has_arrived else 2, {"v": 2})
