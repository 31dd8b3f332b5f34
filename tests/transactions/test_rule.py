"""Run the table of the rule, and the tests of the last write, in each setup of a site."""

import re
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import make_url

from leaselib import open_store
from leaselib._monitoring.reports.display import FINDING_LABELS
from leaselib.cli._application_database import check_transactions
from tests.support.hosts.web import Project
from tests.support.plugins import nested
from tests.support.servers import postgres_servers, redis_servers

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(300)]

ON_POSTGRESQL = ["django-postgres", "django-pgbouncer", "flask-postgres", "flask-pgbouncer", "flask-psycopg2"]
SETUPS = [*ON_POSTGRESQL, *(f"{host}-{kind}" for host in ("django", "flask") for kind in ("file", "separate", "redis"))]


@pytest.fixture
def project(tmp_path, setup):
    """A project whose store is its database, except in the setups `separate` and `redis`."""
    project = Project(tmp_path)
    host, kind = setup.split("-")
    database = store = f"sqlite:///{tmp_path}/shop.db"
    with ExitStack() as stack:
        if kind == "separate":
            store = f"sqlite:///{tmp_path}/jobs.db"
        elif kind == "redis":
            store = stack.enter_context(redis_servers.RedisServer()).url()
        elif kind != "file":
            project.server = server = stack.enter_context(postgres_servers.postgres_server())
            project.environment["SHOP_ADMIN"] = server.url()
            port = (
                stack.enter_context(postgres_servers.pgbouncer(server, 8)).port if kind == "pgbouncer" else server.port
            )
            driver = "psycopg2" if kind == "psycopg2" else "psycopg"
            database = store = f"postgresql+{driver}://postgres@127.0.0.1:{port}/postgres"
        if kind == "pool":  # Its connections are proxies.
            project.environment["SHOP_ENGINE"] = "dj_db_conn_pool.backends.postgresql"
        project.environment.update(SHOP_HOST=host, SHOP_DATABASE=database, SHOP_STORE=store)
        yield project


def run(subtests, project, name):
    project.write("tests_of_shop.py", Path(__file__).with_name(name).read_text("utf-8"))
    nested.run_pytest(subtests, project, "tests_of_shop.py")


@pytest.mark.parametrize("setup", SETUPS)
def test_single_calls(project, subtests):
    project.environment["SHOP_CALLS"] = "singles"
    run(subtests, project, "rule_table.py")


@pytest.mark.parametrize("setup", SETUPS)
def test_pairs_of_calls(project, subtests):
    project.environment["SHOP_CALLS"] = "pairs"
    run(subtests, project, "rule_table.py")


@pytest.mark.parametrize("setup", [*ON_POSTGRESQL, "django-pool"])
def test_last_write(project, subtests):
    run(subtests, project, "last_write.py")
    assert "s3cret" not in (project.server.folder / "postgres.log").read_text()


CHECK = """
from leaselib import Scheduler
from leaselib.cli import run_command
from tests.transactions.sites import open_site

with open_site() as site:
    scheduler = Scheduler(site.store_url)
    scheduler.store.ping()
    run_command(["check"], site.store_url, scheduler=scheduler)
"""


@pytest.mark.parametrize("setup", SETUPS)
def test_check_says_whether_jobs_commit_with_the_rows(project, setup):
    project.write("check.py", CHECK)
    lines = project.run("check.py").splitlines()
    (line,) = [line for line in lines if re.match(r"\w+ +transactions ", line)]
    if setup.endswith(("separate", "redis")):
        assert re.match(r"warning .* a crash can lose one; .* set LEASELIB", line)
        assert "Switching stores" in lines[lines.index(line) + 1]
    else:
        assert re.match(r"ok .* jobs commit with the application's rows", line)


@pytest.mark.parametrize("setup", ["django-postgres"])
def test_check_warns_if_django_gets_serializable_from_its_role(project):
    project.write("check.py", CHECK)
    project.server.sql("ALTER ROLE postgres SET default_transaction_isolation = serializable")
    assert re.search(r"warning +transactions +at SERIALIZABLE, only enqueue", project.run("check.py"))


FLASK_OPTIONS = [
    ({"engine_options": {"isolation_level": "REPEATABLE READ"}}, "ok: jobs commit with"),
    ({"engine_options": {"isolation_level": "SERIALIZABLE"}}, "warning: at SERIALIZABLE"),
    ({"engine_options": {"execution_options": {"isolation_level": "SERIALIZABLE"}}}, "warning: at SERIALIZABLE"),
    ({"engine_options": {"isolation_level": "AUTOCOMMIT"}}, "warning: the engine has the isolation level AUTOCOMMIT"),
    ({"session_options": {"twophase": True}}, "warning: db.session has twophase=True"),
    ({"engine_options": {"connect_args": {"options": "-c unknown=1"}}}, "warning: the application's connection"),
]


@pytest.mark.parametrize("driver", ["psycopg", "psycopg2"])
@pytest.mark.parametrize(("options", "expected"), FLASK_OPTIONS)
def test_check_reads_how_the_flask_session_commits(driver, options, expected):
    app, url = Flask(__name__), postgres_servers.session_url()
    app.config["SQLALCHEMY_DATABASE_URI"] = make_url(url).set(drivername=f"postgresql+{driver}")
    db = SQLAlchemy(app, **options)
    with closing(open_store(url)) as store, app.app_context():
        finding = check_transactions(store._bind(), is_application_store=True)
        db.engine.dispose()
    assert f"{FINDING_LABELS[finding.level]}: {finding.found}".startswith(expected)
