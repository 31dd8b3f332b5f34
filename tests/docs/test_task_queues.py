"""The code that replaces a task queue's calls and locks does each task's work once."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from leaselib import Scheduler
from leaselib.cli import run_command
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.servers.postgres_servers import postgres_server
from tests.support.waiting import until

PAGE = "task-queues.md"
SETTINGS = """
USE_TZ = True
INSTALLED_APPS = ["leaselib.integrations.django"]
DATABASES = {{
    "default": {{
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "postgres",
        "USER": "postgres",
        "HOST": "127.0.0.1",
        "PORT": {port},
    }}
}}
LEASELIB = {{"DATABASE": "default", "JITTER": 0, "MAX_WORKERS": 4}}
"""
LOCKED_TASKS = """
import threading
import django
django.setup()
from django.db import connection
from leaselib.integrations.django import scheduler
from shop.locks import lock_task

done = threading.Semaphore(0)
scheduler.on("success", lambda event: done.release())

@scheduler.handler
@lock_task("stock")
def add_stock(ctx, amount):
    with connection.cursor() as cursor:
        cursor.execute("SELECT amount, pg_sleep(0.2) FROM stock")
        cursor.execute("UPDATE stock SET amount = %s", [cursor.fetchone()[0] + amount])

for _ in range(4):
    add_stock.enqueue(1)
with scheduler:
    assert all(done.acquire(timeout=30) for _ in range(4))
"""
EAGER_JOBS = """
from leaselib import Scheduler

scheduler, calls = Scheduler("sqlite:///jobs.db"), []
scheduler.every(minutes=1, name="report")(lambda: calls.append("report"))

@scheduler.handler
def send(user_id):
    calls.append(user_id)
"""
EAGER_TESTS = """
import pytest
from shop.jobs import calls, scheduler, send

@pytest.mark.parametrize("user_id", [1, 2])
def test_send(user_id):
    calls.clear()
    send.enqueue(user_id)
    assert calls == [user_id]
    assert len(list(scheduler.find_jobs())) == 1
"""
SHOP_SETTINGS = """
USE_TZ = True
SECRET_KEY = "test"
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes", "shop", "leaselib.integrations.django"]
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.sqlite3",
        "NAME": "shop.db",
        "OPTIONS": {"transaction_mode": "IMMEDIATE", "timeout": 30},
    }
}
LEASELIB = {"URL": "sqlite:///jobs.db", "POLL_INTERVAL": 0.05}
"""
CRM = """
from pathlib import Path
from tests.support.waiting import until

def log(line):
    with open("pushes.txt", "a") as file:
        print(line, file=file)

def push(customer_id, data):
    log(f"{customer_id} begin {data}")
    if data == "slow":
        until(Path("release").exists, "the release", 60)
    log(f"{customer_id} end {data}")
"""
CHANGES = """
from pathlib import Path
import django
django.setup()
from shop.jobs import record_change
from shop.models import Change
from tests.support.waiting import until

def wait_for(line):
    until(lambda: line in Path("pushes.txt").read_text(), line, 40)

record_change(1, "slow")
wait_for("1 begin slow")
record_change(1, "second")
record_change(1, "third")
record_change(2, "other")
wait_for("2 end other")
Path("release").touch()
until(lambda: not Change.objects.exists(), "an empty table", 40)
"""
SHOP_TESTS = """
import json
from types import SimpleNamespace
from unittest.mock import patch
from django.contrib.auth.models import User
from django.core import mail
from django.http import Http404
from django.test import TestCase
from leaselib.testing import Simulation
from shop import jobs, views
from shop.models import Change

class PageTests(TestCase):
    def setUp(self):
        self.user = User.objects.create_user("ann", "ann@example.com")
        self.simulation = self.enterContext(Simulation(jobs.scheduler, fake_time=True, raise_errors=False))

    def test_mails_are_spaced_and_only_a_user_without_an_address_needs_no_repair(self):
        for _ in range(3):
            jobs.send.enqueue(self.user.id)
        self.simulation.advance(seconds=5)
        self.assertEqual(len(mail.outbox), 1)
        name, unknown = jobs.send.enqueue(User.objects.create_user("bob").id), jobs.send.enqueue(0)
        self.simulation.advance(minutes=1)
        job = jobs.scheduler.view(name)
        self.assertEqual((len(mail.outbox), job.state, job.needs_rerun), (3, "failed", False))
        self.assertTrue(jobs.scheduler.view(unknown).needs_rerun)

    def test_only_the_owner_polls_a_result(self):
        request = SimpleNamespace(user=self.user)
        name = json.loads(views.start_export(request).content)["name"]
        self.simulation.advance(seconds=5)
        answer = json.loads(views.poll_export(request, name).content)
        self.assertEqual(answer, {"state": "success", "result": {"email": "ann@example.com"}})
        with self.assertRaises(Http404):
            views.poll_export(SimpleNamespace(user=User.objects.create_user("bob")), name)

    def test_failed_change_is_pushed_without_another_change(self):
        with patch("shop.crm.push", side_effect=[OSError(), None]) as push:
            self.simulation.advance(seconds=30)
            jobs.record_change(1, "first")
            self.simulation.advance(minutes=6)
        self.assertEqual((push.call_count, Change.objects.count()), (2, 0))
        self.assertFalse(jobs.scheduler.view("sync:1").needs_rerun)
"""


def code_from_page(start):
    (code,) = {span for span in pages.code_spans(pages.read(PAGE)) if span.startswith(start)}
    return code


@pytest.mark.parametrize(("failures", "sent"), [(0, [42]), (3, [42]), (4, [])])
@pytest.mark.parametrize("call", ["send.enqueue(", "send.using("])
def test_enqueued_task_has_three_retries(call, failures, sent):
    scheduler = Scheduler("memory://")
    errors, mails = [OSError()] * failures, []

    @scheduler.handler(**eval(f"dict({code_from_page('retry_on=')})"))
    def send(user_id):
        if errors:
            raise errors.pop()
        mails.append(user_id)

    with Simulation(scheduler, raise_errors=False) as simulation:
        eval(code_from_page(call), {"send": send})
        assert mails == []
        simulation.advance(hours=1)
    assert (errors, mails) == ([], sent)


def scheduler_with_alerts():
    scheduler, alerts = Scheduler("memory://"), []
    scheduler.on_problem(lambda subject, _text: alerts.append(subject))
    return scheduler, alerts


def test_clean_up_catches_up_and_its_next_success_covers_a_failure(load_example, monkeypatch):
    (scheduler, alerts), command = scheduler_with_alerts(), Mock(side_effect=[None, OSError(), None])
    monkeypatch.setattr("django.core.management.call_command", command)
    load_example(pages.example(PAGE, "def clear_sessions"), scheduler=scheduler)
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.stop()
        simulation.advance(hours=20)
        simulation.start()
        simulation.advance(minutes=1)
        assert command.call_count == 1
        simulation.advance(days=1)
        assert (alerts, scheduler.view("clear_sessions").needs_rerun) == (["clear_sessions failed (OSError)"], True)
        simulation.advance(days=1)
        assert (command.call_count, scheduler.view("clear_sessions").needs_rerun) == (3, False)


@pytest.mark.parametrize(
    ("incident", "remedy", "mailed"),
    [
        ("deploy", None, [1, 2, 3]),
        ("error in a deploy", None, [1, 2, 2, 3]),
        ("crash", "rerun --missing --yes --detach", [1, 2, 1, 2, 3]),
        ("crash", "delete JOB", [1, 2]),
    ],
)
def test_long_loop_continues_after_a_deploy_but_not_after_a_crash(load_example, incident, remedy, mailed):
    (scheduler, alerts), mails = scheduler_with_alerts(), []

    def send(user_id):
        mails.append(user_id)
        if mails == [1, 2] and incident != "crash":
            scheduler.stop()
            if incident == "error in a deploy":
                raise OSError

    def find_users(id__gt):
        users = [SimpleNamespace(id=id_, email_user=lambda *_, id_=id_: send(id_)) for id_ in range(id__gt + 1, 4)]
        return Mock(order_by=lambda _: users)

    user_model = SimpleNamespace(objects=SimpleNamespace(filter=find_users))
    announce = load_example(pages.example(PAGE, "def announce"), scheduler=scheduler, User=user_model)["announce"]
    with Simulation(scheduler, raise_errors=False) as simulation:
        if incident == "crash":
            simulation.at_check(3, simulation.kill)
        job = announce.enqueue("Hello")
        simulation.advance(seconds=5)
        simulation.start()
        simulation.advance(minutes=5)
        assert len(alerts) == (incident == "crash")
        if remedy:
            assert mails == [1, 2]
            arguments = remedy.replace("JOB", job).split()
            assert run_command(arguments, "memory://", simulation.store) == 0
            simulation.advance(minutes=5)
    assert mails == mailed


@pytest.mark.slow
@pytest.mark.system
def test_fixture_makes_every_test_eager(project):
    project.write("conftest.py", pages.example("testing.md", "autouse"))
    project.write("shop/jobs.py", EAGER_JOBS)
    project.write("test_shop.py", EAGER_TESTS)
    project.environment.update(PYTEST_ADDOPTS="", PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert "2 passed" in project.run("pytest", "test_shop.py")


@pytest.mark.slow
@pytest.mark.system
def test_lock_keeps_enqueued_jobs_from_overlapping(project):
    with postgres_server() as server:
        server.sql("CREATE TABLE stock AS SELECT 0 AS amount")
        project.write("settings.py", SETTINGS.format(port=server.port))
        project.write("shop/locks.py", pages.example(PAGE, "def lock_task"))
        project.write("tasks.py", LOCKED_TASKS)
        project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
        project.run("tasks.py")
        assert server.sql("SELECT amount FROM stock") == [(4,)]


@pytest.fixture
def shop(project):
    """A Django project with the page's app, and the views that poll a result."""
    project.write("settings.py", SHOP_SETTINGS)
    project.write("shop/__init__.py", "")
    project.write("shop/crm.py", CRM)
    polling = [pages.example("stored-jobs.md", text) for text in ("def export(user_id)", "def poll_export(request")]
    for block in [*pages.code_blocks(PAGE), *polling]:
        project.append(pages.file_name(block), block)
    project.environment["DJANGO_SETTINGS_MODULE"] = "settings"
    return project


@pytest.mark.slow
@pytest.mark.system
def test_examples_work_together(shop):
    shop.write("shop/tests.py", SHOP_TESTS)
    assert "Ran 3 tests" in shop.run("django", "test", "shop")


@pytest.mark.slow
@pytest.mark.system
def test_changes_during_a_customers_run_follow_it_without_overlap(shop):
    # The periodic job would hide a lost change.
    shop.append("shop/jobs.py", 'scheduler.remove("request_pending_syncs")')
    shop.write("changes.py", CHANGES)
    shop.write("pushes.txt", "")
    shop.run("django", "migrate", "--run-syncdb")
    with shop.running("django", "leaselib", "worker"), shop.running("django", "leaselib", "worker"):
        until(lambda: len(shop.started_pids()) == 2, "both workers", 60)
        shop.run("changes.py")
    assert (shop.folder / "pushes.txt").read_text().splitlines() == [
        *["1 begin slow", "2 begin other", "2 end other", "1 end slow"],
        *["1 begin second", "1 end second", "1 begin third", "1 end third"],
    ]
