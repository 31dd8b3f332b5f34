"""The web applications that `bench_calls.py` times: python -m harness.web_calls WORK URL SIZE

It prints the times as JSON. The application's database is the store's, or SQLite in memory if the store is Redis.
"""

import json
import sys
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from functools import partial
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.db import transaction
from django.tasks import signals
from flask import Flask
from flask_sqlalchemy import SQLAlchemy

from leaselib import At, ConfigurationError, Scheduler
from leaselib.integrations.flask import Jobs

BACKENDS = {
    "leaselib": "leaselib.integrations.django.backend.TaskBackend",
    "django-tasks-db": "django_tasks_db.DatabaseBackend",
}
ARGUMENT_CALLS = 20
ROWS_PER_KIB = 20
TIMEOUT_S = 60

Figures = dict[str, float]


def time_ms(work: Callable[[], object], repeats: int = 1) -> float:
    began = time.perf_counter()
    for _ in range(repeats):
        work()
    return (time.perf_counter() - began) * 1000


def set_up_django(url: str, library: str = "leaselib") -> None:
    parts = urlsplit(url)
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    store = {"DATABASE": "default"}
    if parts.scheme == "sqlite":
        database |= {"NAME": url.removeprefix("sqlite:///"), "OPTIONS": {"transaction_mode": "IMMEDIATE"}}
        database["OPTIONS"]["init_command"] = "PRAGMA journal_mode = WAL"  # The store uses this mode too.
    elif parts.scheme.startswith("postgres"):
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": parts.path[1:], "USER": parts.username}
        database |= {"PASSWORD": parts.password, "HOST": parts.hostname, "PORT": parts.port}
    else:
        store = {"URL": url}
    settings.configure(
        DATABASES={"default": database},
        INSTALLED_APPS=["harness", "leaselib.integrations.django" if library == "leaselib" else "django_tasks_db"],
        LEASELIB={**store, "JITTER": 0},
        TASKS={"default": {"BACKEND": BACKENDS[library]}},
    )
    django.setup()
    call_command("migrate", verbosity=0)


def django_scheduler() -> Scheduler:
    from leaselib.integrations.django import scheduler

    return scheduler


def set_up_flask(url: str) -> tuple[Jobs, SQLAlchemy]:
    app, jobs, db = Flask(__name__), Jobs(), SQLAlchemy()
    is_sql = url.startswith(("sqlite", "postgres"))
    app.config["SQLALCHEMY_DATABASE_URI"] = url.replace("postgresql:", "postgresql+psycopg:") if is_sql else "sqlite://"
    app.config["LEASELIB_URL"] = url
    db.init_app(app)
    jobs.init_app(app, start=False)
    app.app_context().push()
    return jobs, db


def time_commit(begin: Callable[[], AbstractContextManager[object]], enqueue: Callable[[], object], jobs: int) -> float:
    """Return the time that a transaction takes to end, once it has enqueued this many jobs."""
    with begin():
        time_ms(enqueue, jobs)
        began = time.perf_counter()
    return (time.perf_counter() - began) * 1000


def time_commits(url: str, count: int) -> Figures:
    set_up_django(url)
    jobs, db = set_up_flask(url)

    def enqueue_in_session() -> None:
        db.session.connection()  # An application has used its connection by now.
        jobs.scheduler.enqueue("echo", kwargs={"value": 1})

    commits = {
        "Django's commit": (transaction.atomic, partial(django_scheduler().enqueue, "echo", kwargs={"value": 1})),
        "Flask-SQLAlchemy's commit": (db.session.begin, enqueue_in_session),
    }
    django_scheduler().enqueue("echo")  # This creates the tables.
    for commit in commits.values():
        time_commit(*commit, 2)
    return {name: time_commit(*commit, count) for name, commit in commits.items()}


def time_tasks(library: str, url: str, count: int) -> Figures:
    """Return the times in which this many tasks are enqueued, run by one worker with its defaults, and read."""
    set_up_django(url, library)
    from harness.tasks import echo

    results, finished = [echo.enqueue(0)], threading.Semaphore(0)
    enqueue_ms = time_ms(lambda: results.append(echo.enqueue(1)), count)
    ends: list[float] = []

    def on_finished(**_arguments: object) -> None:
        ends.append(time.perf_counter())
        finished.release()

    signals.task_finished.connect(on_finished)
    if library == "leaselib":
        with django_scheduler():
            assert all(finished.acquire(timeout=TIMEOUT_S) for _ in results), "The tasks do not finish."
    else:
        call_command("db_worker", "--batch", "--no-startup-delay", "--no-reload", verbosity=0)
    values = []
    read_ms = time_ms(lambda: values.append(echo.get_result(results.pop().id).return_value), count)
    assert values == [1] * count
    return {
        f"`task.enqueue()` with {library}": enqueue_ms,
        f"Running tasks with {library}": (ends[-1] - ends[0]) * 1000,
        f"`task.get_result()` with {library}": read_ms,
    }


def time_arguments(url: str, kibibytes: int) -> Figures:
    """Return the time of one call whose argument is a list of small dicts."""
    set_up_django(url)
    from harness.tasks import echo

    jobs, db = set_up_flask(url)
    scheduler = django_scheduler()
    handler = scheduler.handler("send")(lambda value: None)
    rows = [
        {"id": 1000 + row, "email": f"u{row:04}@example.com", "paid": True} for row in range(kibibytes * ROWS_PER_KIB)
    ]
    kwargs, too_large = {"value": rows}, rows * 20
    names = map(str, range(sys.maxsize))

    def enqueue_in_session() -> None:
        with db.session.begin():
            jobs.scheduler.enqueue("send", kwargs=kwargs)

    def refuse(enqueue: Callable[[object], object]) -> None:
        with suppress(ConfigurationError):
            enqueue(too_large)
            raise AssertionError("The argument is within the limit.")

    calls = {
        "`send.enqueue(rows)`": lambda: handler.enqueue(rows),
        "`put_job()` with rows": lambda: scheduler.put_job(
            next(names), "send", At(scheduler.store.now()), kwargs=kwargs
        ),
        "`send.enqueue(rows)` in `atomic()`": transaction.atomic(lambda: handler.enqueue(rows)),
        "`enqueue()` with rows in a Flask-SQLAlchemy session": enqueue_in_session,
        "`task.enqueue(rows)`": lambda: echo.enqueue(rows),
        "`send.enqueue(rows * 20)`, refused": partial(refuse, handler.enqueue),
        "`task.enqueue(rows * 20)`, refused": partial(refuse, echo.enqueue),
    }
    for call in calls.values():
        call()
    return {name: time_ms(call, ARGUMENT_CALLS) / ARGUMENT_CALLS for name, call in calls.items()}


WORKS: dict[str, Callable[[str, int], Figures]] = {
    "commits": time_commits,
    "arguments": time_arguments,
    **{library: partial(time_tasks, library) for library in BACKENDS},
}

if __name__ == "__main__":
    work, url, size = sys.argv[1:]
    print(json.dumps(WORKS[work](url, int(size))))
