"""A site is warned about jobs that stay in its former store, and about a scheduler that its worker does not start."""

import re
import shlex
import sqlite3
from contextlib import closing

import pytest
from flask import Flask

from leaselib import At, SQLiteStore
from leaselib.cli import main
from leaselib.integrations.flask import Jobs
from tests.support.hosts.web import Project
from tests.support.servers.ports import free_port
from tests.support.stores.claims import win
from tests.support.waiting import until

STRANDED = "still has waiting stored jobs"
SECOND_SCHEDULER = """
from leaselib import Scheduler

slow_pool = Scheduler("sqlite:///jobs.db")
slow_pool.every(seconds=1, name="archive")(lambda: None)
slow_pool.start()
"""
DJANGO_FILES = {
    "settings.py": """
SECRET_KEY = "test"
INSTALLED_APPS = ["shop", "leaselib.integrations.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}}
LEASELIB = {"URL": "sqlite:///jobs.db"}
""",
    "web.py": "from django.core.wsgi import get_wsgi_application\napp = get_wsgi_application()",
    "shop/__init__.py": "",
    "shop/jobs.py": "from leaselib.integrations.django import scheduler\nscheduler.handler('remind')(lambda: None)",
    "shop/management/commands/both.py": """
from django.core.management import BaseCommand, call_command
from shop.jobs import slow_pool

class Command(BaseCommand):
    def handle(self, **options):
        slow_pool.start()
        call_command("leaselib", "worker")
""",
}
FLASK_APP = """
from flask import Flask
from leaselib.integrations.flask import Jobs

app = Flask(__name__)
app.config.update(LEASELIB_URL="sqlite:///jobs.db", SQLALCHEMY_DATABASE_URI=f"sqlite:///{app.root_path}/site.db")
Jobs(app).handler("remind")(lambda: None)
"""


def leave_job(folder, handler="remind", namespace="default"):
    with closing(SQLiteStore(folder / "site.db", namespace)) as store:
        store.put_job("tea", handler, At("2099-01-01T00:00Z"))


def flask_check(folder, store="jobs.db", **config):
    app = Flask(__name__, instance_path=str(folder))
    app.config.update(config or {"SQLALCHEMY_DATABASE_URI": "sqlite:///site.db"}, LEASELIB_URL=folder / store)
    Jobs(app).handler("remind")(lambda: None)
    return app.test_cli_runner().invoke(args=["leaselib", "check"]).output


@pytest.fixture
def project(tmp_path):
    project = Project(tmp_path)
    project.environment |= {"DJANGO_SETTINGS_MODULE": "settings", "HOME": str(tmp_path)}
    for name, text in (DJANGO_FILES | {"app.py": FLASK_APP}).items():
        project.write(name, text)
    return project


@pytest.mark.parametrize("config", [{}, {"SQLALCHEMY_BINDS": {"shop": {"url": "sqlite:///site.db"}}}])
def test_advised_pause_ends_the_warning_and_can_be_undone(tmp_path, config):
    leave_job(tmp_path, namespace="my shop")
    pause = shlex.split(re.search("`leaselib (pause .*?)`", flask_check(tmp_path, **config))[1])
    assert main(pause) == 0
    assert STRANDED not in flask_check(tmp_path, **config)
    assert main(["resume", pause[1], "--bulk-only"]) == 0
    assert STRANDED in flask_check(tmp_path, **config)


def test_advised_commands_leave_no_run_for_a_rollback_to_take_over(tmp_path):
    leave_job(tmp_path)
    with closing(SQLiteStore(tmp_path / "site.db")) as former:
        handed_over = win(former, former.now())
        assert former.release(handed_over.job, handed_over.slot, handed_over.token)
        for command in re.findall("`leaselib ((?:pause|cancel) .*?)`", flask_check(tmp_path)):
            assert main(shlex.split(command)) == 0
        assert former.get(handed_over.job, handed_over.slot).status == "failed"


def test_jobs_of_the_current_store_or_of_another_scheduler_are_not_stranded(tmp_path):
    leave_job(tmp_path, handler="other", namespace="other")
    assert STRANDED not in flask_check(tmp_path)
    leave_job(tmp_path)
    assert STRANDED not in flask_check(tmp_path, store="site.db")


def test_database_of_the_site_is_neither_created_nor_changed(tmp_path):
    assert STRANDED not in flask_check(tmp_path)
    assert list(tmp_path.iterdir()) == []
    with closing(sqlite3.connect(tmp_path / "site.db")) as database:
        database.execute("CREATE TABLE orders (id)")
    content = (tmp_path / "site.db").read_bytes()
    assert STRANDED not in flask_check(tmp_path)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [content]


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "django check",
        "django leaselib worker",
        "flask leaselib worker",
        "gunicorn --bind 127.0.0.1:{port} web:app",
        "gunicorn --bind 127.0.0.1:{port} app:app",
    ],
)
def test_each_entry_point_reports_stranded_jobs(project, command):
    leave_job(project.folder)
    with project.running(*command.format(port=free_port()).split()):
        until(lambda: STRANDED in project.output(), "the warning", 40)


@pytest.mark.system
@pytest.mark.slow
def test_django_worker_names_the_jobs_of_a_second_scheduler(project):
    project.append("shop/jobs.py", SECOND_SCHEDULER)
    with project.running("django", "leaselib", "worker"):
        until(lambda: "second Scheduler (archive)" in project.output(), "the warning", 40)


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize(("file", "command"), [("shop/jobs.py", "django both"), ("app.py", "flask leaselib worker")])
def test_advised_command_and_flask_worker_run_both_schedulers(project, file, command):
    project.append(file, SECOND_SCHEDULER)
    with closing(SQLiteStore(project.folder / "jobs.db")) as store:
        store.put_job("tea", "remind", At(store.now()))
    with project.running(*command.split()) as worker:
        project.wait_for_success("archive")
        project.wait_for_success("tea")
    assert worker.returncode == 0
    assert "second Scheduler" not in project.output()
