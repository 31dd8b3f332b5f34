"""The example projects start as their pages say, and their jobs survive a project's chores."""

import asyncio
import base64
import email
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
import urllib.error
import urllib.request
from collections import Counter
from contextlib import ExitStack, closing, contextmanager
from datetime import timedelta
from unittest import mock
from uuid import uuid4

import pytest

from leaselib import At, Scheduler, open_store
from leaselib.testing import Simulation
from tests.docs import pages
from tests.support.ports import free_port
from tests.support.postgres_servers import postgres_server
from tests.support.redis_servers import RedisServer
from tests.support.waiting import until
from tests.support.web import Project, responds

pytestmark = [pytest.mark.system, pytest.mark.long]

DAY_S = 86400
# This is appended to a project's jobs. It records successes, and adds runs for the chores to disturb.
OBSERVERS = """
import os, pathlib

@jobs.on("success")
def record(event):
    if event.runner.startswith("instance-"):
        return  # A simulation in the project's tests has its own store.
    with open("successes.txt", "a") as file:
        file.write(f"{event.job} {event.slot}\\n")

@jobs.every(seconds=0.5, lease=4)
def tick():
    pass

@jobs.handler("hold", lease=4)
def hold(ctx):
    pathlib.Path(f"{ctx.job}.{os.getpid()}").touch()
    while not os.path.exists(f"{ctx.job}-may-end"):
        ctx.sleep(0.05)
"""


class Example(Project):
    """A copy of an example project. Subclasses define its chores."""

    def __init__(self, folder):
        shutil.copytree(pages.MANUAL / "examples" / self.name, folder, ignore=shutil.ignore_patterns("db.sqlite3*"))
        super().__init__(folder)
        self.url = f"sqlite:///{folder}/db.sqlite3"
        self.port = free_port()
        for name in (*pages.table(f"examples/{self.name}/README.md", "Variable"), "PYTEST_ADDOPTS"):
            self.environment.pop(name, None)
        self.environment.update(PORT=str(self.port), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
        self.reminders = {}

    def request(self, path, form=None, password=""):
        headers = {"Authorization": b"Basic " + base64.b64encode(f"admin:{password}".encode())} if password else {}
        request = urllib.request.Request(f"http://127.0.0.1:{self.port}{path}", form and form.encode(), headers)
        try:
            response = urllib.request.urlopen(request, timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

    def remind(self, seconds):
        """Create a reminder through the view, and return the name of its job."""
        text = uuid4().hex
        status, body = self.request("/reminders", f"text={text}&seconds={seconds}")
        assert status == 201, body
        job = json.loads(body)["job"]
        self.reminders[job] = text
        return job

    @contextmanager
    def process(self, kind):
        """Run a line of the Procfile in the background."""
        lines = dict(line.split(": ") for line in (self.folder / "Procfile").read_text().splitlines())
        words = [word for word in shlex.split(lines[kind]) if word not in ("env", "python")]
        variables = dict(word.split("=") for word in words if "=" in word)
        with ExitStack() as stack:
            with mock.patch.dict(self.environment, variables, GUNICORN_CMD_ARGS=f"--bind 127.0.0.1:{self.port}"):
                process = stack.enter_context(self.running(*words[len(variables) :]))
            yield process

    def wait_until_sent(self, job):
        self.wait_for_success(job)
        assert f"Reminder: {self.reminders[job]!r}" in self._output_file.read_text()


class FlaskExample(Example):
    name = "flask"
    program, jobs_file = "flask", "app.py"
    application = "app:create_app()"

    def install(self):
        self.append(self.jobs_file, OBSERVERS)
        self.run("flask", "db", "upgrade")

    def build(self):
        with mock.patch.dict(self.environment, DATABASE_URL="sqlite:///:memory:", LEASELIB_URL=""):
            assert "/reminders" in self.run("flask", "routes")

    def migrate(self):
        self.run("flask", "db", "migrate")
        assert len(list(self.folder.glob("migrations/versions/*.py"))) == 1, "an empty migration was generated"
        self.append("app.py", "class Tag(db.Model):\n    id = db.Column(db.Integer, primary_key=True)")
        assert "Detected added table 'tag'" in self.run("flask", "db", "migrate")
        assert "Running upgrade 0001" in self.run("flask", "db", "upgrade")

    def flush(self):
        self.run_in_application("db.drop_all(); db.create_all(); assert Reminder.query.count() == 0")

    def clear_cache(self):
        """Use Flask-Caching, whose key prefix makes even the store's own database safe."""
        url = self.environment.get("LEASELIB_URL") or self.environment["CACHE_URL"]
        config = {"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url}
        self.run_in_application(
            f"from flask_caching import Cache; cache = Cache(app, config={config})\n"
            "assert cache.set('a', 1) and cache.clear() and cache.get('a') is None"
        )

    def run_tests(self):
        assert "3 passed" in self.run("pytest")

    def run_in_application(self, code):
        self.write("chore.py", f"from app import *\napp = create_app()\napp.app_context().push()\n{code}")
        self.run("chore.py")


class DjangoExample(Example):
    name = "django"
    program, jobs_file = "manage.py", "reminders/jobs.py"
    application = "website.wsgi"

    def install(self):
        self.append(self.jobs_file, f"jobs = scheduler\n{OBSERVERS}")
        assert "leaselib.W" not in self.run("manage.py", "migrate")

    def build(self):
        with mock.patch.dict(self.environment, DATABASE_URL="", LEASELIB_URL="", CACHE_URL=""):
            assert "static files copied" in self.run("manage.py", "collectstatic", "--noinput")

    def migrate(self):
        self.append("reminders/models.py", "class Tag(models.Model):\n    id = models.IntegerField(primary_key=True)")
        self.run("manage.py", "makemigrations")
        assert "0002_tag... OK" in self.run("manage.py", "migrate")

    def flush(self):
        self.run("manage.py", "dumpdata", "--output", "data.json")
        self.run("manage.py", "flush", "--noinput")
        assert "Installed" in self.run("manage.py", "loaddata", "data.json")

    def clear_cache(self):
        assert self.request("/")[0] == 200
        self.run("manage.py", "shell", "-c", "from django.core.cache import cache; assert cache.clear()")

    def run_tests(self):
        assert "Ran 3 tests" in self.run("manage.py", "test")
        assert "3 passed" in self.run("pytest", "-p", "django", "--ds", "website.settings", "reminders/tests.py")


@pytest.fixture(params=[FlaskExample, DjangoExample], ids=lambda example: example.name)
def example(request, tmp_path):
    return request.param(tmp_path / "project")


@pytest.fixture(params=["sqlite", "redis", "postgres"])
def example_store(request, example):
    """The example's store. The cache is always on Redis, and a store on PostgreSQL shares the project's database."""
    with ExitStack() as stack:
        redis_url = f"redis://127.0.0.1:{stack.enter_context(RedisServer()).port}"
        example.environment.update(CACHE_URL=f"{redis_url}/1", SECRET_KEY="secret", DASHBOARD_PASSWORD="sesame")
        if request.param == "redis":
            example.url = example.environment["LEASELIB_URL"] = f"{redis_url}/0"
        elif request.param == "postgres":
            example.url = stack.enter_context(postgres_server()).url()
            scheme = "postgresql+psycopg:" if example.name == "flask" else "postgresql:"
            example.environment["DATABASE_URL"] = example.url.replace("postgresql:", scheme)
        yield stack.enter_context(closing(open_store(example.url)))


def test_example_starts_with_one_command(example):
    command = pages.example(f"examples/{example.name}/README.md", "pip install", "shell").splitlines()[-1]
    with example.running(command.removeprefix("python ")):
        until(lambda: responds(example.port), "the server", 60)
        example.wait_until_sent(example.remind(0))
        example.wait_for_success("delete_sent_reminders")
        assert "delete_sent_reminders" in example.request("/jobs/")[1]
        assert example.request("/reminders", "seconds=1")[0] == 400


def test_manuals_test_of_a_view_passes(tmp_path):
    example = FlaskExample(tmp_path / "project")
    example.write("conftest.py", pages.example("testing.md", "# conftest.py"))
    example.append("test_app.py", pages.example("testing.md", "# test_app.py"))
    assert "4 passed" in example.run("pytest")
    assert f"starts on {Simulation(Scheduler('memory://')).now.date()}" in pages.read("testing.md")


def interrupt_a_run(example, store, job, interrupt):
    """Call `interrupt` with the ID of a worker that is running a job, and wait until another one has completed it."""

    def workers():
        return [int(file.suffix[1:]) for file in example.folder.glob(f"{job}.*")]

    store.put_job(job, "hold", At(store.now()))
    interrupt(until(workers, "the first attempt", 60)[0])
    until(lambda: len(workers()) > 1, "another worker to continue the run", 60)
    example.write(f"{job}-may-end", "")
    assert example.wait_for_success(job).attempt > 1


@pytest.mark.timeout(300)
def test_jobs_survive_chores(example, example_store):
    store = example_store
    example.build()
    assert not list(example.folder.glob("db.sqlite3*"))
    example.install()
    with example.running(
        "gunicorn", "--workers", "2", "--bind", f"127.0.0.1:{example.port}", example.application
    ) as server:
        until(lambda: len(example.started_pids()) == 2 and responds(example.port), "two workers", 60)
        assert [example.request("/jobs/", password=word)[0] for word in ("", "wrong", "sesame")] == [401, 401, 200]

        def reload():
            interrupt_a_run(example, store, "reloaded", lambda _: server.send_signal(signal.SIGHUP))

        def kill_worker():
            interrupt_a_run(example, store, "killed", lambda pid: os.kill(pid, signal.SIGKILL))

        # No reminder is due during the flush, because its handler needs the table.
        flushed = example.remind(DAY_S)
        example.flush()
        waiting = [flushed]
        for chore in (example.migrate, example.clear_cache, example.run_tests, reload, kill_worker):
            waiting.append(example.remind(DAY_S))
            for seconds in (0, 1, 2):
                example.remind(seconds)
            chore()

        assert {job.name for job in store.find_jobs(handler="remind")} == set(example.reminders)
        assert not store.status(["delete_sent_reminders"])[0].paused, "the project's tests paused the real job"
        end = store.now()
        for job in waiting:
            store.put_job(job, "remind", At(end), kwargs=store.get_job(job).kwargs)
        example.wait_for_success(flushed)
        for job in example.reminders.keys() - {flushed}:
            example.wait_until_sent(job)
        until(lambda: any(run.slot > end and run.status == "success" for run in store.runs("tick")), "a later tick")

    assert {len(store.runs(job)) for job in example.reminders} == {1}
    successes = Counter((example.folder / "successes.txt").read_text().splitlines())
    assert set(successes.values()) == {1}, successes.most_common(5)


class Mailbox:
    """An aiosmtpd handler. It always accepts alerts, but can refuse or hold the messages that jobs send."""

    def __init__(self):
        self.alerts, self.work = [], []
        self.refuses = False
        self.holding, self.released = threading.Event(), threading.Event()

    async def handle_DATA(self, _server, _session, envelope):
        message = email.message_from_bytes(envelope.content)
        subject, body = message["Subject"], message.get_payload(decode=True).decode().strip()
        if not subject.startswith(("Reminder", "Report")):
            self.alerts.append((subject, body))
            return "250 OK"
        if self.refuses:
            return "451 Try again later"
        self.holding.set()
        await asyncio.to_thread(self.released.wait, 60)
        self.work.append(body if subject == "Reminder" else subject)
        return "250 OK"


@pytest.fixture
def mailbox(example):
    from aiosmtpd.controller import Controller

    server = Controller(Mailbox(), hostname="127.0.0.1", port=free_port(), server_hostname="localhost")
    server.start()
    example.environment.update(SMTP_HOST="127.0.0.1", SMTP_PORT=str(server.port))
    yield server.handler
    server.stop()


@pytest.mark.timeout(400)
def test_work_is_done_once_through_a_failure_a_deploy_and_a_repair(example, example_store, mailbox):
    store = example_store
    # At any time of day, one report is due and the next is far off. The retries take seconds instead of minutes.
    report_slot = store.now() - timedelta(hours=2)
    code = (example.folder / example.jobs_file).read_text().replace("hour=4", f"hour={report_slot.hour}")
    example.write(example.jobs_file, code.replace("minutes=2**tries", "seconds=1"))

    def statuses(job):
        return [run.status for run in store.runs(job)]

    def suggested_repairs():
        output = example.run(example.program, "leaselib", "failures")
        return re.findall(r"`([^`\n]* rerun [^`\n]*)`", output)

    def paste(command):
        return subprocess.check_output(shlex.split(command), cwd=example.folder, env=example.environment, text=True)

    with example.process("release") as release:
        assert release.wait(60) == 0
    with example.process("web") as web:
        until(lambda: responds(example.port), "the web server", 60)
        mailbox.refuses = True
        failing = [example.remind(0) for _ in range(5)]
        with example.process("worker") as old_worker:
            until(lambda: all(statuses(job) == ["failed"] * 5 for job in failing), "the last tries", 90)
            assert statuses("nightly-report") == ["failed"]
            mailbox.refuses = False
            in_flight = example.remind(0)
            assert mailbox.holding.wait(60)
            old_worker.terminate()
            until(lambda: "Stopping. Waiting" in example.output(), "the worker to wait for the reminder")
            mailbox.released.set()
            old_worker.wait(60)
        web.send_signal(signal.SIGHUP)
        between_workers = example.remind(0)
        with example.process("worker") as new_worker:
            example.wait_until_sent(between_workers)
            assert mailbox.work == [example.reminders[in_flight], example.reminders[between_workers]]
            repair = suggested_repairs()[0]
            paste(repair)
            until(lambda: all(statuses(job)[0] == "success" for job in [*failing, "nightly-report"]), "the repair", 60)
            assert suggested_repairs() == []
            assert "Queued 0 reruns" in paste(repair)

    report = f"Report for {report_slot.date() - timedelta(days=1)}"
    assert Counter(mailbox.work) == Counter([report, *example.reminders.values()])
    assert {len(statuses(job)) for job in failing} == {6}
    assert example.started_pids() == {old_worker.pid, new_worker.pid}
    assert sorted(subject for subject, _ in mailbox.alerts) == [
        "nightly-report failed (SMTPDataError)",
        "remind failed (RuntimeError)",
        "remind failed (SMTPDataError)",
    ]
    assert all("Traceback" in body for _, body in mailbox.alerts)
