"""Jobs in Django projects, as `startproject` makes them: where they run, and what they do to the database."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import django
import pytest

from leaselib import open_store
from tests.support import postgres_servers
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.web import Project, answers, examples

pytestmark = pytest.mark.system
SERVERS = [
    "manage.py runserver PORT",
    pytest.param("manage.py runserver --noreload PORT", marks=pytest.mark.long),
    "gunicorn --bind 127.0.0.1:PORT --workers 2 website.wsgi",
    "uvicorn --port PORT website.asgi:application",
    pytest.param("uvicorn --port PORT --workers 2 website.asgi:application", marks=pytest.mark.long),
]


CHAPTERS = ("Django", "Effect and record in one transaction", "Jobs that hand work to Django's tasks")
TASKS = """
INSTALLED_APPS += ["django_tasks_db"]
TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}}
"""


@pytest.fixture(scope="module")
def fresh(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A new project with the page's settings, to be copied."""
    project = Project(tmp_path_factory.mktemp("fresh"))
    project.run("django", "startproject", "website", ".")
    project.run("manage.py", "startapp", "shop")
    with (project.folder / "website" / "settings.py").open("a") as settings:
        settings.writelines(text for chapter in CHAPTERS for name, text in examples(chapter) if name == "settings.py")
    project.run("manage.py", "migrate")
    return project.folder


class Website(Project):
    """That project with the files of one of the page's chapters, and further settings."""

    def __init__(self, folder: Path, fresh: Path, chapter: str = CHAPTERS[0], settings: str = "") -> None:
        shutil.copytree(fresh, folder, dirs_exist_ok=True)
        super().__init__(folder)
        self.url = f"sqlite:///{folder}/db.sqlite3"
        for name, text in examples(chapter):
            if name != "settings.py":
                # Earlier versions have these tasks in a package of their own.
                self.write(name, text if django.VERSION >= (6,) else text.replace("django.tasks", "django_tasks"))
        if settings:
            with (folder / "website" / "settings.py").open("a") as file:
                file.write(settings)
            self.run("manage.py", "migrate")

    def replace(self, old: str, new: str) -> None:
        """Has something else in the jobs."""
        jobs = self.folder / "shop" / "jobs.py"
        jobs.write_text(jobs.read_text("utf-8").replace(old, new), "utf-8")


@pytest.fixture(scope="module")
def postgres() -> Iterator[postgres_servers.PostgresServer]:
    """A server whose connections may be ended."""
    with postgres_servers.postgres_server() as server:
        yield server


def on_postgres(server: postgres_servers.PostgresServer, **options: object) -> str:
    """Settings with which both Django and leaselib use that server."""
    database = {
        "ENGINE": "django.db.backends.postgresql", "HOST": "127.0.0.1", "PORT": server.port, "USER": "postgres",
        "NAME": "postgres", **options,
    }  # fmt: skip
    return f"DATABASES = {{'default': {database!r}}}\nLEASELIB['URL'] = {server.url()!r}\n"


@pytest.mark.parametrize("server", SERVERS)
def test_a_server_that_gets_no_request_runs_jobs(server: str, tmp_path: Path, fresh: Path) -> None:
    project = Website(tmp_path, fresh)
    with project.running(*server.replace("PORT", str(free_port())).split()) as process:
        run = project.ended_run(project.url, "forget_sessions")
        assert run.status == "success", run
        if server == "manage.py runserver PORT":
            assert len(project.started()) == 1, "the reloader's parent serves nothing"
            assert process.pid not in project.started()


SERVE = """
import sys
from wsgiref.simple_server import make_server
from website.wsgi import application

make_server("127.0.0.1", int(sys.argv[1]), application).serve_forever()
"""


@pytest.mark.parametrize("start", [True, False])
def test_a_server_in_a_script_starts_jobs_with_its_first_request_unless_told_not_to(
    start: bool, tmp_path: Path, fresh: Path
) -> None:
    project, port = Website(tmp_path, fresh, settings=f"LEASELIB['START'] = {start}\n"), free_port()
    project.write("serve.py", SERVE)
    with project.running("serve.py", str(port)) as process:
        until(lambda: answers(port), "an answer")
        assert project.started() == ({process.pid} if start else set())


LATE = """
from django.apps import AppConfig

class ShopConfig(AppConfig):
    name = "shop"
    complete = False

    def ready(self):
        from leaselib.integrations.django import scheduler
        while not scheduler.running:
            pass
        ShopConfig.complete = True
"""
JOB = """
from leaselib.integrations.django import scheduler
from shop.apps import ShopConfig

@scheduler.every(minutes=5)
def job():
    assert ShopConfig.complete
"""


def test_a_job_that_is_due_early_waits_for_the_applications_after_leaselib(tmp_path: Path, fresh: Path) -> None:
    project = Website(tmp_path, fresh)
    project.write("shop/apps.py", LATE)
    project.write("shop/jobs.py", JOB)
    with (tmp_path / "website" / "settings.py").open("a") as settings:
        settings.write("INSTALLED_APPS.reverse()\n")
    with project.running("gunicorn", "--bind", f"127.0.0.1:{free_port()}", "website.wsgi"):
        run = project.ended_run(project.url, "job")
        assert run.status == "success", run


DASHBOARD = """
import re
from urllib.parse import urlencode
from django.contrib.auth.models import User
from django.test import Client, TestCase
from leaselib.integrations.django import scheduler

class Dashboard(TestCase):
    def test_acts(self):
        store, client = scheduler._store, Client(enforce_csrf_checks=True)
        store.claim("sync", store.now().replace(microsecond=0), "token", "api-1")
        self.assertIn("/admin/login", client.get("/jobs/")["Location"])
        client.force_login(User.objects.create_superuser("ann"))
        self.assertContains(client.get("/jobs/"), "sync")
        page = client.get("/jobs/job?name=sync").content.decode()
        form = page.partition('class="act pause"')[2].partition("</form>")[0]
        sent = urlencode(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', form))
        answer = client.post("/jobs/act", sent, content_type="application/x-www-form-urlencoded")
        self.assertEqual(answer["Location"], "job?name=sync&done=pause")
        self.assertEqual([(act.verb, act.by) for act in store.acts()], [("pause", "ann")])
"""


def test_the_dashboard_is_a_view_that_knows_the_projects_users(tmp_path: Path, fresh: Path) -> None:
    project = Website(tmp_path, fresh, "The dashboard", "LEASELIB['URL'] = f'sqlite:///{BASE_DIR}/jobs.sqlite3'\n")
    project.write("shop/tests.py", DASHBOARD)
    assert "Ran 1 test" in project.run("manage.py", "test")


TESTS = """
from django.test import Client, LiveServerTestCase
from urllib.error import HTTPError
from urllib.request import urlopen

class Served(LiveServerTestCase):
    def test_requests(self):
        self.assertEqual(Client().get("/").status_code, 404)
        with self.assertRaises(HTTPError) as raised:
            urlopen(self.live_server_url)
        raised.exception.close()
"""


def test_no_command_starts_jobs_but_the_worker(tmp_path: Path, fresh: Path) -> None:
    project = Website(tmp_path, fresh)
    project.write("shop/tests.py", TESTS)
    project.run("manage.py", "shell", "-c", "from django.test import Client; Client().get('/')")
    assert "Ran 1 test" in project.run("manage.py", "test")
    assert project.started() == set()
    with project.running("manage.py", "leaselib", "worker") as worker:
        project.ended_run(project.url, "forget_sessions")
        assert project.started() == {worker.pid}
    assert "forget_sessions" in project.run("manage.py", "leaselib", "status")
    assert '"status": "success"' in project.run("manage.py", "leaselib", "runs", "forget_sessions", "--json")
    assert project.started() == {worker.pid}


READY = """
from django.apps import AppConfig
from leaselib import Scheduler

scheduler = Scheduler("memory://", catch_up=0)
scheduler.every(days=300, name="job")(lambda: None)

class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        scheduler.start()
"""
COMMAND = """
from django.core.management import BaseCommand
from leaselib.testing import Simulation
from shop.apps import scheduler

class Command(BaseCommand):
    def handle(self, **options):
        print("runs jobs" if scheduler.runner else "runs none")
        if not scheduler.runner:
            with Simulation(scheduler) as simulation:
                scheduler.run_now("job")
                simulation.kill()  # its only instance
        print(scheduler.run_now("job"))
"""


@pytest.mark.parametrize(("command", "said"), [("import_orders", "runs none"), ("runbot", "runs jobs")])
def test_a_scheduler_of_the_projects_own_runs_jobs_only_in_commands_that_serve_or_ask(
    tmp_path: Path, fresh: Path, command: str, said: str
) -> None:
    project = Website(tmp_path, fresh)
    project.write("shop/apps.py", READY)
    project.write("website/urls.py", "from shop.apps import scheduler\nscheduler.start()\nurlpatterns = []\n")
    project.write("shop/management/__init__.py", "")
    project.write(f"shop/management/commands/{command}.py", COMMAND)
    assert project.run("manage.py", command).splitlines()[:2] == [said, "won"]


@pytest.mark.parametrize("around", ["", "import contextlib\nLEASELIB['AROUND'] = contextlib.nullcontext\n"])
def test_a_lost_database_connection_costs_one_run_at_most(
    tmp_path: Path, fresh: Path, postgres: postgres_servers.PostgresServer, around: str
) -> None:
    """Also with an `around` of the project's own."""
    options = {"CONN_MAX_AGE": None, "OPTIONS": {"application_name": "website"}}
    settings = on_postgres(postgres, **options) + "LEASELIB['MAX_WORKERS'] = 1\n" + around
    project = Website(tmp_path, fresh, settings=settings)
    project.replace("minutes=5", "seconds=0.5")
    project.replace(".delete()", ".count()")  # a transaction would notice, and open another connection by itself
    end = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'website'"
    store = open_store(postgres.url())
    with project.running("manage.py", "leaselib", "worker"):
        until(lambda: any(run.status == "success" for run in store.runs("forget_sessions")), project.output())
        assert until(lambda: postgres.sql(end)[0][0], "a connection that is kept between runs") == 1
        newest = store.runs("forget_sessions")[0].slot

        def later() -> list[str]:
            runs = store.runs("forget_sessions")
            return [run.status for run in runs if run.slot > newest and run.status != "running"]

        until(lambda: len(later()) >= 5, "runs after that")
        assert later().count("failed") <= 1, project.output()
    store.close()


@pytest.mark.parametrize("database", ["sqlite", "postgresql"])
def test_effect_and_record_are_one_transaction_on_djangos_connection(
    database: str, tmp_path: Path, fresh: Path, postgres: postgres_servers.PostgresServer
) -> None:
    settings = on_postgres(postgres) if database == "postgresql" else ""
    project = Website(tmp_path, fresh, CHAPTERS[1], settings)
    project.replace("forget_sessions", "forget")  # another test has runs of the former on this server
    with project.running("manage.py", "leaselib", "worker"):
        run = project.ended_run(postgres.url() if settings else project.url, "forget")
        assert run.status == "success", run


def test_a_job_enqueues_its_task_with_its_record(tmp_path: Path, fresh: Path) -> None:
    project = Website(tmp_path, fresh, CHAPTERS[2], TASKS)
    with project.running("manage.py", "leaselib", "worker"):
        run = project.ended_run(project.url, "report")
        assert run.status == "success", run
    assert project.run("manage.py", "db_worker", "--batch").count(f"report of {run.slot.date()}") == 1
