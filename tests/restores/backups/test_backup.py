"""The manual's procedures for a restore lose no work, and repeat none."""

import threading
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from leaselib import At, Cron, Every, Scheduler, open_store
from leaselib.cli import main
from tests.docs import pages
from tests.restores.backups.databases import (
    ClusterDatabase,
    ExportFile,
    PostgresDatabase,
    SentinelDatabase,
    SQLiteDatabase,
)
from tests.restores.backups.manual import read_pages
from tests.restores.backups.procedures import Operator, RestoreOperator
from tests.support.stores.postgres_schemas import run_released_script
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


@pytest.fixture
def site(database):
    return MailSite(database.url)


def count_ended_runs(store, job):
    return sum(run.status != "running" for run in store.runs(job))


class MailSite:
    """A site with a daily report, whose mails are named after what happens to them around the backup."""

    SENT = ("sent before", "sent since", "sent since, and expired", "new and sent")
    WAITING_IN_BACKUP = ("waiting", "waiting for a retry", "named")
    NEW_AND_WAITING = ("new and waiting", "new and waiting for a retry")

    def __init__(self, url):
        self.url = url
        self.sent = []
        self.names = {}
        self.reports = []
        self.report_hour = (datetime.now(UTC) - timedelta(hours=2)).hour
        self.server_is_down = False

    @contextmanager
    def scheduler(self):
        scheduler = Scheduler(self.url, jitter=0, poll_interval=0.1, heartbeat=0.5)
        daily = Cron(hour=self.report_hour)
        scheduler.add(lambda ctx: self.reports.append(ctx.slot), daily, name="report", catch_up="23h")

        @scheduler.handler
        def send(ctx, mail):
            with ctx.retry_later(on=OSError, tries=3, delay="1h"):
                if self.server_is_down:
                    raise OSError
                self.sent.append(mail)

        with closing(scheduler.store):
            yield scheduler

    def enqueue(self, *mails):
        with self.scheduler() as web:
            for mail in mails:
                self.names[mail] = web.enqueue("send", kwargs={"mail": mail}, delay="1d")

    def put(self, mail):
        with self.scheduler() as web:
            web.store.put_job(mail, "send", At(web.store.now() + timedelta(days=1)), kwargs={"mail": mail})
        self.names[mail] = mail

    def delete(self, *mails):
        with self.scheduler() as web:
            for mail in mails:
                assert web.delete_job(self.names[mail])

    def work(self, *mails, server_is_down=False):
        self.server_is_down = server_is_down
        with self.scheduler() as worker, worker:
            self._try_mails(worker.store, mails)

    def _try_mails(self, store, mails):
        """Make those of these mails due that are waiting, and wait until the worker has tried them."""
        jobs = [store.get_job(self.names[mail]) for mail in mails]
        waiting = [job.name for job in jobs if job is not None and not job.finished]
        earlier_runs = {name: count_ended_runs(store, name) for name in waiting}
        for name in waiting:
            store.reschedule(name, At(store.now() + timedelta(seconds=0.3)))
        until(lambda: all(count_ended_runs(store, name) > earlier_runs[name] for name in waiting), "the mails")

    def live_through(self, back_up):
        self.enqueue(
            "sent before", "sent since", "sent since, and expired", "waiting", "waiting for a retry", "deleted"
        )
        self.put("named")
        self.work("sent before")
        self.work("waiting for a retry", server_is_down=True)
        assert len(self.reports) == 1
        back_up()
        self.enqueue("new and sent", "new and waiting", "new and waiting for a retry")
        self.work("sent since", "sent since, and expired", "new and sent")
        self.work("new and waiting for a retry", server_is_down=True)
        self.delete("deleted", "sent since, and expired")
        assert sorted(self.sent) == sorted(self.SENT)

    def go_on_through(self, lose_data):
        """Keep a worker running through the loss. Then enqueue more, and send a mail that is waiting in the backup."""
        self.server_is_down = False
        with self.scheduler() as worker, worker:
            self._try_mails(worker.store, ["new and waiting"])
            lose_data()
            self.enqueue("sent after the loss", "waiting after the loss")
            self.put("named")
            with closing(open_store(self.url)) as store:
                until(lambda: "report" in store.jobs(), "the report to be registered again")
                self._try_mails(store, ["sent after the loss", "named"])
        assert len(self.reports) == 1

    def check_sends_once(self, *mails):
        """Check that a new worker sends exactly these mails, and does not repeat the report."""
        self.sent.clear()
        self.work(*self.names)
        assert sorted(self.sent) == sorted(mails)
        assert len(self.reports) == 1


class MailOperator(RestoreOperator):
    def is_unwanted(self, row):
        return row["handler"] == "send" and row["kwargs"]["mail"] in (*self.site.sent, "deleted")

    @property
    def deleted(self):
        """The mails for which the steps needed the application's records."""
        return {row["kwargs"]["mail"] for row in self.dropped}


@pytest.fixture
def operator(site, database, backup):
    return MailOperator(site, database, backup)


def test_intact_store(site, backup, operator):
    site.live_through(backup.back_up)

    operator.restore_store_that("Is intact")

    site.check_sends_once(*site.WAITING_IN_BACKUP, *site.NEW_AND_WAITING)
    assert operator.deleted == set()


def test_unreadable_store(site, database, backup, operator):
    site.live_through(backup.back_up)
    database.damage()
    assert main(["export", site.url, "--timeout", "1"]) == 1

    operator.restore_store_that("Is unreadable")

    site.check_sends_once(*site.WAITING_IN_BACKUP)
    assert operator.deleted == {"sent since", "sent since, and expired", "deleted"}


def test_store_that_lacks_some_jobs(site, backup, operator):
    site.live_through(backup.back_up)
    site.delete(*site.WAITING_IN_BACKUP)

    operator.restore_store_that("Lacks some jobs")

    site.check_sends_once(*site.WAITING_IN_BACKUP, *site.NEW_AND_WAITING)
    assert operator.deleted == {"sent since, and expired", "deleted"}


def test_store_that_was_emptied_while_the_site_went_on(site, database, backup, operator):
    site.live_through(backup.back_up)
    site.go_on_through(database.empty)

    operator.restore_store_that("Was emptied")

    site.check_sends_once("waiting", "waiting for a retry", "waiting after the loss")
    assert operator.deleted == {"sent since", "sent since, and expired", "deleted"}


def test_store_that_is_still_empty(site, database, backup, operator):
    site.live_through(backup.back_up)
    database.empty()

    operator.restore_store_that("Was emptied")

    site.check_sends_once(*site.WAITING_IN_BACKUP)


@pytest.mark.parametrize("condition", ["Was emptied", "Was emptied, and your own tables must be restored too"])
def test_job_in_code_gets_its_last_success_back(site, database, backup, operator, condition):
    site.live_through(backup.back_up)
    site.go_on_through(database.empty)

    operator.restore_store_that(condition)

    site.check_sends_once("waiting", "waiting for a retry", "waiting after the loss")
    with closing(open_store(site.url)) as store:
        assert [run.status for run in store.runs("report")] == ["success"]


def test_emptied_store_whose_database_must_be_restored(site, database, backup, operator):
    site.live_through(backup.back_up)
    site.go_on_through(database.empty)

    operator.restore_store_that("Was emptied, and your own tables must be restored too")

    site.check_sends_once("waiting", "waiting for a retry", "waiting after the loss")
    assert operator.deleted == {"sent since", "sent since, and expired", "deleted"}


def test_deleted_jobs_come_back_with_a_restored_database(site, backup, operator):
    site.live_through(backup.back_up)
    site.delete(*site.WAITING_IN_BACKUP)
    operator.needs_deleted_jobs = True

    operator.restore_store_that("Is intact")

    site.check_sends_once(*site.WAITING_IN_BACKUP, *site.NEW_AND_WAITING)
    assert operator.deleted == {"sent since, and expired", "deleted"}


@pytest.mark.parametrize("condition", ["Is unreadable", "Was emptied"])
def test_redis_cluster(stack, condition):
    database = ClusterDatabase(stack)
    site, backup = MailSite(database.url), ExportFile(database.url)
    site.live_through(backup.back_up)
    if condition == "Was emptied":
        database.empty()
    else:
        database.damage()

    MailOperator(site, database, backup).restore_store_that(condition)

    site.check_sends_once(*site.WAITING_IN_BACKUP)


def test_sentinels_keep_the_restored_data(stack):
    database = SentinelDatabase(stack)
    with closing(open_store(database.url)) as store:
        store.put_job("before", "work", At(store.now()))
        database.back_up()
        store.put_job("after", "work", At(store.now()))

    database.restore()

    for url in (database.url, database.server.url()):
        with closing(open_store(url)) as store:
            assert store.jobs() == ["before"]
    assert database.replica.contents() == database.server.contents()


@pytest.mark.parametrize("condition", ["Is unreadable", "Was emptied"])
def test_completed_runs_do_not_start_again_after_a_restore(database, backup, operator, condition):
    url = database.url
    starts, release = [], threading.Event()

    def work(ctx):
        starts.append(ctx.job)
        release.wait(60)

    def make_scheduler():
        scheduler = Scheduler(url, lease=2, heartbeat=0.4, jitter=0, catch_up=3600)
        scheduler.add(work, At(slot), name="in code")
        scheduler.handler("work")(work)
        return scheduler

    def statuses(store):
        return [run.status for job in ("in code", "stored") for run in store.runs(job)]

    with closing(Scheduler(url).store) as store:
        slot = store.now()
        store.put_job("stored", "work", At(slot))
    with make_scheduler() as scheduler:
        until(lambda: len(starts) == 2, "both runs to start")
        backup.back_up()
        release.set()
        until(lambda: statuses(scheduler.store) == ["success"] * 2, "both runs to complete")
    scheduler.store.close()
    if condition == "Was emptied":
        database.empty()
    else:
        database.damage()

    operator.is_unwanted = lambda row: row["state"] == "unfinished"
    operator.restore_store_that(condition)
    assert sorted(row["job"] for row in operator.dropped) == ["in code", "stored"]
    with make_scheduler() as scheduler:
        operator.repair()
        until(lambda: "running" not in statuses(scheduler.store), "the restored runs to end")
        assert statuses(scheduler.store) == ["failed"] * 2
    assert sorted(starts) == ["in code", "stored"]


@pytest.mark.parametrize("is_one_off", [True, False])
def test_job_that_is_newer_than_the_backup_does_not_repeat_its_slot(stack, is_one_off):
    database = SQLiteDatabase(stack)
    starts = []

    def make_scheduler(**slots):
        scheduler = Scheduler(database.url, jitter=0)
        for name, slot in slots.items():
            schedule = At(slot) if is_one_off else Every(days=1, start=slot)
            scheduler.add(lambda ctx: starts.append(ctx.job), schedule, name=name, catch_up=3600)
        stack.callback(scheduler.store.close)
        return scheduler

    with closing(open_store(database.url)) as store:
        store.put_job("older", "work", At(store.now() + timedelta(days=1)))
        slot = store.now()
    database.back_up()
    with make_scheduler(new=slot):
        until(lambda: starts, "the first run")
    database.damage()
    operator = RestoreOperator(MailSite(database.url), database, database)
    operator.restore_store_that("Is unreadable")

    # The run of `later` shows that the instance has planned its jobs.
    with make_scheduler(new=slot, later=datetime.now(UTC)):
        until(lambda: "later" in starts, "the catch-up")
        operator.repair()
    assert starts == ["new", "later"]
    assert [row["job"] for row in operator.rows()] == (["new"] if is_one_off else [])


@pytest.mark.parametrize("is_running_at_review", [True, False])
def test_released_runs_of_recurring_jobs_continue_from_their_checkpoints(stack, is_running_at_review):
    url, slot, resumed = SQLiteDatabase(stack).url, datetime.now(UTC).replace(microsecond=0), []

    def work(ctx):
        resumed.append((ctx.job, ctx.slot, ctx.resume))
        if ctx.resume is None:
            ctx.checkpoint(7, flush=True)
            ctx.sleep(60)

    def make_scheduler():
        scheduler = Scheduler(url, jitter=0, poll_interval=0.1, lease=2, heartbeat=0.4)
        scheduler.add(work, Every(days=1, start=slot), name="in code")
        scheduler.handler("work")(work)
        stack.callback(scheduler.store.close)
        return scheduler

    with make_scheduler() as first:
        first.put_job("stored", "work", Every(days=1, start=slot))
        until(lambda: len(resumed) == 2, "both runs to start")
    operator = Operator(URL=url)
    operator.run("leaselib restore URL --rewound")
    if not is_running_at_review:
        operator.review()
    with make_scheduler() as second:
        if is_running_at_review:
            until(second.store.instances, "the instance to report")
            operator.review()
        operator.repair()
        until(lambda: len(resumed) > 3 and not second.store.unfinished(["in code", "stored"]), "the takeovers")
        assert not any(second.view(job).needs_rerun for job in ("in code", "stored"))
    assert sorted(resumed[2:]) == [("in code", slot, 7), ("stored", slot, 7)]


def test_staging_runs_no_job_of_a_dump(site, database):
    site.enqueue("waiting")
    database.back_up()
    database.restore()
    (sentence,) = (line for line in read_pages().splitlines() if "into staging without" in line)
    Operator(URL=site.url).run_all(pages.code_spans(sentence))

    with site.scheduler() as staging:
        assert staging.view(site.names["waiting"]).next is None


def test_postgres_backups_from_before_an_upgrade_are_restored(stack):
    database = PostgresDatabase(stack)
    with closing(open_store(database.url)) as store:
        for version in (7, 8):
            with database.server.admin("shop") as admin:
                admin.execute("DROP SCHEMA IF EXISTS leaselib CASCADE")
                run_released_script(admin, version)
                admin.execute("""INSERT INTO leaselib.jobs VALUES ('default', 'before', 0, NULL, 0, '{"since": 1}')""")
            database.back_up()
            store.put_job("after", "work", At(store.now()))
            database.restore()
            assert store.jobs() == ["before"]
