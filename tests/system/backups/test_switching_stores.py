"""After a switch of stores, a run that was handed over completes, and a rollback neither repeats nor loses work."""

import re
import threading
from contextlib import closing, contextmanager
from datetime import datetime, timedelta, timezone
from pathlib import Path

import pytest

from leaselib import At, Every, Scheduler, overview
from tests.support.waiting import until
from tests.system.backups.manual import run_command, run_span, section, steps_of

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


class Reminders:
    """A site whose users create, move and delete reminders."""

    def __init__(self, stack):
        self.sent = []
        self._stack = stack

    def application(self, url):
        scheduler = Scheduler(url, jitter=0, poll_interval=0.1)
        scheduler.handler("remind")(lambda user: self.sent.append(user))
        self._stack.callback(scheduler.store.close)
        return scheduler

    def change(self, url, times):
        """Set the time of each user's reminder. None deletes the reminder."""
        scheduler = self.application(url)
        for user, time in times.items():
            if time is None:
                scheduler.delete_job(user)
            else:
                scheduler.put_job(user, "remind", At(time), kwargs={"user": user})

    def serve(self, url):
        """Run a worker until no reminder is due."""
        with self.application(url) as worker:

            def is_settled(view):
                is_for_later = view.next is not None and view.next > datetime.now(timezone.utc)
                return view.state == "success" or view.paused or is_for_later

            until(lambda: all(map(is_settled, overview(worker.store))), "the due reminders to be sent")


def go(direction, old_url, new_url):
    """End a rollback in the new store or in an unused namespace of the old one, and return that URL."""
    if direction == "forward":
        return new_url
    returned_url = f"{old_url}?namespace=returned"
    switch_stores(new_url, returned_url)
    return returned_url


@pytest.mark.parametrize("direction", ["forward", "back"])
def test_changes_during_a_rollback_take_effect_once(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    now = datetime.now(timezone.utc)
    earlier, tomorrow = now - timedelta(minutes=1), now + timedelta(days=1)
    site.change(old_url, {"untouched": now, "advanced": tomorrow, "postponed": now, "withdrawn": now})
    switch_stores(old_url, new_url)
    site.change(new_url, {"newer, advanced": now, "newer, withdrawn": now})

    # The rollback returns to the old URL. Only the jobs that the old store lacked are not paused there.
    changes = {"advanced": now, "postponed": tomorrow, "withdrawn": None, "created": now, "snoozed": earlier}
    changes |= {"newer, advanced": earlier, "newer, withdrawn": None}
    site.change(old_url, changes)
    site.serve(old_url)
    assert sorted(site.sent) == ["created", "newer, advanced", "snoozed"]
    last_changes = {"created last": now, "snoozed": now}
    site.change(old_url, last_changes)

    abandon, repeat, delete, start, _ = steps_of("Returning to the old store", "stores.md")
    for command in ("pause", "cancel"):
        run_span(abandon, command, OLD_URL=old_url)
    assert "create, edit and delete the same jobs" in repeat
    site.change(new_url, changes | last_changes)
    assert "delete each one-off that has succeeded" in delete
    assert "unless your application gave it a new time" in delete
    site.change(new_url, {user: None for user in site.sent if user not in last_changes})
    assert "To go back, switch from it" in start
    final_url = go(direction, old_url, new_url)

    site.serve(final_url)
    site.serve(old_url)
    wanted = ["advanced", "created", "created last", "newer, advanced", "snoozed", "snoozed", "untouched"]
    assert sorted(site.sent) == wanted
    assert site.application(final_url).view("postponed").state == "waiting"


@pytest.mark.parametrize("direction", ["forward", pytest.param("back", marks=pytest.mark.release)])
def test_each_slot_of_a_rollback_runs_once(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    new, old = site.application(new_url), site.application(old_url)
    # Connect first, so that the jobs are stored before their slot.
    assert new.store.jobs() == old.store.jobs() == []
    slot = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(seconds=5)

    def put_daily(scheduler, user):
        scheduler.put_job(user, "remind", Every(days=1, start=slot), kwargs={"user": user}, jitter=0)

    put_daily(new, "untouched")
    put_daily(new, "edited")
    put_daily(old, "edited")
    with old:
        until(lambda: site.sent, "the slot to run under the old URL")
    until(lambda: datetime.now(timezone.utc) > slot + timedelta(seconds=3), "a pause to count the slot as lost")

    _, _, prevent_catch_up, _, settle = steps_of("Returning to the old store", "stores.md")
    assert "Pause and resume" in prevent_catch_up
    for action in ("pause", "resume"):
        assert run_command(f"leaselib {action} URL edited", URL=new_url) == 0
    final_url = go(direction, old_url, new_url)
    with site.application(final_url) as worker:
        until(lambda: "untouched" in site.sent, "the other job to catch up")
        assert [lost.first for lost in worker.view("edited").lost] == [slot]
        assert "dismiss" in settle
        assert run_command("leaselib dismiss URL edited", URL=final_url) == 0
        assert run_command("leaselib rerun URL --missing --yes", URL=final_url) == 0
    assert site.sent == ["edited", "untouched"]
