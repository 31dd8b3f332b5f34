"""After a switch of stores, a run that was handed over completes, and a rollback neither repeats nor loses work."""

import threading
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from leaselib import At, Every, Scheduler, overview
from tests.docs import pages
from tests.restores.backups.manual import run_command, section
from tests.restores.backups.procedures import Operator, switch_stores
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

JOBS = ["in-code", "stored"]


class Site:
    """A site with two jobs, whose first attempts last until the worker stops."""

    def __init__(self):
        self.slot = datetime.now(UTC).replace(microsecond=0)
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
            worker.resume(worker.enqueue("probe"))  # A frozen store holds new jobs.
            until(has_polled.is_set, "the worker to poll")
            until(lambda: not worker.store.unfinished(JOBS), "the runs to end")
        return sorted(self.completed)


@pytest.fixture
def site(database):
    site = Site()
    site.hand_over(database.url)
    return site


@pytest.fixture
def new_url(stack):
    return f"sqlite:///{Path.cwd()}/new.db"


def test_rollback_repeats_no_run(site, database, new_url):
    switch_stores(database.url, new_url)

    assert site.work(new_url) == JOBS
    assert site.work(database.url) == []


def test_run_continues_once_after_a_switch_back(site, database, new_url):
    returned_url = f"{database.url}?namespace=returned"

    switch_stores(database.url, new_url)
    switch_stores(new_url, returned_url)

    assert site.work(returned_url) == JOBS
    assert site.work(new_url) == []
    assert site.work(database.url) == []


class Reminders:
    """A site whose users create, move and delete reminders."""

    def __init__(self, stack):
        self.sent = []
        self._stack = stack

    def application(self, url, remind=None):
        scheduler = Scheduler(url, jitter=0, poll_interval=0.1, heartbeat=0.5)
        scheduler.handler("remind")(remind or (lambda user: self.sent.append(user)))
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

    def hand_over(self, url, users):
        """Stop a worker while it is building these users' reminders."""
        started = []

        def build_slowly(ctx, user):
            started.append(user)
            ctx.sleep(60)
            self.sent.append(user)

        with self.application(url, build_slowly):
            until(lambda: sorted(started) == sorted(users), "the reminders to start")

    def serve(self, url):
        """Run a worker until no reminder is due."""
        with self.application(url) as worker:

            def is_settled(view):
                is_for_later = view.next is not None and view.next > datetime.now(UTC)
                return view.state in ("success", "failed") or view.paused or is_for_later

            until(lambda: all(map(is_settled, overview(worker.store))), "the due reminders to be sent")


def test_pause_of_all_jobs_outlasts_a_switch(stack, database, new_url):
    site = Reminders(stack)
    now = datetime.now(UTC)
    site.change(database.url, {"before": now})
    assert run_command("leaselib pause URL --yes", URL=database.url) == 0
    site.change(database.url, {"during": now})

    switch_stores(database.url, new_url)
    (pause,) = (span for span in pages.code_spans(section("Switching stores")) if span.startswith("leaselib pause"))
    assert run_command(pause, NEW_URL=new_url) == 0
    site.change(new_url, {"after": now})
    site.serve(new_url)
    assert site.sent == []

    assert run_command("leaselib resume URL", URL=new_url) == 0
    site.serve(new_url)
    assert sorted(site.sent) == ["after", "before", "during"]


class RollbackOperator(Operator):
    """Ends a rollback. `changes` has the last time that each reminder got under the old URL, or None for a deletion."""

    def __init__(self, site, old_url, new_url, direction, changes):
        super().__init__(OLD_URL=old_url, NEW_URL=new_url, URL=new_url)
        self.site = site
        self.direction = direction
        self.unwanted = [user for user, time in changes.items() if time is None] + site.sent
        self.unsent = {user: time for user, time in changes.items() if time}

    def end_rollback(self):
        """Follow the steps, and switch again to go back. Return the URL with which the site starts."""
        self.follow("Returning to the old store")
        if self.direction == "back":
            returned_url = f"{self.words['OLD_URL']}?namespace=returned"
            switch_stores(self.words["URL"], returned_url)
            self.words["URL"] = returned_url
        return self.words["URL"]

    def is_unwanted(self, row):
        is_moved = row["job"] in self.unsent
        return (row["job"] in self.unwanted or is_moved) and (row["one_off"] or row["state"] != "upcoming")

    def repeat_changes(self):
        self.site.change(self.words["URL"], self.unsent)


@pytest.mark.parametrize("direction", ["forward", "back"])
def test_reminder_that_the_frozen_store_has_held_is_sent_after_the_rollback(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    now = datetime.now(UTC)
    site.change(old_url, {"untouched": now})
    switch_stores(old_url, new_url)
    changes = {"created": now}
    site.change(old_url, changes)
    site.serve(old_url)
    assert site.sent == []

    site.serve(RollbackOperator(site, old_url, new_url, direction, changes).end_rollback())
    site.serve(old_url)
    assert sorted(site.sent) == ["created", "untouched"]


@pytest.mark.parametrize("direction", ["forward", "back"])
def test_changes_during_a_rollback_take_effect_once(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    now = datetime.now(UTC)
    earlier, tomorrow = now - timedelta(minutes=1), now + timedelta(days=1)
    site.change(old_url, {"untouched": now, "advanced": tomorrow, "postponed": now, "withdrawn": now})
    switch_stores(old_url, new_url)
    site.change(new_url, {"newer, advanced": now, "newer, withdrawn": now})

    # The rollback returns to the old URL, under which no job runs.
    changes = {"advanced": now, "postponed": tomorrow, "withdrawn": None, "created": now, "snoozed": earlier}
    changes |= {"newer, advanced": earlier, "newer, withdrawn": None}
    site.change(old_url, changes)
    site.serve(old_url)
    assert site.sent == []
    last_changes = {"created last": now, "snoozed": now}
    site.change(old_url, last_changes)

    operator = RollbackOperator(site, old_url, new_url, direction, changes | last_changes)
    final_url = operator.end_rollback()

    site.serve(final_url)
    site.serve(old_url)
    wanted = ["advanced", "created", "created last", "newer, advanced", "snoozed", "untouched"]
    assert sorted(site.sent) == wanted
    assert site.application(final_url).view("postponed").state == "waiting"


@pytest.mark.parametrize("direction", ["forward", "back"])
def test_runs_that_the_rollback_handed_over_respect_later_changes(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    slot = datetime.now(UTC).replace(microsecond=0) - timedelta(minutes=1)
    site.change(old_url, {"later": slot + timedelta(days=1)})
    switch_stores(old_url, new_url)
    users = ["withdrawn", "moved", "untouched"]
    site.change(new_url, dict.fromkeys(users, slot))
    site.hand_over(new_url, users)

    now = datetime.now(UTC)
    changes = {"withdrawn": None, "moved": now}
    site.change(old_url, changes)

    operator = RollbackOperator(site, old_url, new_url, direction, changes)

    with site.application(operator.end_rollback()) as worker:
        until(lambda: worker.view("moved").state == "success", "the reminder at its new time")
        assert not worker.store.unfinished(users)
        assert site.sent == ["moved"]
        # The last step reruns the only work that is still wanted, and that was done under neither URL.
        operator.repair()
        until(lambda: "untouched" in site.sent, "the repair")
    site.serve(old_url)
    site.serve(new_url)
    assert site.sent == ["moved", "untouched"]


@pytest.mark.parametrize("direction", ["forward", "back"])
def test_each_slot_of_a_rollback_runs_once(database, new_url, stack, direction):
    site, old_url = Reminders(stack), database.url
    new, old = site.application(new_url), site.application(old_url)
    # Connect first, so that the jobs are stored before their slot.
    assert new.store.jobs() == old.store.jobs() == []
    slot = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=5)

    def put_daily(scheduler, user):
        scheduler.put_job(user, "remind", Every(days=1, start=slot), kwargs={"user": user}, jitter=0)

    put_daily(new, "untouched")
    put_daily(new, "edited")
    put_daily(old, "edited")
    with old:
        until(lambda: site.sent, "the slot to run under the old URL")
    until(lambda: datetime.now(UTC) > slot + timedelta(seconds=3), "a pause to count the slot as lost")

    operator = RollbackOperator(site, old_url, new_url, direction, changes={})

    with site.application(operator.end_rollback()) as worker:
        assert [[lost.first for lost in worker.view(user).lost] for user in ("edited", "untouched")] == [[], [slot]]
        operator.repair()
        until(lambda: "untouched" in site.sent, "the repair")
    assert site.sent == ["edited", "untouched"]
