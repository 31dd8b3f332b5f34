"""A call that returns has succeeded, even if the framework's clean-up then fails, unless that was to commit."""

from contextlib import contextmanager
from types import SimpleNamespace

import flask
import pytest
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import text

from leaselib import Scheduler
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import postgres_server


@pytest.fixture(params=["dead connection", "teardown function"])
def site(request, tmp_path):
    """A Flask application whose teardown fails after each call of `work`."""
    app = flask.Flask(__name__)
    app.config.update(LEASELIB_URL="memory://", SQLALCHEMY_DATABASE_URI=f"sqlite:///{tmp_path}/shop.db")
    db, calls = SQLAlchemy(app), []
    Jobs(app)
    with app.app_context():
        engine = db.engine
    if request.param == "teardown function":
        app.teardown_appcontext(lambda error: flask.g.get("has_worked") and 1 / 0)  # Flask then skips `db`'s own.

    def work(argument):
        calls.append(argument)
        flask.g.has_worked = True
        db.session.execute(text("SELECT 1"))
        if request.param == "dead connection":
            db.session.connection().connection.dbapi_connection.close()

    yield SimpleNamespace(app=app, scheduler=app.extensions["leaselib"], work=work, calls=calls)
    # A later context at the same address would inherit a session that is left.
    assert (db.session.registry.registry, engine.pool.checkedout()) == ({}, 0)
    engine.dispose()


@pytest.mark.parametrize("setup", ["extension", "app_context", "test_request_context", "left pushed"])
def test_flask_handler_that_has_returned_is_not_repeated(site, setup, caplog):
    scheduler = (
        site.scheduler if setup == "extension" else Scheduler("memory://", around=getattr(site.app, setup, None))
    )

    @scheduler.handler(retry_on=Exception)
    def mail():
        if setup == "left pushed":
            site.app.app_context().push()
        site.work("mail")
        return "sent"

    with Simulation(scheduler) as simulation:
        name = scheduler.enqueue("mail")
        simulation.advance(minutes=10)
        assert [(run.status, run.result) for run in simulation.store.runs(name)] == [("success", "sent")]
    assert (site.calls, caplog.text.count("Could not tear down")) == (["mail"], 1)


def test_flask_alert_and_listener_that_have_returned_are_not_repeated_or_blamed(site, caplog):
    site.scheduler.on("failed", lambda event: site.work("listener"))
    site.scheduler.on_problem(lambda subject, text: site.work("alert"))
    site.scheduler.handler("mail")(lambda: 1 / 0)
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        site.scheduler.enqueue("mail")
        simulation.advance(minutes=30)
    assert sorted(site.calls) == ["alert", "listener"]
    assert "raised an exception" not in caplog.text


def test_error_on_leaving_the_applications_own_around_fails_the_run(site):
    @contextmanager
    def transaction():
        yield
        raise OSError("The commit failed.")

    site.scheduler.handler("mail", around=transaction)(lambda: site.work("mail"))
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        name = site.scheduler.enqueue("mail")
        simulation.advance(minutes=1)
        assert [run.error for run in simulation.store.runs(name)] == ["OSError: The commit failed."]


DJANGO_PROGRAM = """
import sys
import django
from django.conf import settings
from tests.support.waiting import until

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": sys.argv[1],
                           "NAME": "postgres", "USER": "postgres", "CONN_MAX_AGE": 600}},
    LEASELIB={"URL": "memory://"},
)
django.setup()
from django.db import connection
from leaselib.integrations.django import scheduler

calls = []

def work(name):
    connection.set_autocommit(False)
    connection.cursor().execute("SELECT 1")
    with connection.Database.connect(**connection.get_connection_params()) as other:
        other.execute("SELECT pg_terminate_backend(%s, 5000)", [connection.connection.info.backend_pid])
    calls.append(name)

scheduler.handler("mail", retry_on=Exception)(lambda: work("handler"))
scheduler.handler("broken")(lambda: 1 / 0)
scheduler.on("success", lambda event: work("listener"))
scheduler.on_problem(lambda subject, text: work("alert"))
with scheduler:
    name = scheduler.enqueue("mail")
    scheduler.enqueue("broken")
    until(lambda: len(calls) == 3, "all three calls")
print(*sorted(calls), *[run.status for run in scheduler.store.runs(name)])
"""


@pytest.mark.system
@pytest.mark.slow
def test_django_calls_that_have_returned_survive_a_dead_connection(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", DJANGO_PROGRAM)
    with postgres_server() as database:
        output = project.run("program.py", str(database.port))
    assert "alert handler listener success" in output.splitlines()
    assert "raised an exception" not in output
