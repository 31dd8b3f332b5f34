"""One set of jobs as a script, a Django project and a Flask application, and the workers that run them."""

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing, contextmanager

import pytest

from leaselib import Scheduler
from tests.support.processes import signal_group
from tests.support.programs import PROJECT_ROOT
from tests.support.waiting import until

MARKS = [pytest.mark.slow, pytest.mark.system, pytest.mark.skipif(os.name != "posix", reason="They use signals.")]
OPTIONS = {"poll_interval": 0.05, "jitter": 0, "lease": 10, "heartbeat": 0.2}

SCRIPT = f"""
import contextlib, sqlite3
from leaselib import Scheduler
scheduler = Scheduler("sqlite:///jobs.db", stop_timeout=3, **{OPTIONS})
database = sqlite3.connect("rows.db")

@contextlib.contextmanager
def transaction():
    with database:
        yield

def insert(text):
    database.execute("INSERT INTO rows VALUES (?)", [text])
"""
DJANGO = """
from django.db import connection
from django.db.transaction import atomic as transaction, on_commit
from leaselib.integrations.django import scheduler

def insert(text):
    connection.cursor().execute("INSERT INTO rows VALUES (%s)", [text])
"""
FLASK = """
import contextlib, sqlalchemy
from flask_sqlalchemy import SQLAlchemy
from leaselib.integrations.flask import Jobs
db, scheduler = SQLAlchemy(), Jobs()

@contextlib.contextmanager
def transaction():
    yield
    db.session.commit()

def insert(text):
    db.session.execute(sqlalchemy.text("INSERT INTO rows VALUES (:text)"), {"text": text})
"""
JOBS = """
import contextlib, logging, os, signal, subprocess, sys, threading, time
from leaselib import Aborted

handler = lambda **options: scheduler.handler(subprocess=True, **options)
log = logging.getLogger("shop")

def note(text):
    with open("notes", "a") as file:
        print(text, file=file)

def wait_for_go():
    note(f"started {os.getpid()}")
    while not os.path.exists("go"):
        time.sleep(0.02)

@scheduler.handler
def notice(text):
    note(text)

@contextlib.contextmanager
def tagged(ctx):
    note(f"around {ctx.job} {ctx.attempt} {os.getpid()} {hasattr(ctx, 'checkpoint')}")
    yield

@handler(around=[tagged, transaction], log_tail=5)
def book(text):
    insert(text)
    notice.enqueue(text)
    log.info("Booked %s", text)
    print(f"printed {text}\\n", end="")  # With several writes, the worker's log line could land between them.
    return {"pid": os.getpid()}

@scheduler.every(days=3000, catch_up=0, subprocess=True, around=transaction)
def periodic():
    insert("periodic")
    return os.getpid()

def is_outage(error):
    return isinstance(error.__cause__, ConnectionError)

@handler(around=transaction, retry_on=is_outage, tries=2, retry_delay=0.01, discard_on=LookupError)
def fail(kind):
    note("called")
    insert("failed")
    notice.enqueue("failed")
    class Unimportable(KeyError):
        pass
    if kind == "discarded":
        raise Unimportable("gone")
    raise ValueError("not sent") from ConnectionError("refused")

@handler(around=transaction)
def swallow():
    insert("half")
    try:
        wait_for_go()
    except Exception as error:
        note(f"caught {isinstance(error, Aborted)} {error.reason}")
    return "done"

@handler()
def interrupt_commit(function):
    def interrupt(frame, event, _):
        if event == "call" and frame.f_code.co_name == function:
            sys.setprofile(None)
            signal.raise_signal(signal.SIGVTALRM)

    with transaction():
        insert("committed")
        notice.enqueue("first")
        if "on_commit" in globals():
            on_commit(callback)
        notice.enqueue("second")
        sys.setprofile(interrupt)
    note("continued")

def callback():
    note("callback")
"""
DJANGO_FILES = {
    "shop/jobs.py": DJANGO + JOBS,
    "shop/tasks.py": """
import os
from django.dispatch import receiver
from django.tasks import signals, task
from shop.jobs import insert, note, sys, wait_for_go

@task(takes_context=True)
def export(context, kind):
    insert(kind)
    if kind == "raises":
        raise OSError(f"attempt {context.attempt}")
    if kind == "hangs":
        wait_for_go()
    return object() if kind == "unstorable" else os.getpid()

@receiver(signals.task_finished)
def finished(task_result, **_):
    value = task_result.return_value if task_result.status == "SUCCESSFUL" else None
    note(f"finished {task_result.status} {value} {sys.exception()!r}")
""",
    "settings.py": f"""
SECRET_KEY, INSTALLED_APPS = "test", ["leaselib.integrations.django", "shop"]
DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": "rows.db"}}}}
LEASELIB = {{"URL": "sqlite:///jobs.db", **{OPTIONS}}}
TASKS = {{"default": {{
    "BACKEND": "leaselib.integrations.django.backend.TaskBackend",
    "OPTIONS": {{"subprocess": True, "retry_on": OSError, "tries": 2, "retry_delay": 0.01}},
}}}}
""",
    "wsgi.py": "from django.core.wsgi import get_wsgi_application\napp = get_wsgi_application()\n",
}
FLASK_FILES = {
    "shop/jobs.py": FLASK + JOBS,
    "factory.py": f"""
import os, flask
from shop.jobs import db, scheduler

def create_app(database="other"):
    app = flask.Flask("shop")
    app.config.update({{f"LEASELIB_{{name.upper()}}": value for name, value in {OPTIONS}.items()}})
    app.config.update(LEASELIB_URL="sqlite:///jobs.db", SQLALCHEMY_DATABASE_URI=f"sqlite:///{{os.getcwd()}}/{{database}}.db")
    db.init_app(app)
    scheduler.init_app(app)
    return app
""",
    "wsgi.py": "from factory import create_app\napp = create_app('rows')\n",
}
FILES = {"script": {"shop/jobs.py": SCRIPT + JOBS}, "django": DJANGO_FILES, "flask": FLASK_FILES}
WORKERS = {
    "script": ["-m", "leaselib", "worker", "shop.jobs"],
    "django": ["-m", "django", "leaselib", "worker"],
    "flask": ["-m", "flask", "--app", "factory:create_app('rows')", "leaselib", "worker"],
}


class Project:
    """A project's folder, and a scheduler that enqueues its jobs by name. `more_jobs` is appended to its jobs."""

    def __init__(self, folder, host, more_jobs=""):
        self.folder, self.host = folder, host
        (folder / "shop").mkdir()
        for name, text in {"shop/__init__.py": "", "notes": "", **FILES[host]}.items():
            (folder / name).write_text(text + (more_jobs if name == "shop/jobs.py" else ""))
        self._sql("CREATE TABLE rows (text)")
        self.client = Scheduler(f"sqlite:///{folder}/jobs.db")
        self.environment = {**os.environ, "PYTHONPATH": f"{PROJECT_ROOT}:{folder}"}
        if host == "django":
            self.environment["DJANGO_SETTINGS_MODULE"] = "settings"

    def close(self):
        self.client.store.close()

    @contextmanager
    def worker(self, *arguments):
        with (self.folder / "log").open("a") as log:
            command = [sys.executable, *(arguments or WORKERS[self.host])]
            options = {"cwd": self.folder, "env": self.environment, "stdout": log, "stderr": log}
            with subprocess.Popen(command, stdin=subprocess.PIPE, start_new_session=True, **options) as process:
                try:
                    yield process
                finally:
                    signal_group(process.pid, signal.SIGKILL)

    def python(self, code):
        """Run code in the project, and return what it prints."""
        options = {"cwd": self.folder, "env": self.environment, "capture_output": True, "text": True, "timeout": 60}
        ended = subprocess.run([sys.executable, "-c", code], check=False, **options)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout

    def _sql(self, statement):
        with closing(sqlite3.connect(self.folder / "rows.db", timeout=20)) as connection, connection:
            return [row[0] for row in connection.execute(statement)]

    def reset(self):
        self._sql("DELETE FROM rows")
        (self.folder / "notes").write_text("")

    def rows(self):
        return self._sql("SELECT text FROM rows")

    def notes(self):
        return (self.folder / "notes").read_text().splitlines()

    def log(self):
        return (self.folder / "log").read_text()

    def go(self):
        (self.folder / "go").touch()

    def enqueue(self, handler, **kwargs):
        return self.client.enqueue(handler, kwargs=kwargs)

    def children(self):
        """Return the process ID of each call that has reached `wait_for_go`."""
        return [int(note.split()[1]) for note in self.notes() if note.startswith("started")]

    def started(self, count=1):
        until(lambda: len(self.children()) >= count, f"call {count}", within_s=60)
        return self.children()[count - 1]

    def ended(self, job):
        """Wait until a one-off has no further try, and return its last run."""
        until(lambda: self.client.view(job).state in ("success", "failed"), f"the end of {job}", within_s=60)
        return self.client.store.runs(job)[0]

    def run(self, handler, **kwargs):
        return self.ended(self.enqueue(handler, **kwargs))
