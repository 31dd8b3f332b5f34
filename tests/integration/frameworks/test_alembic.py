"""Generated migrations leave the store's tables alone, and `check` warns where they might not."""

import re
from contextlib import ExitStack, closing

import pytest

from leaselib import At, open_store
from tests.docs import pages
from tests.support.hosts.web import Project
from tests.support.servers.postgres_servers import postgres_server

pytestmark = [pytest.mark.system, pytest.mark.slow]

APPLICATION = """
import os
from flask import Flask
from flask_sqlalchemy import SQLAlchemy

app = Flask(__name__)
app.config.update(LEASELIB_URL=os.environ["STORE"], SQLALCHEMY_DATABASE_URI=os.environ["DATABASE"])
db = SQLAlchemy(app)
"""
IMPORT = "from flask_migrate import Migrate"
OWN_FILTERS = "include_name=lambda name, *_: name != 'legacy', include_object=lambda *_: True, "


@pytest.fixture
def project(request, tmp_path):
    """A project whose database holds a stored job, and the tables `legacy` and `obsolete`, which have no models."""
    import sqlalchemy

    project = Project(tmp_path)
    project.write("sitecustomize.py", "")  # It would import leaselib first, and these tests are about import order.
    backend, _, query = request.param.partition("?")
    with ExitStack() as stack:
        url = stack.enter_context(postgres_server()).url() if backend == "postgres" else project.url
        project.url = f"{url}?{query}" if query else url
        project.environment.update(STORE=project.url, DATABASE=url.replace("postgresql:", "postgresql+psycopg:"))
        project.store = stack.enter_context(closing(open_store(project.url)))
        project.store.put_job("renewal", "remind", At("2100-01-01T00:00Z"))
        engine = sqlalchemy.create_engine(project.environment["DATABASE"], poolclass=sqlalchemy.NullPool)
        with engine.begin() as connection:
            for table in ("legacy", "obsolete"):
                connection.exec_driver_sql(f"CREATE TABLE {table} (id INTEGER)")
        yield project


def replace(project, file, pattern, replacement):
    text, count = re.subn(pattern, replacement, (project.folder / file).read_text())
    assert count
    project.write(file, text)


def operations(project):
    """Return the operations of the generated upgrade and downgrade."""
    (script,) = project.folder.glob("migrations/versions/*.py")
    return sorted(re.findall(r"op\.(\w+)\('?(\w+)", script.read_text()))


@pytest.mark.parametrize(
    ("project", "setup"),
    [
        ("sqlite", f"{IMPORT}; Migrate(app, db); Jobs(app)"),
        ("sqlite", f"Jobs(app); {IMPORT}; Migrate(app, db)"),
        ("sqlite", f"{IMPORT}; app.app_context().push(); Jobs(app); Migrate(app, db)"),
        ("sqlite", f"{IMPORT}; del app.config['LEASELIB_URL']; Jobs(app); Migrate(app, db)"),
        ("sqlite", f"{IMPORT}; Migrate(app, db); Jobs()"),
        ("sqlite", f"import leaselib; scheduler = leaselib.Scheduler(os.environ['STORE']); {IMPORT}; Migrate(app, db)"),
        ("sqlite", f"import leaselib; {IMPORT}; Migrate(app, db)"),
        ("postgres?schema=public&create=1", f"Jobs(); {IMPORT}; Migrate(app, db)"),
        ("postgres", f"{IMPORT}; Jobs(app); Migrate(app, db, include_schemas=True)"),
        ("postgres?schema=public&create=1", f"{IMPORT}; Jobs(app); Migrate(app, db)"),
    ],
    indirect=["project"],
)
def test_flask_migrate_drops_only_the_projects_own_tables(project, setup):
    imports = "from leaselib.integrations.flask import Jobs" if "Jobs" in setup else ""
    project.write("app.py", imports + APPLICATION + setup)
    project.run("flask", "db", "init")
    replace(project, "migrations/env.py", r"\*\*conf_args", OWN_FILTERS + "**conf_args")
    output = project.run("flask", "db", "migrate")
    assert "Keeping leaselib's tables" in output
    assert "removed table 'obsolete'" in output
    assert "'leaselib_" not in output
    assert operations(project) == [("create_table", "obsolete"), ("drop_table", "obsolete")]
    project.run("flask", "db", "upgrade")
    assert project.store.get_job("renewal")


@pytest.mark.parametrize("project", ["sqlite", "postgres"], indirect=True)
def test_plain_alembic_gets_a_warning_and_the_manuals_filter_works(project):
    assert "migrations" not in [finding.what for finding in project.store.diagnose()]
    project.run("alembic", "init", "migrations")
    replace(project, "alembic.ini", r"sqlalchemy.url = .*", f"sqlalchemy.url = {project.environment['DATABASE']}")
    definitions = pages.example("stores.md", "def include_name") + "import sqlalchemy\n"
    replace(
        project, "migrations/env.py", "target_metadata = None", f"{definitions}target_metadata = sqlalchemy.MetaData()"
    )
    replace(
        project,
        "migrations/env.py",
        "connection=connection,",
        r"\g<0> include_name=include_name, include_schemas=True,",
    )
    project.run("alembic", "revision", "--autogenerate")
    assert {table for _, table in operations(project)} == {"legacy", "obsolete"}
    (finding,) = (finding for finding in project.store.diagnose() if finding.what == "migrations")
    assert (finding.level, "include_name" in finding.advice) == ("note", True)


@pytest.mark.parametrize(
    ("project", "is_exposed"),
    [("sqlite", True), ("postgres", False), ("postgres?schema=public&create=1", True)],
    indirect=["project"],
)
def test_check_warns_if_reflection_finds_the_stores_tables(project, is_exposed):
    project.write("app.py", APPLICATION + "app.app_context().push(); db.reflect(); print(*db.metadata.tables)")
    assert ("run_inputs" in project.run("app.py")) is is_exposed
    assert any("drop_all()" in finding.advice for finding in project.store.diagnose()) is is_exposed
