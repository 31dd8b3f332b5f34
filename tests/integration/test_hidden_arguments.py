"""Error reporters send the variables of each frame. Those of leaselib must not show a job's arguments."""

import asyncio
from contextlib import contextmanager
from functools import partial

import pytest
from flask import Flask

from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.support.hosts.stack_variables import SECRET, leaking_variables, shows_in_repr, shows_in_sentry
from tests.support.hosts.web import Project
from tests.support.schedulers.runtime import RARELY
from tests.support.waiting import until

KWARGS = {"token": SECRET}
NO_LEAKS = {callback: set() for callback in ("before", "handler", "after", "start", "failed", "alert")}


class Site:
    """An application with each kind of callback, and a handler that fails.

    Attributes:
        leaks: By callback, the variables that showed the secret during its last call.
    """

    def __init__(self, store):
        self.leaks = {}
        self.shows_secret = shows_in_sentry
        self.app = Flask("site")
        self.app.config.update(
            LEASELIB_URL=store, LEASELIB_TEST_URL=store, LEASELIB_AROUND=self.around, LEASELIB_POLL_INTERVAL=0.05
        )
        Jobs(self.app)
        self.scheduler = self.app.extensions["leaselib"]
        self.scheduler.on("start", lambda event: self.look("start"))
        self.scheduler.on("failed", lambda event: self.look("failed"))
        self.scheduler.on_problem(lambda subject, text: self.look("alert"))

    def look(self, callback):
        self.leaks[callback] = leaking_variables(self.shows_secret)

    @contextmanager
    def around(self, ctx):
        self.look("before")
        try:
            yield
        finally:
            self.look("after")

    def send(self, ctx, token):
        assert token == SECRET
        self.look("handler")
        raise ConnectionRefusedError

    def send_in_event_loop(self, ctx, token):
        async def send():
            self.send(ctx, token)

        asyncio.run(send())


def add_with_args(site):
    site.scheduler.add(site.send, RARELY, name="reset", args=[SECRET])


def add_with_kwargs(site):
    site.scheduler.add(site.send, RARELY, name="reset", kwargs=KWARGS, log_tail=5)


def add_partial(site):
    site.scheduler.add(partial(site.send, token=SECRET), RARELY, name="reset")


def add_coroutine(site):
    site.scheduler.add(site.send_in_event_loop, RARELY, name="reset", kwargs=KWARGS)


def put_recurring(site):
    site.scheduler.handler("send")(site.send)
    site.scheduler.put_job("reset", "send", RARELY, kwargs=KWARGS)


def put_for_partial(site):
    site.scheduler.handler("send")(partial(site.send, token=SECRET))
    site.scheduler.put_job("reset", "send", RARELY)


each_definition = pytest.mark.parametrize(
    "define", [add_with_args, add_with_kwargs, add_partial, add_coroutine, put_recurring, put_for_partial]
)


@pytest.fixture
def site(tmp_path):
    site = Site(f"sqlite:///{tmp_path / 'jobs.db'}")
    yield site
    site.scheduler.store.close()


@each_definition
def test_run_on_a_thread(site, define):
    define(site)
    with site.scheduler:
        site.scheduler.run_now("reset")
        until(lambda: site.leaks.keys() == NO_LEAKS.keys(), "each callback")
    assert site.leaks == NO_LEAKS


@each_definition
def test_run_in_the_command(site, define):
    define(site)
    site.app.test_cli_runner().invoke(args=["leaselib", "run", "reset", "--here"], catch_exceptions=False)
    assert site.leaks == NO_LEAKS


@each_definition
def test_simulated_run(site, define):
    site.shows_secret = shows_in_repr  # The handler runs inside `run_now`, whose frames hold the job's records.
    with Simulation(site.scheduler, raise_errors=False) as simulation:
        define(site)
        site.scheduler.run_now("reset")
        simulation.advance(10)
    assert site.leaks == NO_LEAKS


def test_enqueued_job_and_its_rerun(site):
    site.scheduler.handler("send")(site.send)
    name = site.scheduler.enqueue("send", kwargs=KWARGS, jitter=0)
    with site.scheduler:
        until(lambda: site.leaks.keys() == NO_LEAKS.keys(), "each callback")
        assert site.leaks == NO_LEAKS
        del site.leaks["handler"], site.leaks["failed"]
        site.scheduler.rerun(name)
        until(lambda: site.leaks.keys() == NO_LEAKS.keys(), "the rerun")
    assert site.leaks == NO_LEAKS


DJANGO_PROGRAM = """
import queue
import django
from django.conf import settings
from leaselib import Scheduler
from tests.support.hosts.stack_variables import SECRET, leaking_variables

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}})
django.setup()
import django.db

scheduler, leaks = Scheduler("memory://", poll_interval=0.05), queue.Queue()
scheduler.on("failed", lambda event: leaks.put(leaking_variables()))
scheduler.on_problem(lambda subject, text: leaks.put(leaking_variables()))

@scheduler.handler
def send(token):
    leaks.put(leaking_variables())
    raise ConnectionRefusedError

with scheduler:
    scheduler.enqueue(send, kwargs={"token": SECRET}, jitter=0)
    print("Leaks:", [name for _ in range(3) for name in leaks.get(timeout=30)])
"""


@pytest.mark.system
@pytest.mark.slow
def test_run_under_django(tmp_path):
    project = Project(tmp_path)
    project.write("shop.py", DJANGO_PROGRAM)
    assert "Leaks: []" in project.run("shop")
