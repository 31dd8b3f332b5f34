"""The Django integration, tested in projects created by `startproject`."""

import contextlib
import shutil
from pathlib import Path

import django
import pytest

from leaselib import open_store
from tests.support.hosts.web import Project, responds
from tests.support.operators.browser import expect, launch_browser, open_page
from tests.support.plugins import nested
from tests.support.servers import postgres_servers
from tests.support.servers.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.system

SETTINGS_FILE = "website/settings.py"
WORKER = ("manage.py", "leaselib", "worker")
SETTINGS = """
INSTALLED_APPS += ["shop", "leaselib.integrations.django"]
LEASELIB = {"URL": f"sqlite:///{BASE_DIR}/db.sqlite3", "LEASE": 60, "JITTER": 0}
DATABASES["default"]["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}
"""
# The job only reads. Starting a transaction would make Django replace a lost connection by itself.
JOBS = """
from django.contrib.sessions.models import Session
from leaselib.integrations.django import scheduler

@scheduler.every(seconds=0.5)
def count_sessions():
    Session.objects.count()
"""


@pytest.fixture(scope="module")
def template(tmp_path_factory):
    """The directory of a migrated project, which each test copies."""
    project = Project(tmp_path_factory.mktemp("template"))
    project.run("django", "startproject", "website", ".")
    project.write("shop/__init__.py", "")
    project.write("shop/jobs.py", JOBS)
    project.append(SETTINGS_FILE, SETTINGS)
    project.run("manage.py", "migrate")
    return project.folder


@pytest.fixture
def project(template, tmp_path):
    shutil.copytree(template, tmp_path, dirs_exist_ok=True)
    project = Project(tmp_path)
    project.url = f"sqlite:///{tmp_path}/db.sqlite3"
    return project


@pytest.fixture(scope="module")
def postgres():
    """A dedicated server, so that tests may terminate its connections."""
    with postgres_servers.postgres_server() as server:
        yield server


def use_postgres(project, server, **options):
    """Point both Django and leaselib at a PostgreSQL server."""
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": "127.0.0.1",
        "PORT": server.port,
        "USER": "postgres",
        "NAME": "postgres",
        **options,
    }
    project.url = server.url()
    project.append(SETTINGS_FILE, f"DATABASES['default'] = {database!r}")
    project.append(SETTINGS_FILE, "LEASELIB.update(URL=None, DATABASE='default')")
    project.run("manage.py", "migrate")


@pytest.mark.slow
def test_runserver_runs_jobs_only_in_the_serving_process(project):
    with project.running("manage.py", "runserver", str(free_port())) as reloader:
        project.wait_for_success("count_sessions")
        (pid,) = project.started_pids()
        assert pid != reloader.pid


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "manage.py runserver --noreload {port}",
        "gunicorn --bind 127.0.0.1:{port} --workers 2 website.wsgi",
        "uvicorn --port {port} website.asgi:application",
        "uvicorn --port {port} --workers 2 --timeout-worker-healthcheck 30 website.asgi:application",
    ],
)
def test_known_server_runs_jobs_without_a_request(project, command):
    with project.running(*command.format(port=free_port()).split()):
        project.wait_for_success("count_sessions")


SERVER_SCRIPT = """
import sys
from wsgiref.simple_server import make_server
from website.wsgi import application

make_server("127.0.0.1", int(sys.argv[1]), application).serve_forever()
"""


@pytest.mark.slow
@pytest.mark.parametrize("start", [True, False])
def test_unknown_server_starts_jobs_on_its_first_request_unless_disabled(project, start):
    port = free_port()
    project.append(SETTINGS_FILE, f"LEASELIB['START'] = {start}")
    project.write("serve.py", SERVER_SCRIPT)
    with project.running("serve.py", str(port)) as process:
        until(lambda: responds(port), "a response")
        assert project.started_pids() == ({process.pid} if start else set())


SLOW_APP_CONFIG = """
from django.apps import AppConfig
from leaselib.integrations.django import scheduler
from tests.support.waiting import until

class ShopConfig(AppConfig):
    name = "shop"
    is_ready = False

    def ready(self):
        until(lambda: scheduler.running)
        ShopConfig.is_ready = True
"""
JOB_NEEDING_READY_APP = """
from leaselib.integrations.django import scheduler
from shop.apps import ShopConfig

@scheduler.every(minutes=5)
def job():
    assert ShopConfig.is_ready
"""


@pytest.mark.slow
def test_handler_waits_for_applications_listed_after_leaselib(project):
    project.write("shop/apps.py", SLOW_APP_CONFIG)
    project.write("shop/jobs.py", JOB_NEEDING_READY_APP)
    project.append(SETTINGS_FILE, "INSTALLED_APPS.reverse()")
    with project.running("waitress", "--listen", f"127.0.0.1:{free_port()}", "website.wsgi:application"):
        project.wait_for_success("job")


BROKEN_APP_CONFIG = """
from django.apps import AppConfig

class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        import misspelled
"""
WAITS_FOR_APPS = """
import pathlib, threading
from django.apps import apps
from leaselib.integrations.django import scheduler
from tests.support.waiting import until

def report():
    until(lambda: apps.ready and scheduler.running)  # Django pretends to be ready, to keep its reloader running.
    pathlib.Path("child.txt").write_text(str(called.wait(2)))

called = threading.Event()
scheduler.every(seconds=0.2, name="job")(lambda: called.set())
threading.Thread(target=report, daemon=True).start()
"""


@pytest.mark.slow
def test_runserver_calls_no_handler_after_a_later_application_has_failed(project):
    project.write("shop/apps.py", BROKEN_APP_CONFIG)
    project.write("shop/jobs.py", WAITS_FOR_APPS)
    project.append(SETTINGS_FILE, "INSTALLED_APPS.reverse()")
    with project.running("manage.py", "runserver", str(free_port())):
        until(lambda: (project.folder / "child.txt").exists(), "the child's report", 40)
        assert until((project.folder / "child.txt").read_text) == "False"


DASHBOARD_URLS = """
from django.contrib import admin
from django.contrib.admin.views.decorators import staff_member_required
from django.urls import path, re_path
from leaselib.integrations.django.dashboard import dashboard

def authorize(request, action, job):
    if action == "view":
        return True
    if request.user.is_superuser and action == "pause" and job == "sync":
        return request.user.get_username()
    return None

urlpatterns = [
    path("admin/", admin.site.urls),
    re_path("^jobs/[a-z.]*$", staff_member_required(dashboard(authorize=authorize))),
]
"""
DASHBOARD_TEST = """
import re
from urllib.parse import urlencode
from django.contrib.auth.models import User
from django.test import Client, TestCase
from leaselib.dashboard._actions import ACTIONS
from leaselib.integrations.django import scheduler

PAUSE_FORM = 'class="act pause"'

class DashboardTest(TestCase):
    def test_pause(self):
        store = scheduler.store
        for job in ("sync", "billing"):
            store.claim(job, store.now().replace(microsecond=0), "token", "api-1")
        client = Client(enforce_csrf_checks=True)
        self.assertIn("/admin/login", client.get("/jobs/")["Location"])

        client.force_login(User.objects.create_superuser("ann"))
        self.assertContains(client.get("/jobs/"), "sync")
        self.assertNotContains(client.get("/jobs/job?name=billing"), PAUSE_FORM)
        page = client.get("/jobs/job?name=sync")
        self.assertContains(page, PAUSE_FORM)

        form = page.content.decode().partition(PAUSE_FORM)[2].partition("</form>")[0]
        body = urlencode(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', form))

        def post(body):
            return client.post("/jobs/act", body, content_type="application/x-www-form-urlencoded")

        self.assertEqual(post(body.replace("=sync", "=billing")).status_code, 403)
        for action in ACTIONS.keys() - {"pause", "pause_handler"}:
            self.assertEqual(post(body.replace("=pause", f"={action}")).status_code, 403)
        self.assertEqual(post(body.replace("=pause", "=pause_handler")).status_code, 409)  # "sync" is no handler.
        self.assertEqual(post(body)["Location"], "job?name=sync&done=pause")
        self.assertEqual([(entry.action, entry.actor) for entry in store.audit_log()], [("pause", "ann")])
"""


BROWSER_JOBS = """
from leaselib.integrations.django import scheduler

errors = [KeyError("amount")]

@scheduler.every(days=9000, run_on_start=True)
def sync():
    if errors:
        raise errors.pop()
"""
CREATE_USERS = """
from django.contrib.auth.models import User
User.objects.create_superuser("ann", password="ann")
User.objects.create_user("bob", password="bob", is_staff=True)
"""


@pytest.mark.slow
def test_only_an_authorized_user_can_rerun_a_failure_in_a_browser(project):
    project.write(
        "website/urls.py",
        DASHBOARD_URLS.replace('== "pause"', 'in ("run", "rerun")').replace("return None", "return False"),
    )
    project.write("shop/jobs.py", BROWSER_JOBS)
    project.run("manage.py", "shell", "-c", CREATE_USERS)
    port = free_port()
    server = project.running("manage.py", "runserver", "--noreload", f"127.0.0.1:{port}")
    with project.running(*WORKER), server, launch_browser() as browser:
        until(lambda: responds(port), "the web server", 60)
        for user in ("bob", "ann"):
            with open_page(browser, timezone_id="Asia/Tokyo") as page:
                page.goto(f"http://127.0.0.1:{port}/jobs/")
                page.get_by_label("Username").fill(user)
                page.get_by_label("Password:").fill(user)
                page.get_by_role("button", name="Log in").click()
                page.get_by_role("link", name="KeyError").click()
                expect(page.locator("[data-key=Traceback]")).to_contain_text("raise errors.pop()")
                page.get_by_label("Time zone").select_option("local")
                expect(page.locator("#clock")).to_contain_text("GMT+9")
                expect(page.locator("form")).to_have_count(int(user == "ann"))
                if user == "ann":
                    page.get_by_text("Rerun", exact=True).click()
                    page.get_by_role("button", name="Run again").click()
                    expect(page.locator("dl")).to_contain_text("Rerun of")
    with contextlib.closing(open_store(project.url)) as store:
        assert [(entry.action, entry.actor) for entry in store.audit_log()] == [("rerun", "ann")]


@pytest.mark.slow
def test_dashboard_authorizes_by_user_action_and_job(project):
    project.write("website/urls.py", DASHBOARD_URLS)
    project.write("shop/tests.py", DASHBOARD_TEST)
    assert "Ran 1 test" in project.run("manage.py", "test")


LIVE_SERVER_TEST = """
from django.test import Client, LiveServerTestCase
from urllib.error import HTTPError
from urllib.request import urlopen

class RequestTest(LiveServerTestCase):
    def test_requests(self):
        self.assertEqual(Client().get("/").status_code, 404)
        with self.assertRaises(HTTPError) as raised:
            urlopen(self.live_server_url)
        raised.exception.close()
"""


@pytest.mark.slow
def test_only_the_worker_command_starts_jobs(project):
    project.write("shop/tests.py", LIVE_SERVER_TEST)
    project.run("manage.py", "shell", "-c", "from django.test import Client; Client().get('/')")
    assert "Ran 1 test" in project.run("manage.py", "test")
    assert project.started_pids() == set()

    with project.running(*WORKER) as worker:
        project.wait_for_success("count_sessions")
    assert "count_sessions" in project.run("manage.py", "leaselib", "status")
    assert '"status": "success"' in project.run("manage.py", "leaselib", "runs", "count_sessions", "--json")
    assert project.started_pids() == {worker.pid}


APP_WITH_PLAIN_SCHEDULER = """
from django.apps import AppConfig
from leaselib import Scheduler

scheduler = Scheduler("memory://", catch_up=0)
scheduler.every(days=300, name="job")(lambda: None)

class ShopConfig(AppConfig):
    name = "shop"

    def ready(self):
        scheduler.start()
"""
CUSTOM_COMMAND = """
from django.core.management import BaseCommand
from leaselib.testing import Simulation
from shop.apps import scheduler

class Command(BaseCommand):
    def handle(self, **options):
        print("started" if scheduler.runner else "deferred")
        if not scheduler.runner:
            # A simulation must leave the deferred start intact.
            with Simulation(scheduler) as simulation:
                scheduler.run_now("job")
                simulation.kill()
        print(scheduler.run_now("job"))
"""


@pytest.mark.slow
@pytest.mark.parametrize(("command", "state"), [("import_orders", "deferred"), ("runbot", "started")])
def test_plain_scheduler_starts_only_in_server_commands_or_on_demand(project, command, state):
    project.write("shop/apps.py", APP_WITH_PLAIN_SCHEDULER)
    project.write("website/urls.py", "from shop.apps import scheduler\nscheduler.start()\nurlpatterns = []\n")
    project.write(f"shop/management/commands/{command}.py", CUSTOM_COMMAND)
    assert project.run("manage.py", command).splitlines()[:2] == [state, "won"]


@pytest.mark.slow
@pytest.mark.parametrize("custom_around", [False, True])
def test_lost_database_connection_fails_at_most_one_run(project, postgres, custom_around):
    use_postgres(project, postgres, CONN_MAX_AGE=None, OPTIONS={"application_name": "website"})
    project.append(SETTINGS_FILE, f"LEASELIB.update(MAX_WORKERS=1, DATABASE=None, URL={project.url!r})")
    if custom_around:
        project.append(SETTINGS_FILE, "import contextlib\nLEASELIB['AROUND'] = contextlib.nullcontext")
    terminate = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'website'"

    with contextlib.closing(open_store(project.url)) as store, project.running(*WORKER):
        project.wait_for_success("count_sessions")
        assert until(lambda: postgres.sql(terminate)[0][0], "Django has a persistent connection") == 1
        last_slot = store.runs("count_sessions")[0].slot

        def later_statuses():
            runs = store.runs("count_sessions")
            return [run.status for run in runs if run.slot > last_slot and run.status != "running"]

        until(lambda: len(later_statuses()) >= 5, "five more runs")
        assert later_statuses().count("failed") <= 1


TRANSACTIONAL_JOB = """
from django.contrib.sessions.models import Session
from django.db import connection, transaction
from leaselib.integrations.django import scheduler

@scheduler.every(minutes=5)
def delete_sessions(ctx):
    with transaction.atomic():
        Session.objects.filter(expire_date__lt=ctx.slot).delete()
        ctx.finish(connection.connection)
"""


@pytest.mark.slow
@pytest.mark.parametrize("database", ["sqlite", "postgres"])
def test_run_can_finish_in_a_django_transaction(project, database, request):
    if database == "postgres":
        use_postgres(project, request.getfixturevalue("postgres"))
    project.write("shop/jobs.py", TRANSACTIONAL_JOB)
    with project.running(*WORKER):
        project.wait_for_success("delete_sessions")


TASK_SETTINGS = """
INSTALLED_APPS += ["django_tasks_db"]
TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}}
"""
ENQUEUING_JOB = """
from django.db import connection, transaction
from django.tasks import task
from leaselib.integrations.django import scheduler

@task
def send_report(day):
    print("report for", day)

@scheduler.every(days=1, catch_up=86400)
def report(ctx):
    with transaction.atomic():
        send_report.enqueue(ctx.slot.date().isoformat())
        ctx.finish(connection.connection)
"""


@pytest.mark.slow
def test_job_enqueues_a_django_task_exactly_once(project):
    project.append(SETTINGS_FILE, TASK_SETTINGS)
    project.write("shop/jobs.py", ENQUEUING_JOB)
    project.run("manage.py", "migrate")
    with project.running(*WORKER):
        run = project.wait_for_success("report")
    assert project.run("manage.py", "db_worker", "--batch").count(f"report for {run.slot.date()}") == 1


COMMAND_SCRIPT = """
import io, json
from django.core.management import CommandError, call_command

output = io.StringIO()
call_command("leaselib", "pause", "--json", "--verbosity", "0", "--", "count_sessions", stdout=output)
assert json.loads(output.getvalue())["paused"] == ["count_sessions"]
try:
    call_command("leaselib", "pause", "missing", stderr=output)
except CommandError as error:
    print("raised", error.returncode, "missing" in output.getvalue())
"""


@pytest.mark.slow
def test_command_follows_djangos_conventions(project):
    project.write("website/other.py", "from website.settings import *\nLEASELIB = {'URL': 'sqlite:///other.db'}")
    project.url = f"sqlite:///{project.folder}/other.db"
    with project.running(*WORKER, "--settings=website.other", "-v", "2", "--skip-checks"):
        project.wait_for_success("count_sessions")
    options = ("--settings", "website.other", "--no-color", "--traceback")
    assert '"success"' in project.run("manage.py", "leaselib", "runs", *options, "count_sessions", "--json")
    assert "raised 1 True" in project.run("manage.py", "shell", *options, "-c", COMMAND_SCRIPT)


PAUSING_TEST = """
import io
from django.core.management import call_command
from django.test import TestCase
from leaselib.integrations.django import scheduler

class PauseTest(TestCase):
    def test_pause(self):
        scheduler.pause("count_sessions")
        output = io.StringIO()
        call_command("leaselib", "audit", stdout=output)
        self.assertIn("count_sessions", output.getvalue())
"""
OTHER_TEST_RUNNER = """
import os, unittest, django
from django.test.utils import setup_databases, setup_test_environment

os.environ["DJANGO_SETTINGS_MODULE"] = "website.settings"
django.setup()
setup_test_environment()
setup_databases(verbosity=0, interactive=False)
unittest.main("shop.tests")
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "settings"),
    [
        (("manage.py", "test"), "URL=None, DATABASE='default'"),
        (("runner.py",), ""),
        (("pytest", "--ds=website.settings", "shop/tests.py"), "URL=None, DATABASE='default'"),
        (("manage.py", "test"), "URL=None"),
        (("manage.py", "test"), "TEST_URL='sqlite:///test.db'"),
    ],
)
def test_djangos_tests_do_not_write_to_the_real_store(project, command, settings):
    project.append(SETTINGS_FILE, f"LEASELIB.update({settings})")
    project.write("shop/tests.py", PAUSING_TEST)
    project.write("runner.py", OTHER_TEST_RUNNER)
    assert ("1 passed" if "pytest" in command else "Ran 1 test") in project.run(*command)
    with contextlib.closing(open_store(project.url)) as store:
        assert store.audit_log() == []
    assert (project.folder / "test.db").exists() is ("TEST_URL" in settings)


@pytest.mark.slow
@pytest.mark.parametrize(
    "database",
    [
        "sqlite",
        "postgres",
        "postgres with TEST_URL",
    ],
)
def test_djangos_tests_can_put_jobs_in_their_transactions(project, request, subtests, database):
    project.append(SETTINGS_FILE, "LEASELIB.update(URL=None, DATABASE='default')")
    if database != "sqlite":
        use_postgres(project, request.getfixturevalue("postgres"))
    if "TEST_URL" in database:
        test_url = project.url.removesuffix("/postgres")
        project.append(SETTINGS_FILE, f"LEASELIB['TEST_URL'] = {test_url + '/test_postgres'!r}")
    project.write("shop/tests.py", Path(__file__).with_name("django_stored_job_tests.py").read_text())
    assert nested.run_django(subtests, project, "manage.py") == 9
    with contextlib.closing(open_store(project.url)) as store:
        assert list(store.find_jobs()) == []


CALLING_TEST = """
import queue
from django.contrib.auth.models import User
from django.test import TransactionTestCase
from leaselib.integrations.django import scheduler
from leaselib.testing import FakeContext, Simulation

def add_user():
    scheduler.pause("count_sessions")
    return User.objects.create(username=f"user{User.objects.count()}").username

class CallTest(TransactionTestCase):
    def test_call(self):
        names = queue.Queue()
        scheduler.every(days=3000, name="add", catch_up=0)(lambda ctx: names.put(ctx.call(add_user)))
        FakeContext().call(add_user)
        with Simulation(scheduler):
            scheduler.run_now("add")
        self.assertEqual(names.get_nowait(), "user1")
        with scheduler:
            scheduler.run_now("add")
            self.assertEqual(names.get(timeout=30), "user2")
        self.assertEqual(User.objects.count(), 3)
"""


@pytest.mark.slow
@pytest.mark.parametrize("command", [("manage.py", "test"), ("runner.py",)])
def test_call_in_djangos_tests_uses_the_test_database_and_store(project, command):
    project.write("shop/tests.py", CALLING_TEST)
    project.write("runner.py", OTHER_TEST_RUNNER)
    assert "Ran 1 test" in project.run(*command)
    with contextlib.closing(open_store(project.url)) as store:
        assert store.audit_log() == []


ATOMIC_DASHBOARD_SCRIPT = """
import re
from django.contrib.auth.models import User
from django.test import Client
from leaselib.integrations.django import scheduler

scheduler.store.claim("sync", scheduler.store.now().replace(microsecond=0), "token", "api-1")
client = Client(SERVER_NAME="localhost")
client.force_login(User.objects.create_superuser("ann"))
token = re.search('name="token" value="(.*?)"', client.get("/jobs/job?name=sync").content.decode())[1]
client.post("/jobs/act", f"act=pause&job=sync&token={token}", content_type="application/x-www-form-urlencoded")
"""


@pytest.mark.slow
def test_dashboard_works_with_atomic_requests_on_the_stores_own_file(project):
    project.append(SETTINGS_FILE, "DATABASES['default']['ATOMIC_REQUESTS'] = True")
    project.write("website/urls.py", DASHBOARD_URLS)
    project.run("manage.py", "shell", "-c", ATOMIC_DASHBOARD_SCRIPT)
    with contextlib.closing(open_store(project.url)) as store:
        assert store.status(["sync"])[0].paused


CRON_JOBS = """
from leaselib.integrations.django import scheduler

scheduler.cron("0 6 * * *", name="implicit")(print)
scheduler.cron("0 6 * * *", name="explicit", tz="UTC")(print)
print("zones:", *(job.schedule.tz for job in scheduler.jobs.values()))
"""


@pytest.mark.slow
def test_cron_jobs_without_a_zone_follow_the_project(project):
    project.append(SETTINGS_FILE, "TIME_ZONE = 'America/New_York'")
    project.write("shop/jobs.py", CRON_JOBS)
    assert "zones: America/New_York UTC" in project.run("manage.py", "check")


LISTENER = """
from django.db import connection

@scheduler.on("success")
def disconnect(event):
    connection.cursor().execute("SELECT pg_terminate_backend(pg_backend_pid())")

@scheduler.on("success")
def record(event):
    connection.cursor().execute("INSERT INTO events VALUES (1)")
"""


@pytest.mark.slow
def test_listener_recovers_from_a_lost_database_connection(project, postgres):
    use_postgres(project, postgres, CONN_MAX_AGE=None)
    project.append("shop/jobs.py", LISTENER)
    postgres.sql("CREATE TABLE events (id int)")
    with project.running(*WORKER):
        assert until(lambda: len(postgres.sql("SELECT * FROM events")) >= 3, "the next listener to write", 40)


SETTINGS_SCRIPT = """
import pytest
from django.core.exceptions import ImproperlyConfigured
from leaselib.integrations.django._settings import database_url
from leaselib.stores.postgres._config import parse_config

password = "p@ss/w?rd &#%+"
for host in ("db.example", "/run/postgresql", "::1"):
    database = {
        "ENGINE": "django.contrib.gis.db.backends.postgis", "NAME": "my shop", "USER": "a@b", "PASSWORD": password,
        "HOST": host, "PORT": 6432,
        "OPTIONS": {"sslmode": "require", "pool": True, "assume_role": "owner", "POOL_LIMIT": 8, "max_connections": 0},
    }
    config = parse_config(database_url("main", {"main": database}, "shop"))
    expected = {
        "dbname": "my shop", "user": "a@b", "password": password, "host": host, "port": "6432", "sslmode": "require",
    }
    assert expected.items() <= config.parameters.items()
    assert config.role == "owner" and config.namespace == "shop" and "rd" not in config.display_url

databases = {"default": {"ENGINE": "django.db.backends.mysql"}, "small": {"ENGINE": "sqlite3", "NAME": ":memory:"}}
for alias, message in {"defualt": "Did you mean", "default": "SQLite or PostgreSQL", "small": "file path"}.items():
    with pytest.raises(ImproperlyConfigured, match=message):
        database_url(alias, databases)
print("checked")
"""


@pytest.mark.slow
def test_database_alias_is_converted_to_a_store_url(project):
    assert "checked" in project.run("manage.py", "shell", "-c", SETTINGS_SCRIPT)


SHARED_FILE_SCRIPT = """
from django.conf import settings
from django.core import checks

def warns(**database):
    settings.DATABASES["default"].update(database)
    return "leaselib.W002" in [message.id for message in checks.run_checks(tags=["leaselib"])]

assert not warns(OPTIONS={"transaction_mode": "immediate"})
assert warns(OPTIONS={"transaction_mode": "DEFERRED"})
assert warns(OPTIONS={}, NAME="db.sqlite3")
print(*checks.run_checks(tags=["leaselib"]))
assert not warns(NAME="other.sqlite3")
print("checked")
"""


@pytest.mark.slow
def test_check_warns_about_deferred_transactions_on_the_stores_file(project):
    output = project.run("manage.py", "shell", "-c", SHARED_FILE_SCRIPT)
    assert "checked" in output
    assert "To keep sharing the file, add 'transaction_mode'" in output


WITHOUT_PSYCOPG_SCRIPT = """
import sys
import pytest
from django.core.exceptions import ImproperlyConfigured
from leaselib.integrations.django._settings import database_url

sys.modules["psycopg"] = None
with pytest.raises(ImproperlyConfigured, match="psycopg 3 instead of psycopg2"):
    database_url("main", {"main": {"ENGINE": "django.db.backends.postgresql"}})
print("checked")
"""


@pytest.mark.slow
def test_missing_driver_error_warns_that_django_will_switch_to_it(project):
    assert "checked" in project.run("manage.py", "shell", "-c", WITHOUT_PSYCOPG_SCRIPT)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("LEASELIB = {'URL': None}", "no store URL"),
        ("LEASELIB = {'DATABASE': '', 'NAMESPACE': 'shop', 'START': False}", "no store URL"),
        ("LEASELIB = {'URL': 'sqlite:///'}", "has no path"),
        ("DATABASES = {}", "LEASELIB['DATABASE']"),
        ("DATABASES = {'default': {}}", "has no ENGINE"),
        ("DATABASES['default']['NAME'] = ':memory:'", "plain file path"),
    ],
)
def test_only_processes_that_use_the_store_need_its_settings(project, settings, message):
    project.append(SETTINGS_FILE, f"STATIC_ROOT = 'static'\nLEASELIB = {{'DATABASE': 'default'}}\n{settings}")
    project.write("website/urls.py", DASHBOARD_URLS)
    assert "static files copied" in project.run("manage.py", "collectstatic", "--noinput")
    assert message in project.run("manage.py", "check")
    server = ("gunicorn", "--bind", f"127.0.0.1:{free_port()}", "website.wsgi:application")
    for command in ((*WORKER, "--skip-checks"), server):
        assert message in project.run(*command, succeeds=False)
    assert "Traceback" not in project.run("manage.py", "leaselib", "status", succeeds=False)
    project.environment["LEASELIB_DISABLED"] = "1"
    assert "no issues" in project.run("manage.py", "check")


RENAME_IN_DJANGO = """
import inspect, django.test.utils as utils
source = inspect.getsource(utils)
del utils._TestState
exec(source.replace({name!r}, "renamed"), vars(utils))
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", ["_TestState", "saved_data"])
def test_tests_never_use_the_real_store_if_django_renames_its_private_state(project, name):
    project.append("sitecustomize.py", RENAME_IN_DJANGO.format(name=name))
    project.write("shop/tests.py", PAUSING_TEST)
    project.write("runner.py", OTHER_TEST_RUNNER)
    assert f"Django {django.__version__}" in project.run("runner.py", succeeds=False)
    assert "Ran 1 test" in project.run("manage.py", "test")
    with contextlib.closing(open_store(project.url)) as store:
        assert store.audit_log() == []
    with project.running(*WORKER):
        project.wait_for_success("count_sessions")


REDIS_TEST = """
from django.db import connection
from django.test import TestCase
from leaselib import ConfigurationError, Every
from leaselib.integrations.django import scheduler

class RedisTest(TestCase):
    def test_connection(self):
        store = scheduler.store
        with self.assertRaisesRegex(ConfigurationError, "RedisStore.*Omit connection="):
            scheduler.put_job("digest", "digest", Every(60), connection=connection)
        for method in (store.confirm, store.finish_in_transaction):
            with self.assertRaisesRegex(ConfigurationError, "RedisStore.*ctx.fence"):
                method(connection, "digest", store.now(), "token")
        self.assertTrue(scheduler.put_job("digest", "digest", Every(60)))
"""


@pytest.mark.slow
def test_test_store_refuses_a_connection_as_redis_does(project):
    project.append(SETTINGS_FILE, "LEASELIB['URL'] = f'unix://{BASE_DIR}/unused.sock'")
    project.write("shop/tests.py", REDIS_TEST)
    assert "Ran 1 test" in project.run("manage.py", "test")


@pytest.mark.slow
def test_package_name_in_installed_apps_says_what_to_write_instead(tmp_path):
    project = Project(tmp_path)
    project.write("settings.py", "SECRET_KEY = 'test'\nINSTALLED_APPS = ['leaselib']")
    output = project.run("django", "check", "--settings", "settings")
    assert output.count('Replace it with "leaselib.integrations.django"') == 1
