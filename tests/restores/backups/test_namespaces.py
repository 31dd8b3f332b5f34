"""A restore of a database with two namespaces sends each mail once, from its own namespace, and to the right user."""

import threading
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path

import pytest

from leaselib import At, Every, Scheduler, open_store
from tests.docs import pages
from tests.restores.backups.databases import ExportFile, PostgresDatabase, check
from tests.restores.backups.manual import EMPTIED_WITH_TABLES, PAGE, section
from tests.restores.backups.procedures import RESTORING, RestoreOperator, restore_together
from tests.support.stores.redis_data import find
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.system]

NAMESPACES = ("billing", "shop")


class Site:
    """An application in one namespace. Its jobs are named like `shop:invoice:7`, where 7 is a user's ID."""

    def __init__(self, database, namespace, stack):
        self.namespace = namespace
        self.url = f"{database.url}?namespace={namespace}"
        self.users = {1: "Ann"}
        self.sent = []
        self.reports = []  # The job and the slot of each call.
        self.failing = set()
        self.holds_runs = False
        self.has_held_run = threading.Semaphore(0)
        self._running = stack.enter_context(ExitStack())

    def start(self, url):
        self.worker = Scheduler(url, jitter=0, poll_interval=0.1, heartbeat=0.5)

        @self.worker.handler
        def send(ctx):
            namespace, kind, user_id = ctx.job.split(":")
            if kind in self.failing:
                raise OSError
            if self.holds_runs:
                self.has_held_run.release()
                ctx.sleep(60)
            self.sent.append((namespace, kind, self.users[int(user_id)]))

        @self.worker.handler
        def report(ctx):
            self.reports.append((ctx.job, ctx.slot))

        self._running.callback(self.worker.store.close)
        self._running.enter_context(self.worker)

    def stop(self):
        self._running.close()
        self.holds_runs = False

    def put(self, kind, user_id=1, hours=0, **options):
        name = f"{self.namespace}:{kind}:{user_id}"
        self.worker.put_job(name, "send", At(self.worker.store.now() + timedelta(hours=hours)), **options)
        return name

    def fail(self, kind):
        self.failing = {kind}
        name = self.put(kind)
        until(lambda: self.worker.view(name).failed, "the mail to fail")
        self.failing = set()
        return name

    def begin_run(self, kind, user_id):
        """Start a run that lasts until the worker stops."""
        self.holds_runs = True
        self.put(kind, user_id)
        assert self.has_held_run.acquire(timeout=30)

    def send_everything(self):
        """Make the waiting mails due, and wait for them and for every unfinished run, even of a deleted job."""
        store = self.worker.store
        for job in store.find_jobs(handler="send"):
            if job.name.split(":")[1] in ("old", "new"):
                store.reschedule(job.name, At(store.now()))
        names = [f"{namespace}:running:{user_id}" for namespace in NAMESPACES for user_id in (1, 2)]
        until(lambda: all(job.finished for job in store.find_jobs(handler="send")), "the mails")
        until(lambda: not find(store, "requested"), "the queued reruns to start")
        until(lambda: not store.unfinished(names) and not find(store, "running"), "the unfinished runs")


class NamespaceExport(ExportFile):
    """An export with a file name of its own, as "Making a backup" asks for."""

    def __init__(self, site):
        super().__init__(site.url)
        self.namespace = site.namespace

    @property
    def file(self):
        return Path(f"{self.namespace}.jsonl")

    def back_up(self):
        super().back_up()
        super().file.rename(self.file)


class NamespaceOperator(RestoreOperator):
    """Performs the steps for one namespace, with its own URL and files."""

    def __init__(self, site, database, backup, first=None):
        super().__init__(site, database, backup, first)
        assert "with its own URL and files" in " ".join(section(RESTORING).split())
        self.words["current.jsonl"] = f"current-{site.namespace}.jsonl"

    def stop(self):
        self.site.stop()

    def start(self):
        self.site.users[2] = "Cleo"
        self.site.start(self.site.url)

    def is_unwanted(self, row):
        return row["job"].endswith(":2")  # The backup of the tables is older than Bob's row.


class DowntimeOperator(NamespaceOperator):
    """Also redoes the work of the downtime. The site has two recurring reports, "kept" and "recovered"."""

    def put_report(self, store, job):
        """Store a report that has three slots, and return them."""
        slots = [store.now().replace(microsecond=0) + timedelta(seconds=seconds) for seconds in (2, 3, 4)]
        Scheduler(store).put_job(job, "report", Every(1, start=slots[0], end=slots[-1] + timedelta(seconds=0.5)))
        return slots

    def is_unwanted(self, row):
        return row["job"] == "recovered"

    def slots_to_release(self, row):
        slots = self.slots["recovered"] if row["job"] == "recovered" else []
        return [slot for slot in slots if ("recovered", slot) not in self.site.reports]


def prepare_operators(database, kind, stack):
    """Run two sites, and back them up while each has a waiting mail and a failed invoice."""
    operators = []
    for namespace in NAMESPACES:
        site = Site(database, namespace, stack)
        site.start(site.url)
        site.put("old", hours=1)
        site.fail("invoice")
        backup = NamespaceExport(site) if kind == "export" else database
        operators.append(NamespaceOperator(site, database, backup, *operators[:1]))
    for backup in {operator.backup for operator in operators}:
        backup.back_up()
    return operators


def delete_jobs(site):
    for job in list(site.worker.find_jobs(handler="send")):
        site.worker.delete_job(job.name)


def empty(database, operators):
    for operator in operators:
        operator.site.stop()
    database.empty()
    for operator in operators:
        operator.site.start(operator.site.url)


def check_mails(operators, *kinds):
    for operator in operators:
        until(operator.site.worker.store.instances, "the instance to report, so that a repair waits for its outcomes")
        operator.repair()
        operator.site.send_everything()
        operator.site.stop()
    sent = {operator.site.namespace: sorted(operator.site.sent) for operator in operators}
    assert sent == {namespace: [(namespace, kind, "Ann") for kind in sorted(kinds)] for namespace in NAMESPACES}


@pytest.mark.parametrize(
    ("condition", "needs_deleted_jobs", "kind"),
    [
        ("Is intact", True, "native"),
        ("Is intact", True, "export"),
        ("Is intact", False, "native"),
        ("Is intact", False, "export"),
        (EMPTIED_WITH_TABLES, False, "native"),
        (EMPTIED_WITH_TABLES, False, "export"),
    ],
)
def test_restored_tables_with_runs_in_flight(database, stack, condition, needs_deleted_jobs, kind):
    operators = prepare_operators(database, kind, stack)
    if condition == EMPTIED_WITH_TABLES:
        empty(database, operators)
    for operator in operators:
        operator.needs_deleted_jobs = needs_deleted_jobs
        site = operator.site
        if needs_deleted_jobs:
            delete_jobs(site)
        site.users[2] = "Bob"
        for user_id in site.users:
            site.put("new", user_id, hours=1)
            site.begin_run("running", user_id)

    restore_together(operators, condition)

    check_mails(operators, "old", "new", "running", "invoice")


@pytest.mark.parametrize("needs_deleted_jobs", [True, False])
def test_work_of_the_downtime_is_done_once(database, stack, needs_deleted_jobs):
    operators, stores = [], {}
    for namespace in NAMESPACES:
        operator = DowntimeOperator(Site(database, namespace, stack), database, database, *operators[:1])
        operators.append(operator)
        operator.needs_deleted_jobs = needs_deleted_jobs
        store = stores[operator] = stack.enter_context(closing(open_store(operator.site.url)))
        operator.slots = {"recovered": operator.put_report(store, "recovered")}
        operator.mail = f"{namespace}:due:1"
        Scheduler(store).put_job(operator.mail, "send", At(operator.slots["recovered"][-1]))
    database.back_up()
    for operator, store in stores.items():
        store.delete_job(operator.mail)
        operator.site.start(operator.site.url)
    until(lambda: all(operator.site.reports for operator in operators), "a run that the backup does not know")
    for operator, store in stores.items():
        operator.site.stop()
        store.delete_job("recovered")
        operator.slots["kept"] = operator.put_report(store, "kept")
        if not needs_deleted_jobs:
            operator.slots["recovered"] = [slot for _, slot in operator.site.reports]
    until(lambda: store.now() > operator.slots["kept"][-1], "the slots to come due")
    for store in stores.values():
        store.close()

    restore_together(operators, "Is intact")

    check_mails(operators, *(["due"] if needs_deleted_jobs else []))
    for operator in operators:
        expected = [(job, slot) for job, slots in operator.slots.items() for slot in slots]
        assert sorted(operator.site.reports) == sorted(expected)


@pytest.mark.parametrize("kind", ["native", "export"])
@pytest.mark.parametrize("condition", ["Is unreadable", "Lacks some jobs", "Was emptied"])
def test_lost_jobs_return_to_their_own_namespace(database, stack, condition, kind):
    operators = prepare_operators(database, kind, stack)
    if condition == "Was emptied":
        empty(database, operators)
    for operator in operators:
        delete_jobs(operator.site)
        operator.site.put("new", hours=1)
        if condition == "Is unreadable":
            operator.site.stop()
    if condition == "Is unreadable":
        database.damage()

    restore_together(operators, condition)

    check_mails(operators, "old", "invoice", *([] if condition == "Is unreadable" else ["new"]))


def test_new_row_gets_an_unused_id_after_the_saved_rows_are_inserted(stack):
    database = PostgresDatabase(stack)

    def sql(statement):
        return database.server.sql(statement, database="shop")

    sql("CREATE TABLE users (id serial PRIMARY KEY, name text)")
    sql("INSERT INTO users (name) VALUES ('Ann')")
    check(database.run(["pg_dump --format=custom --file=backup.dump shop"]))
    sql("INSERT INTO users (name) VALUES ('Bob')")
    (restore,) = (span for span in pages.code_spans(pages.read(PAGE)) if "--clean" in span)
    check(database.run([restore]))

    assert "`setval()`" in section(RESTORING)
    sql("INSERT INTO users VALUES (2, 'Bob')")
    sql("SELECT setval('users_id_seq', max(id)) FROM users")

    assert sql("INSERT INTO users (name) VALUES ('Cleo') RETURNING id") == [(3,)]
