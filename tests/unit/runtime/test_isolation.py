"""Context variables do not pass from one handler or listener to the next."""

from contextlib import nullcontext
from contextvars import ContextVar

import pytest

from leaselib import At, Scheduler
from leaselib.testing import Simulation
from tests.support.runtime import RARELY, EventRecorder
from tests.support.web import Project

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


@pytest.mark.system
@pytest.mark.extended
def test_django_forgets_language_and_zone_but_reuses_its_connections(tmp_path):
    project = Project(tmp_path)
    project.write("program.py", DJANGO_PROGRAM)
    assert project.run("program.py").splitlines() == [*["en-us UTC"] * 3, "2 clients"]
