"""The sites that `bench_starts.py` serves. Each view enqueues a job in a transaction, and the job reports its start.

The environment names what runs the job, the store's URL, and the pipe to which the job writes the time.
"""

import logging
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

URL = os.environ["BENCH_URL"]
USES_HUEY = os.environ["BENCH_RUNNER"] == "huey"
RUNS_IN_WEB_PROCESS = os.environ["BENCH_RUNNER"] == "web"
urlpatterns: list[Any] = []


def report_start() -> None:
    started_s = time.monotonic()
    with open(os.environ["BENCH_PIPE"], "w") as pipe:
        print(started_s, file=pipe)


if USES_HUEY:
    from huey import PostgresHuey, RedisHuey, SqliteHuey

    if URL.startswith("sqlite"):
        huey = SqliteHuey(filename=URL.removeprefix("sqlite:///"), fsync=True)
    else:
        huey = PostgresHuey(dsn=URL) if URL.startswith("postgres") else RedisHuey(url=URL)
    huey_task = huey.task(name="report_start")(report_start)


def django_site() -> Callable[..., Any]:
    from django.conf import settings
    from django.core.wsgi import get_wsgi_application
    from django.db import transaction
    from django.http import HttpResponse
    from django.urls import path

    settings.configure(
        ALLOWED_HOSTS=["127.0.0.1"],
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
        INSTALLED_APPS=[] if USES_HUEY else ["leaselib.integrations.django"],
        LEASELIB={"URL": URL, "START": RUNS_IN_WEB_PROCESS},
        ROOT_URLCONF=__name__,
    )
    application = get_wsgi_application()
    if USES_HUEY:
        enqueue = partial(transaction.on_commit, huey_task)
    else:
        from leaselib.integrations.django import scheduler

        enqueue = partial(scheduler.enqueue, scheduler.handler(report_start))

    @transaction.atomic
    def view(request: object) -> HttpResponse:
        enqueue()
        return HttpResponse(headers={"Content-Length": "0"})

    urlpatterns.append(path("", view))
    return application


def flask_site() -> Callable[..., Any]:
    from flask import Flask
    from flask_sqlalchemy import SQLAlchemy

    app = Flask(__name__)
    app.config.update(SQLALCHEMY_DATABASE_URI="sqlite://", LEASELIB_URL=URL)
    if not RUNS_IN_WEB_PROCESS:
        app.config["LEASELIB_START"] = False
    db = SQLAlchemy(app)
    if not USES_HUEY:
        from leaselib.integrations.flask import Jobs

        jobs = Jobs(app)
        jobs.handler(report_start)

    class Order(db.Model):
        id = db.Column(db.Integer, primary_key=True)

    with app.app_context():
        db.create_all()

    @app.get("/")
    def view() -> str:
        db.session.add(Order())
        if not USES_HUEY:
            jobs.scheduler.enqueue(report_start)
        db.session.commit()
        if USES_HUEY:
            huey_task()
        return ""

    return app


def run_worker(framework: str) -> None:
    """Run the site's own worker command."""
    logging.disable(logging.INFO)
    if framework == "django":
        from django.core.management import call_command

        django_site()
        call_command("leaselib", "worker")
    else:
        from flask.cli import FlaskGroup

        FlaskGroup(create_app=flask_site).main(["leaselib", "worker"])


if __name__ == "__main__":
    run_worker(sys.argv[1])
