"""After a restore, each mail from `put_job()` goes out once and to the right user, whatever its state in `status`."""

from contextlib import closing, contextmanager

import pytest

from leaselib import At, Every, Scheduler
from tests.restores.backups.manual import EMPTIED_WITH_TABLES
from tests.restores.backups.procedures import RestoreOperator
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]


class UserSite:
    """A site that names its jobs like `digest:7`, and looks up the user's row when it sends a mail."""

    def __init__(self, url):
        self.url = url
        self.users = {}
        self.sent = []
        self.invoices_fail = True

    @contextmanager
    def scheduler(self):
        scheduler = Scheduler(self.url, jitter=0, poll_interval=0.1, heartbeat=0.5)

        @scheduler.handler
        def send(kind, user_id):
            if kind == "invoice" and self.invoices_fail:
                raise OSError
            self.sent.append((kind, self.users[user_id]))

        with closing(scheduler.store):
            yield scheduler

    def put(self, kind, user_id, schedule=None):
        """Create or replace a job, by default as a one-off that is due now. Return its schedule."""
        with self.scheduler() as web:
            schedule = schedule or At(web.store.now())
            web.put_job(f"{kind}:{user_id}", "send", schedule, kwargs={"kind": kind, "user_id": user_id})
        return schedule

    def sign_up(self, users):
        """Give each user a recurring digest, a failed invoice, and a reminder that has run and got a new time."""
        self.users.update(users)
        for user_id in users:
            self.put("digest", user_id, Every(seconds=1))
            self.put("invoice", user_id)
            self.put("reminder", user_id)
        self.work()
        for user_id in users:
            self.put("reminder", user_id)

    def work(self):
        """Run a worker until every job has had its chance to run. Afterwards, `sent` holds this worker's mails."""
        self.sent.clear()
        with self.scheduler() as worker, worker:
            until(lambda: all(self._has_had_its_chance(job) for job in worker.find_jobs(handler="send")), "the mails")

    def _has_had_its_chance(self, job):
        if isinstance(job.schedule, At):
            return job.finished
        return ("digest", self.users[job.kwargs["user_id"]]) in self.sent

    def repair_invoices(self, operator):
        self.invoices_fail = False
        with self.scheduler() as worker, worker:
            operator.repair()
            until(lambda: self.recipients("invoice"), "the invoice")

    def recipients(self, kind):
        return [user for sent_kind, user in self.sent if sent_kind == kind]


class UserOperator(RestoreOperator):
    def __init__(self, site, database, backup):
        super().__init__(site, database, backup)
        self.run_since_backup = set()
        self.new_reminder_times = {}

    def is_unwanted(self, row):
        return row["kwargs"]["user_id"] not in self.site.users or row["job"] in self.run_since_backup

    def repeat_changes(self):
        for user_id, schedule in self.new_reminder_times.items():
            self.site.put("reminder", user_id, schedule)


@pytest.fixture
def site(database):
    return UserSite(database.url)


@pytest.fixture
def operator(site, database, backup):
    return UserOperator(site, database, backup)


def lose_data(condition, site, database):
    if condition == "Is unreadable":
        database.damage()
    else:
        database.empty()
        # The next worker creates an empty store.
        site.work()


def check_only_ann_gets_mail(site, operator):
    site.work()
    site.repair_invoices(operator)
    assert {user for _, user in site.sent} == {"Ann"}
    assert site.recipients("digest")
    assert site.recipients("invoice") == ["Ann"]


@pytest.mark.parametrize("condition", ["Was emptied", EMPTIED_WITH_TABLES, "Is unreadable"])
def test_reminder_that_has_run_at_its_new_time_is_not_repeated(site, database, backup, operator, condition):
    site.sign_up({1: "Ann"})
    backup.back_up()
    site.work()
    assert site.recipients("reminder") == ["Ann"]
    operator.run_since_backup.add("reminder:1")
    lose_data(condition, site, database)

    operator.restore_store_that(condition)

    check_only_ann_gets_mail(site, operator)
    assert site.recipients("reminder") == []


@pytest.mark.parametrize("has_run_since_backup", [False, True])
@pytest.mark.parametrize("condition", ["Was emptied", EMPTIED_WITH_TABLES, "Is unreadable"])
def test_reminder_that_got_its_new_time_after_the_backup_is_sent(
    site, database, backup, operator, condition, has_run_since_backup
):
    site.sign_up({1: "Ann"})
    if has_run_since_backup:
        backup.back_up()
        site.work()
        operator.run_since_backup.add("reminder:1")
    else:
        site.work()
        backup.back_up()
    operator.new_reminder_times[1] = site.put("reminder", 1)
    lose_data(condition, site, database)

    operator.restore_store_that(condition)

    check_only_ann_gets_mail(site, operator)
    assert site.recipients("reminder") == ["Ann"]


@pytest.mark.parametrize("condition", [EMPTIED_WITH_TABLES, "Is unreadable"])
def test_reused_id_inherits_no_job_from_the_backup(site, database, backup, operator, condition):
    site.sign_up({1: "Ann", 2: "Bob"})
    backup.back_up()
    lose_data(condition, site, database)

    # The backup of the tables is older than Bob's row.
    del site.users[2]
    operator.restore_store_that(condition)
    site.users[2] = "Cleo"

    check_only_ann_gets_mail(site, operator)
    assert site.recipients("reminder") == ["Ann"]


@pytest.mark.parametrize("condition", [EMPTIED_WITH_TABLES, "Is intact"])
def test_reused_id_inherits_no_job_that_is_newer_than_the_backup(site, database, backup, operator, condition):
    site.sign_up({1: "Ann"})
    site.work()
    backup.back_up()
    if condition == EMPTIED_WITH_TABLES:
        database.empty()
    site.sign_up({2: "Bob"})

    del site.users[2]
    operator.restore_store_that(condition)
    site.users[2] = "Cleo"

    check_only_ann_gets_mail(site, operator)
    assert site.recipients("reminder") == []
