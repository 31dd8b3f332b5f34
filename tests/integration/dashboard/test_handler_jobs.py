"""A handler's row leads to its waiting, running, failed and finished jobs, however large the store is."""

import html
import re
from datetime import timedelta
from urllib.parse import unquote

import pytest

from leaselib import At, MemoryStore, Scheduler
from leaselib._monitoring import handler_jobs, survey
from leaselib.dashboard import dashboard
from leaselib.testing import Simulation
from tests.support.dashboard import fetch


@pytest.fixture
def scheduler():
    scheduler = Scheduler(MemoryStore())
    scheduler.handler("export")(lambda divisor=1: 1 / divisor)
    scheduler.handler("mail")(lambda: None)
    return scheduler


@pytest.fixture
def simulation(scheduler):
    with Simulation(scheduler, raise_errors=False) as simulation:
        yield simulation


def finish(simulation, handler, names, **kwargs):
    for name in names:
        simulation.store.put_job(name, handler, At(simulation.now), kwargs=kwargs)
        simulation.advance(seconds=1)


def follow(app, page, label):
    (url,) = re.findall(rf'<a href="([^"]*)"[^>]*>(?:<bdi>)?{label}(?:</bdi>| )</a>', page.body)
    return fetch(app, "/" + html.unescape(url))


def jobs_on(page):
    return [unquote(name) for name in re.findall(r'href="job\?name=([^"]*)"', page.body)]


def test_row_leads_to_each_list_of_only_its_own_jobs(simulation):
    store = simulation.store
    finish(simulation, "export", ["done", "deleted"])
    finish(simulation, "export", ["broken"], divisor=0)
    finish(simulation, "mail", ["export-notice"])
    store.delete_job("deleted")
    store.put_job("tomorrow", "export", At(simulation.now + timedelta(days=1)))
    app = dashboard(store)
    waiting = follow(app, fetch(app), "export")
    assert jobs_on(waiting) == ["tomorrow"]
    assert jobs_on(follow(app, waiting, "Running")) == []
    failed = follow(app, waiting, "Failed")
    assert jobs_on(failed) == ["broken"]
    assert jobs_on(follow(app, failed, "Finished")) == ["broken", "done"]


def test_running_one_off_is_not_listed_as_finished(scheduler, simulation):
    @scheduler.handler("slow")
    def look_at_the_dashboard():
        app = dashboard(simulation.store)
        running = follow(app, fetch(app), "slow")
        return [jobs_on(running), jobs_on(follow(app, running, "Finished"))]

    finish(simulation, "slow", ["now"])
    assert simulation.store.runs("now")[0].result == [["now"], []]


def test_finished_jobs_have_pages_and_a_search(simulation):
    names = [f"user-{number}" for number in range(32)]
    finish(simulation, "export", names)
    app = dashboard(simulation.store)
    assert jobs_on(fetch(app, "/finished?handler=export")) == names[:1:-1]
    assert jobs_on(fetch(app, "/finished?handler=export&page=2")) == ["user-1", "user-0"]
    assert jobs_on(fetch(app, "/finished?handler=export&q=USER-31")) == ["user-31"]


def test_handler_with_only_finished_jobs_keeps_its_row_in_a_large_store(simulation, monkeypatch):
    monkeypatch.setattr(survey, "SAMPLE_LIMIT", 5)
    monkeypatch.setattr(handler_jobs, "MAX_VERIFIED_JOBS", 5)
    finish(simulation, "export", ["export:1"])
    finish(simulation, "mail", [f"a:{number}" for number in range(12)])
    app = dashboard(simulation.store)
    finished = follow(app, fetch(app), "export")
    assert jobs_on(finished) == ["export:1"]
    assert "Only some of the jobs were examined" in finished.text


@pytest.mark.parametrize("url", ["/finished", "/running?handler=%00"])
def test_list_needs_the_name_of_a_handler(store, url):
    assert fetch(dashboard(store), url).status == 400
