"""Every screen and the alert name a queue that has work but no instance, and none does otherwise."""

import json
import queue
from contextlib import contextmanager
from unittest import mock

import pytest

from leaselib import At, Scheduler
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._jobs.config.queues import chosen_queues
from leaselib._jobs.fleet.members import queues_of
from leaselib._leases.formats.limits import HandlerLimits
from leaselib._leases.formats.presence import QueueReport
from leaselib._monitoring import unserved_queues
from leaselib._util import clock
from leaselib._util.suggestions import Invocation, invoked_as, suggest_worker
from leaselib.cli import run_command
from leaselib.stores import RunRefusedError
from tests.support.operators.dashboard import allow_all, fetch
from tests.support.operators.dashboards import dashboard
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, Records
from tests.support.schedulers.fast_polling import override_timing
from tests.support.waiting import until


class Site(Records):
    def __init__(self, capsys):
        super().__init__()
        self._capsys = capsys

    def start_worker(self, name, *, runs, handlers=("export",), jobs=(), **fields):
        """Start an instance whose program has these handlers and jobs in the queue `exports`."""
        queues = {"default": QueueReport(not runs), "exports": QueueReport(runs, handlers, jobs)}
        self.start(name, handlers=handlers if runs else (), queues=queues, **{"group": name} | fields)

    def cli(self, command):
        self._capsys.readouterr()
        run_command(command.split(), "memory://", self.store)
        return " ".join(self._capsys.readouterr().out.split())

    def page(self, url="/"):
        return fetch(dashboard(self.store, authorize=allow_all), url).body

    def alerts(self):
        found = []
        list(find_overdue(self.store, lambda: True, on_unserved=found.append))
        return [one.name for one in found]

    def names_the_queue(self):
        """Assert that all screens and the scan agree, and return whether they report the queue."""
        texts = self.cli("status"), self.page()
        verdicts = {"No instance runs the queue exports" in text and "--queues=exports" in text for text in texts}
        verdicts.add(json.loads(self.cli("status --json"))["unserved_queues"] == ["exports"])
        verdicts.add(self.alerts() == ["exports"])
        (verdict,) = verdicts
        return verdict


@pytest.fixture
def site(capsys):
    return Site(capsys)


def due_job(site):
    site.start_worker("small", runs=False)
    site.put("export:1", At(site.now), "export")


def dead_run(site):
    due_job(site)
    stored_runs.run(site.store, "export:1", "running", lease_ms=30_000)


def new_job_in_code(site):
    site.start_worker("small", runs=False, handlers=(), jobs=("archive",))


def job_moved_by_a_deploy(site):
    site.start("old")
    site.register("archive")
    site.stop("old")
    site.set_time(0, 0, 2)
    site.start_worker("small", runs=False, handlers=(), jobs=("archive",), related_groups=("v1",))


WORK = [due_job, dead_run, new_job_in_code, job_moved_by_a_deploy]


@pytest.mark.parametrize("add_work", WORK)
def test_queue_with_work_is_reported_after_a_minute_until_its_worker_starts(site, add_work):
    add_work(site)
    site.set_time(0, 0, 50)
    assert not site.names_the_queue()
    site.set_time(0, 1, 5)
    assert site.names_the_queue()
    assert site.alerts() == []  # The next one follows in an hour.
    site.start_worker("big", runs=True, jobs=("archive",))
    site.set_time(2)
    assert site.alerts() == json.loads(site.cli("status --json"))["unserved_queues"] == []


@pytest.mark.parametrize("add_work", WORK)
def test_queue_of_the_same_name_in_another_program_hides_nothing(site, add_work):
    add_work(site)
    site.start_worker("blog", runs=True, handlers=("export_posts",), jobs=("archive_posts",))
    site.set_time(0, 1, 5)
    assert site.names_the_queue()


def test_restart_of_the_worker_is_not_reported(site):
    due_job(site)
    site.start_worker("big", runs=True)
    site.set_time(0, 5)
    site.stop("big")
    site.set_time(0, 5, 50)
    assert (site.alerts(), json.loads(site.cli("status --json"))["unserved_queues"]) == ([], [])
    site.set_time(0, 6, 5)
    assert site.names_the_queue()


@pytest.mark.parametrize("state", ["no job", "not due", "paused", "served by an older release"])
def test_queue_without_waiting_work_is_not_reported(site, state):
    site.start_worker("small", runs=False)
    if state != "no job":
        site.put("export:1", At(site.now + HOUR if state == "not due" else site.now), "export")
    if state == "paused":
        site.pause_handler("export")
    if state == "served by an older release":
        site.start("old", handlers=("export",))
    site.set_time(0, 5)
    assert not site.names_the_queue()


def test_new_job_in_code_is_not_reported_during_a_pause_of_all_jobs(site):
    new_job_in_code(site)
    site.store.pause()
    site.set_time(0, 5)
    assert not site.names_the_queue()


def test_job_that_has_moved_to_the_queue_stays_listed_and_its_delay_names_the_queue(site):
    job_moved_by_a_deploy(site)
    site.set_time(1, 5)
    (reason,) = site.scan().values()
    assert reason.startswith("No instance runs the queue exports.")
    assert [job["job"] for job in json.loads(site.cli("status --json"))["jobs"]] == ["archive"]


@pytest.mark.parametrize(("add_work", "job"), [(new_job_in_code, "archive"), (job_moved_by_a_deploy, "archive")])
def test_refused_run_names_the_queue(site, add_work, job):
    add_work(site)
    with pytest.raises(RunRefusedError, match="No instance runs the queue exports"):
        site.store.run_now(job, wait=0.001)


def test_instances_and_handlers_show_the_queues(site):
    limits = {"export": HandlerLimits(2, None, is_throttling=True, queue="exports")}
    site.start_worker("big", runs=True, limits=limits, related_groups=("web",))
    site.set_time(0, 1)
    site.start("web", group="web", queues={"default": QueueReport(True), "exports": QueueReport(True)})
    site.start("plain", group="web", handlers=("remind",))
    instances = json.loads(site.cli("instances --json"))["instances"]
    queues = {"big": ["exports"], "web": ["default", "exports"], "plain": ["default"]}
    assert {one["name"]: one["queues"] for one in instances} == queues
    handlers = json.loads(site.cli("handlers --json"))["handlers"]
    assert {one["handler"]: one["queue"] for one in handlers} == {"export": "exports", "remind": "default"}
    assert "queues: default, exports" in site.cli("instances")
    assert "in the queue exports limited to 2 at a time for the whole queue" in site.cli("handlers")
    assert "queue exports to 2 at a time" in site.cli("status")
    assert "Queue: <bdi>exports" in site.page("/handlers")
    assert "Queues: <bdi>default, exports" in site.page("/instances")
    assert "definitions differ" not in site.page("/instances")


@pytest.mark.parametrize(
    ("program", "target"),
    [
        ("leaselib", "MODULE:NAME "),
        ("python -m leaselib", "MODULE:NAME "),
        ("python manage.py leaselib", ""),
        ("flask --app shop leaselib", ""),
    ],
)
def test_advice_has_the_readers_own_worker_command(program, target):
    with invoked_as(Invocation(tuple(program.split()))):
        assert suggest_worker("mail") == f"`{program} worker {target}--queues=mail`"


@pytest.mark.slow
def test_worker_sends_the_alert(monkeypatch, tmp_path):
    monkeypatch.setattr(unserved_queues, "GRACE_MS", 0)
    scheduler, alerts = Scheduler(f"sqlite:///{tmp_path}/jobs.db", queues={"exports": {}}), queue.SimpleQueue()
    override_timing(scheduler, overdue_scan_interval_ms=50)
    scheduler.cron(day=1, hour=3, name="archive", queue="exports")(lambda: None)
    scheduler.on_problem(lambda subject, text: alerts.put((subject, text)))
    chosen_queues.add("default")
    try:
        with scheduler:
            subject, text = alerts.get(timeout=30)
    finally:
        chosen_queues.clear()
    assert subject == "No instance runs the queue exports"
    assert "'archive'" in text
    assert "worker MODULE:NAME --queues=exports`" in text


@contextmanager
def running_only_default(scheduler):
    """Run a scheduler that leaves its other queues to others, never scans, and reports only after a change."""
    override_timing(scheduler, overdue_scan_interval_ms=None, presence_debounce_ms=0, presence_interval_ms=3_600_000)
    chosen_queues.add("default")
    try:
        with scheduler:
            until(scheduler.store.instances, "the first report")
            yield
    finally:
        chosen_queues.clear()


def until_export_is_reported(store):
    def is_reported():
        reports = [queues_of(one).get("exports") for one in store.instances()]
        return any(report and "export" in (*report.handlers, *report.jobs) for report in reports)

    until(is_reported, "a report that names 'export'")


@pytest.mark.parametrize("kind", ["handler", "job in code"])
def test_work_that_is_left_to_others_after_the_start_is_reported_at_once(kind):
    scheduler = Scheduler("memory://", queues={"exports": {}})
    with running_only_default(scheduler):
        if kind == "handler":
            scheduler.handler("export", queue="exports")(lambda: None)
        else:
            scheduler.every(days=1, name="export", queue="exports")(lambda: None)
        until_export_is_reported(scheduler.store)


def test_overdue_event_has_the_readers_own_worker_command(monkeypatch):
    monkeypatch.setattr(unserved_queues, "GRACE_MS", 0)
    worker, events = Scheduler("memory://", queues={"exports": {}}), queue.SimpleQueue()
    worker.handler("export", queue="exports")(lambda: None)
    with mock.patch.object(clock.SYSTEM, "wall_ms", return_value=clock.SYSTEM.wall_ms() - 3_600_000):
        worker.enqueue("export")
    scanner = Scheduler(worker.store)
    scanner.store._client.invocation = Invocation(("python", "manage.py", "leaselib"), needs_url=False)
    override_timing(scanner, overdue_scan_interval_ms=20)
    scanner.on("overdue", events.put)
    with running_only_default(worker):
        until_export_is_reported(worker.store)  # By default, the first scan comes seconds after that report.
        with scanner:
            assert "`python manage.py leaselib worker --queues=exports`" in events.get(timeout=30).error


@pytest.mark.parametrize(("paused_handlers", "expected_reads"), [(0, 1), (1, 12)])
def test_backlog_of_an_unserved_queue_is_read_only_if_its_first_job_does_not_wait(
    site, paused_handlers, expected_reads
):
    handlers = ("export_a", "export_b", "export_c")
    site.start_worker("small", runs=False, handlers=handlers)
    for handler in handlers:
        for number in range(4):
            site.put(f"{handler}:{number}", At(site.now), handler)
    for handler in handlers[:paused_handlers]:
        site.store.pause(handler=handler)
    site.set_time(0, 1, 5)
    with mock.patch.object(unserved_queues, "define", wraps=unserved_queues.define) as define:
        assert json.loads(site.cli("status --json"))["unserved_queues"] == ["exports"]
    assert define.call_count == expected_reads
