"""A run fails if Flask's teardown fails to commit its changes, but not for any other error there."""

import sqlite3
from contextlib import closing, suppress
from unittest import mock

import flask
import psycopg
import psycopg2
import pytest
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import event, make_url, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import scoped_session, sessionmaker

from leaselib import Scheduler, StoreError
from leaselib._operations.transactions import writing
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import session_url

TABLE = """
    CREATE TEMPORARY TABLE invoice (
        id integer PRIMARY KEY, original integer REFERENCES invoice (id) DEFERRABLE INITIALLY DEFERRED)"""
REFUSED_AT_COMMIT = "INSERT INTO invoice VALUES (1, 404)"


class Site:
    """A Flask application whose teardown commits `session`."""

    def __init__(self, url="sqlite://"):
        self.app = flask.Flask(__name__)
        self.app.config.update(LEASELIB_URL="memory://", SQLALCHEMY_DATABASE_URI=url)
        db = SQLAlchemy(self.app)
        Jobs(self.app)
        self.scheduler, self.session = self.app.extensions["leaselib"], db.session

        class Invoice(db.Model):
            id = db.Column(db.Integer, primary_key=True)

        self.Invoice = Invoice
        with self.app.app_context():
            self.engine = db.engine
            if url == "sqlite://":
                self.execute("PRAGMA foreign_keys = ON")
            self.execute(TABLE)
            self.session.commit()
        self.tear_down = lambda: self.session.commit()
        self.app.teardown_appcontext(lambda _error: self.tear_down())

    def execute(self, statement):
        return self.session.execute(text(statement))

    def add(self, *ids):
        self.session.add_all(self.Invoice(id=each) for each in ids)

    def saved(self):
        with self.engine.connect() as connection:
            return connection.scalars(text("SELECT id FROM invoice")).all()

    def run(self, function, **options):
        """Run a job, and return the class of each try's error, or None for a success."""
        self.scheduler.handler("bill", **options)(function)
        with Simulation(self.scheduler, raise_errors=False) as simulation:
            name = self.scheduler.enqueue("bill")
            simulation.advance(minutes=10)
            return [run.error and run.error.split(":")[0] for run in reversed(simulation.store.runs(name))]

    def close(self):
        self.engine.dispose()


@pytest.fixture
def site():
    with closing(Site()) as site:
        yield site


def ignore_a_failed_flush(site):
    site.add(1)
    site.session.flush()
    site.session.expunge_all()
    with suppress(IntegrityError):
        site.add(1)
        site.session.flush()


@pytest.mark.parametrize("setup", ["extension", "plain session", "app_context", "test_request_context", "left pushed"])
@pytest.mark.parametrize(
    ("work", "error"),
    [
        (lambda site: site.add(1, 1), "IntegrityError"),
        (lambda site: site.execute(REFUSED_AT_COMMIT), "IntegrityError"),
        (ignore_a_failed_flush, "PendingRollbackError"),
    ],
    ids=["in the flush", "in COMMIT", "after a failed flush"],
)
def test_failed_commit_fails_the_run(site, setup, work, error):
    if setup == "plain session":
        site.session = scoped_session(sessionmaker(site.engine))
    elif setup != "extension":
        site.scheduler = Scheduler("memory://", around=getattr(site.app, setup, None))

    def bill():
        for _ in range(2 if setup == "left pushed" else 0):
            site.app.app_context().push()
        work(site)

    assert (site.run(bill), site.saved()) == ([error], [])


def test_failed_commit_is_alerted(site):
    alerts = []
    site.scheduler.on_problem(lambda _subject, text: alerts.append(text))
    assert site.run(lambda: site.add(1, 1)) == ["IntegrityError"]
    assert "IntegrityError" in alerts[0]


@pytest.mark.parametrize("is_plain", [False, True])
def test_later_try_saves_the_rows_in_a_clean_session(site, is_plain):
    if is_plain:
        site.session = scoped_session(sessionmaker(site.engine))
    batches = iter([(1, 1), (1, 2)])
    assert site.run(lambda: site.add(*next(batches)), retry_on=IntegrityError) == ["IntegrityError", None]
    assert site.saved() == [1, 2]


def test_discard_on_sees_the_error_and_the_sessions_jobs_are_withdrawn(site):
    mails, alerts = [], []
    site.scheduler.handler("mail")(lambda: mails.append("sent"))
    site.scheduler.on_problem(lambda subject, _text: alerts.append(subject))

    def bill():
        site.add(1, 1)
        site.scheduler.enqueue("mail")

    assert site.run(bill, retry_on=Exception, discard_on=IntegrityError) == ["IntegrityError"]
    assert (mails, alerts) == ([], [])


def test_jobs_own_error_stands(site, caplog):
    assert site.run(lambda: (site.add(1, 1), 1 / 0)) == ["ZeroDivisionError"]
    assert "Could not tear down" in caplog.text


def test_failed_flush_before_the_commit_fails_the_run(site):
    site.tear_down = site.session.flush
    assert site.run(lambda: site.add(1, 1)) == ["IntegrityError"]


def test_commit_of_a_note_about_the_failure_does_not_hide_it(site):
    def tear_down():
        try:
            site.session.commit()
        except IntegrityError:
            site.session.rollback()
            site.add(9)
            site.session.commit()
            raise

    site.tear_down = tear_down
    assert (site.run(lambda: site.add(1, 1)), site.saved()) == (["IntegrityError"], [9])


@pytest.mark.parametrize("where", ["listener", "teardown"])
def test_error_after_the_commit_is_only_logged(site, where, caplog):
    def bill():
        site.add(1)
        if where == "listener":
            event.listen(site.session(), "after_commit", lambda _session: 1 / 0)

    def tear_down():
        site.session.commit()
        raise OSError

    site.tear_down = tear_down
    assert (site.run(bill), site.saved()) == ([None], [1])
    assert "Could not tear down" in caplog.text


def test_job_that_cannot_be_stored_after_the_commit_fails_the_run(site):
    def commit_in_an_outage():
        with mock.patch.object(writing, "_write_batch", side_effect=StoreError("It is down.")):
            site.session.commit()

    site.tear_down = commit_in_an_outage
    assert (site.run(lambda: (site.add(1), site.scheduler.enqueue("mail"))), site.saved()) == (["StoreError"], [1])


def test_failed_commit_of_a_listener_is_blamed_on_it(site, caplog):
    site.scheduler.on("success", lambda _event: site.add(1, 1))
    assert site.run(lambda: None) == [None]
    assert "for event 'success' raised an exception" in caplog.text


def terminate(process):
    with psycopg.connect(session_url()) as admin:
        admin.execute("SELECT pg_terminate_backend(%s, 5000)", [process])


@pytest.mark.slow
@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
@pytest.mark.parametrize("ending", ["commit", "rollback", "close"])
@pytest.mark.parametrize("statement", ["SELECT 1", "DELETE FROM invoice", "INSERT INTO invoice VALUES (1)"])
def test_lost_connection_fails_only_a_commit_of_changes(driver, ending, statement, caplog):
    def bill():
        site.execute(statement)
        terminate(site.execute("SELECT pg_backend_pid()").scalar())

    with closing(Site(make_url(session_url()).set(drivername=f"postgresql+{driver}"))) as site:
        site.tear_down = getattr(site.session, ending)
        (error,) = site.run(bill)
    must_fail = ending == "commit" and statement.startswith("INSERT")
    assert (error is not None, "Could not tear down" in caplog.text) == (must_fail, not must_fail)


@pytest.mark.parametrize(
    "driver", [sqlite3, *(pytest.param(each, marks=pytest.mark.slow) for each in (psycopg, psycopg2))]
)
@pytest.mark.parametrize("ending", ["commit", "statement", "commit, then a failed rollback", "failed rollback"])
def test_drivers_own_connection_fails_the_run_only_by_its_commit(site, driver, ending):
    def tear_down():
        site.session.commit()  # The session's success says nothing about the other connection.
        try:
            if ending == "statement":
                connection.cursor().execute(
                    "COMMIT",
                )
            elif ending.startswith("commit"):
                connection.commit()
        finally:
            connection.close()
            if ending.endswith("rollback"):
                connection.rollback()

    connection = driver.connect(":memory:" if driver is sqlite3 else session_url())
    connection.cursor().execute("PRAGMA foreign_keys = ON" if driver is sqlite3 else "SELECT 1")
    connection.cursor().execute(TABLE)
    site.tear_down = tear_down
    (error,) = site.run(lambda: connection.cursor().execute(REFUSED_AT_COMMIT) and None)
    assert (error is None) == (ending == "failed rollback")


@pytest.mark.parametrize(
    "tear_down",
    [
        lambda db: flask.g.never_opened.commit(),
        lambda db: db.commit() if flask.g.get("is_dirty") else db.rollback(),
        lambda db: mock.Mock(**{"commit.side_effect": OSError}).commit(),
    ],
    ids=["no connection", "rollback", "search index"],
)
def test_error_that_only_resembles_a_failed_commit_is_logged(site, tear_down, caplog):
    connection = sqlite3.connect(":memory:")
    connection.close()
    site.tear_down = lambda: tear_down(connection)
    assert site.run(lambda: None) == [None]
    assert "Could not tear down" in caplog.text


WITHOUT_FLASK_SQLALCHEMY = """
import flask
from leaselib import Scheduler
from leaselib.testing import Simulation
from sqlalchemy import create_engine, event, text
from sqlalchemy.orm import scoped_session, sessionmaker

app, engine = flask.Flask("shop"), create_engine("sqlite://")
session = scoped_session(sessionmaker(engine))
session.execute(text("CREATE TABLE invoice (id)"))
session.commit()
event.listen(engine, "commit", lambda connection: 1 / 0)
app.teardown_appcontext(lambda error: session.commit())
scheduler = Scheduler("memory://", around=app.app_context)
scheduler.handler("execute")(lambda statement: session.execute(text(statement)).close())
with Simulation(scheduler, raise_errors=False) as simulation:
    for statement in ("SELECT 1", "INSERT INTO invoice VALUES (1)"):
        name = scheduler.enqueue("execute", kwargs={"statement": statement})
        simulation.advance(minutes=1)
        print(statement.split()[0], simulation.store.runs(name)[0].status)
"""


@pytest.mark.slow
@pytest.mark.system
def test_sessions_are_judged_without_flask_sqlalchemy(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", WITHOUT_FLASK_SQLALCHEMY)
    assert {"SELECT success", "INSERT failed"} <= set(project.run("program.py").splitlines())
