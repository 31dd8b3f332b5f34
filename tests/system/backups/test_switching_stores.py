"""A run that was handed over completes in the new store or namespace, and a rollback does not repeat it."""

import re
import threading
from contextlib import closing, contextmanager
from datetime import datetime, timezone
from pathlib import Path

import pytest

from leaselib import At, Every, Scheduler
from tests.support.waiting import until
from tests.system.backups.manual import run_command, run_span, section

pytestmark = [pytest.mark.slow, pytest.mark.system]

JOBS = ["in-code", "stored"]


class Site:
    """A site with two jobs, whose first attempts last until the worker stops."""

    def __init__(self):
        self.slot = datetime.now(timezone.utc).replace(microsecond=0)
        self.started = []
        self.completed = []
        self.is_first_worker = True

    @contextmanager
    def worker(self, url):
        def work(ctx):
            self.started.append(ctx.job)
            if self.is_first_worker:
                ctx.sleep(60)
            self.completed.append(ctx.job)

        scheduler = Scheduler(url, jitter=0, poll_interval=0.1, heartbeat=0.5)
        scheduler.add(work, Every(days=1, start=self.slot), name="in-code", catch_up="1h")
        scheduler.handler("work")(work)
        with closing(scheduler.store), scheduler:
            yield scheduler

    def hand_over(self, url):
        with self.worker(url) as worker:
            worker.put_job("stored", "work", At(self.slot))
            until(lambda: sorted(self.started) == JOBS, "both runs to start")
        self.is_first_worker = False
        assert self.completed == []

    def work(self, url):
        """Run a worker until no run is unfinished, and return the jobs that it has completed."""
        self.completed.clear()
        with self.worker(url) as worker:
            # The run of a new job shows that the worker has looked for work.
            has_polled = threading.Event()
            worker.handler("probe")(lambda: has_polled.set())
            worker.enqueue("probe")
            until(has_polled.is_set, "the worker to poll")
            until(lambda: not worker.store.unfinished(JOBS), "the runs to end")
        return sorted(self.completed)


def follow(heading, page, old_url, new_url):
    """Run the commands of a procedure's steps, from code blocks and code spans alike."""
    _, _, steps = section(heading, page).partition("\n1. ")
    for name, arguments in re.findall(r"leaselib (export|import|pause|cancel)([^`\n]*)", steps):
        # A command names its store with an example URL or a placeholder, or leaves that to manage.py.
        options = re.sub(r"\S+://\S+|\w*URL", "", arguments)
        assert run_command(f"leaselib {name} URL {options}", URL=new_url if name == "import" else old_url) == 0


def switch_stores(old_url, new_url):
    follow("Switching stores", "stores.md", old_url, new_url)


@pytest.fixture
def site(database):
    site = Site()
    site.hand_over(database.url)
    return site


@pytest.fixture
def new_url(stack):
    return f"sqlite:///{Path.cwd()}/new.db"


@pytest.mark.parametrize(
    ("heading", "page"),
    [
        ("Switching stores", "stores.md"),
        pytest.param("Moving the store to its own file", "stores.md", marks=pytest.mark.release),
        pytest.param("Preferring the backup's state of a job", "backups.md", marks=pytest.mark.release),
    ],
)
def test_rollback_repeats_no_run(site, database, new_url, heading, page):
    follow(heading, page, database.url, new_url)

    assert site.work(new_url) == JOBS
    assert site.work(database.url) == []


@pytest.mark.release
def test_run_continues_once_after_a_switch_back(site, database, new_url):
    returned_url = f"{database.url}?namespace=returned"

    switch_stores(database.url, new_url)
    switch_stores(new_url, returned_url)

    assert site.work(returned_url) == JOBS
    assert site.work(new_url) == []
    assert site.work(database.url) == []


@pytest.mark.release
def test_cancelled_runs_wait_for_a_rerun_after_the_old_store_is_resumed(site, database, new_url):
    switch_stores(database.url, new_url)

    run_span(section("Returning to the old store", "stores.md"), "resume", OLD_URL=database.url)

    assert site.work(database.url) == []
    with site.worker(database.url) as worker:
        for job in JOBS:
            (cancelled,) = worker.store.runs(job)
            assert cancelled.status == "failed"
            assert run_command(f"leaselib rerun URL {job} {cancelled.slot.isoformat()}", URL=database.url) == 0
    assert site.completed == JOBS
