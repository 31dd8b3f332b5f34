"""Context variables do not pass from one handler or listener to the next."""

from contextlib import nullcontext
from contextvars import ContextVar

import flask
import pytest

from leaselib import At, Scheduler
from leaselib._system.hosts.isolation import call_isolated
from leaselib.integrations.flask import Jobs
from leaselib.testing import Simulation
from tests.support.hosts.web import Project
from tests.support.schedulers.runtime import RARELY, EventRecorder

tenant = ContextVar("tenant", default="nobody")

DJANGO_PROGRAM = """
import queue
import django
from django.conf import settings
from django.core.cache import caches
from django.db import connections
from django.utils import timezone, translation
from leaselib import Scheduler

settings.configure(
    TIME_ZONE="UTC",
    CACHES={"broken": {"BACKEND": "no.Such"}, "default": {"BACKEND": "django.core.cache.backends.locmem.LocMemCache"}},
)
django.setup()
scheduler, results, clients = Scheduler("memory://", max_workers=1, catch_up=0), queue.Queue(), set()
scheduler.on("success", results.put)

@scheduler.every(days=36500)
def invoice():
    print(translation.get_language(), timezone.get_current_timezone_name())
    clients.update([caches["default"], connections["default"]])
    translation.activate("fr")
    timezone.activate("Europe/Paris")

with scheduler:
    for _ in range(3):
        scheduler.run_now("invoice")
        results.get(timeout=20)
print(len(clients), "clients")
"""


@pytest.mark.parametrize("simulated", [False, True])
def test_each_handler_and_listener_starts_without_values(simulated):
    seen = []

    def switch_tenant():
        seen.append(tenant.get())
        tenant.set("acme")

    scheduler = Scheduler("memory://", max_workers=1, catch_up=0)
    scheduler.add(switch_tenant, RARELY, name="job")
    scheduler.handler("stored")(switch_tenant)
    scheduler.on("success", lambda event: switch_tenant())
    events = EventRecorder(scheduler)
    with Simulation(scheduler) if simulated else scheduler as running:
        for count in (1, 2):
            scheduler.run_now("job")
            events.wait("success", count=count)
        scheduler.put_job("once", "stored", At(scheduler.store.now()))
        if simulated:
            running.advance(5)
        events.wait("success", count=3)
    assert seen == ["nobody"] * 6
    assert tenant.get() == "nobody"


def test_handler_sees_what_around_sets():
    scheduler = Scheduler("memory://", around=lambda: nullcontext(tenant.set("acme")))
    scheduler.add(lambda: tenant.get().upper(), RARELY, name="job")
    with Simulation(scheduler):
        scheduler.run_now("job")
        assert scheduler.store.runs("job")[0].result == "ACME"
    assert tenant.get() == "nobody"


@pytest.mark.parametrize("pushes", ["app", "request", "app app", "app request", "request app", "request app request"])
@pytest.mark.parametrize("setup", ["plain", "around", "around without pop", "extension"])
@pytest.mark.parametrize("error", [None, OSError("refused")])
def test_flask_contexts_that_a_call_leaves_pushed_are_torn_down(pushes, setup, error, caplog):
    app = flask.Flask(__name__)
    app.config["LEASELIB_URL"] = "memory://"
    pushed, teardowns = [], []
    app.teardown_appcontext(teardowns.append)

    def push():
        for kind in pushes.split():
            (app.app_context() if kind == "app" else app.test_request_context()).push()

    def job():
        push()
        if error:
            raise error

    Jobs(app)
    around = {"around": app.app_context, "around without pop": lambda: nullcontext(push())}.get(setup)
    scheduler = app.extensions["leaselib"] if setup == "extension" else Scheduler("memory://", around=around)
    scheduler.add(job, RARELY, name="job")
    status = "failed" if error else "success"
    scheduler.on(status, lambda event: push())
    with (
        flask.appcontext_pushed.connected_to(lambda sender: pushed.append(sender), app),
        Simulation(scheduler, raise_errors=False),
    ):
        scheduler.run_now("job")
        assert scheduler.store.runs("job")[0].status == status
    assert len(teardowns) == len(pushed) >= 2
    assert (teardowns[0], teardowns[-1]) == (error, None)
    assert "Could not tear down" not in caplog.text


def test_failing_teardown_is_logged_and_does_not_fail_the_run(caplog):
    app = flask.Flask(__name__)
    app.teardown_appcontext(lambda error: 1 / 0)
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: [app.app_context().push() for _ in range(2)], RARELY, name="job")
    with Simulation(scheduler):
        scheduler.run_now("job")
        assert scheduler.store.runs("job")[0].status == "success"
    assert caplog.text.count("Could not tear down") == 2


@pytest.mark.system
@pytest.mark.slow
def test_django_forgets_language_and_zone_but_reuses_its_clients(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", DJANGO_PROGRAM)
    assert project.run("program.py").splitlines() == [*["en-us UTC"] * 3, "2 clients"]


def test_context_that_cannot_be_popped_is_tried_once(caplog):
    context = flask.Flask(__name__).app_context()
    context.pop = lambda error: 1 / 0
    call_isolated(context.push)
    assert caplog.text.count("Could not tear down") == 1


def test_context_that_cannot_be_found_costs_only_a_warning(fake_host, monkeypatch, caplog):
    monkeypatch.delattr(flask.globals, "app_ctx")
    call_isolated(flask.Flask(__name__).app_context().push)
    assert "With this version of Flask" in caplog.text


@pytest.mark.parametrize("module", ["flask", "django.db"])
def test_framework_that_is_still_being_imported_causes_no_warning(fake_host, caplog, module):
    fake_host.load(module)
    calls = []
    call_isolated(calls.append, "called")
    assert (calls, caplog.messages) == (["called"], [])
