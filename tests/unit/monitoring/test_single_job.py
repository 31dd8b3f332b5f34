"""`Scheduler.view`: each state of a job, and what reading it costs."""

from contextlib import closing
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest

from leaselib import At, Every, Scheduler, SQLiteStore, overview
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._monitoring.single_job import FRESH_REPORTS_MS
from leaselib._util import clock
from leaselib._util.clock import to_ms
from leaselib.testing import Simulation
from tests.support.records import stored_runs
from tests.support.records.instance_info import report_progress

START = datetime(2030, 1, 1, tzinfo=UTC)


class Site:
    """A simulated application whose handler does what `steps` says, one step for each call."""

    def __init__(self, scheduler, simulation):
        self.scheduler, self.simulation, self.store = scheduler, simulation, simulation.store
        self.steps = []

    def work(self, ctx):
        return self.steps.pop(0)(ctx)

    def enqueue(self, *steps, **options):
        self.steps += steps
        return self.scheduler.enqueue("work", **options)

    def shown(self, name, after=0):
        """Return the state and the result, and check that `overview` agrees."""
        if after:
            self.simulation.advance(after)
        with mock.patch.object(self.store, "send_batch", wraps=self.store.send_batch) as send:
            view = self.scheduler.view(name)
        assert send.call_count <= 3
        assert [view] == overview(self.store, [name])
        return view.state, view.result


@pytest.fixture
def site():
    scheduler = Scheduler("memory://")
    with Simulation(scheduler, at=START, raise_errors=False) as simulation:
        site = Site(scheduler, simulation)
        scheduler.handler(site.work)
        yield site


def succeed(ctx):
    return {"rows": 3}


def fail(ctx):
    raise ValueError("no")


def fail_and_retry(ctx):
    with ctx.retry_later(tries=2, delay="10min", on=ValueError):
        raise ValueError("no")


WAITING, RUNNING, FAILED, SUCCESS = ("waiting", None), ("running", None), ("failed", None), ("success", {"rows": 3})


def test_one_off_waits_runs_and_succeeds(site):
    seen = []

    def report(ctx):
        ctx.progress(1, 4, "orders")
        ctx.sleep(6)
        seen.append((site.shown(ctx.job), site.scheduler.view(ctx.job).current_progress.fraction))
        return succeed(ctx)

    name = site.enqueue(report)
    assert site.shown(name) == WAITING
    assert site.shown(name, after=10) == SUCCESS
    assert seen == [(RUNNING, 0.25)]
    assert site.scheduler.view(name).current_progress is None


def test_paused_one_off_waits(site):
    site.store.pause(handler="work")
    assert site.shown(site.enqueue(succeed), after=600) == WAITING


def test_failure_stays_after_its_dismissal(site):
    name = site.enqueue(fail)
    assert site.shown(name, after=2) == FAILED
    assert site.scheduler.dismiss(name) + site.scheduler.dismiss(name, START) == 1
    assert site.shown(name) == FAILED


@pytest.mark.parametrize(("second_try", "outcome"), [(succeed, SUCCESS), (fail_and_retry, FAILED)])
def test_one_off_waits_for_a_later_try(site, second_try, outcome):
    name = site.enqueue(fail_and_retry, second_try)
    assert site.shown(name, after=2) == WAITING
    assert site.shown(name, after=700) == outcome


def test_crashed_one_off_waits_for_its_takeover(site):
    name = site.enqueue(lambda ctx: site.simulation.kill(), succeed)
    assert site.shown(name, after=2) == RUNNING
    assert site.shown(name, after=30) == WAITING
    site.simulation.start()
    assert site.shown(name, after=15) == SUCCESS


def test_one_off_fails_once_its_attempts_are_used_up(site):
    name = site.enqueue(lambda ctx: site.simulation.kill(), max_attempts=1)
    site.simulation.advance(60)
    site.simulation.start()
    assert site.shown(name, after=15) == FAILED


def test_cancelled_one_off_has_failed(site):
    def cancel(ctx):
        site.store.cancel(ctx.job)
        ctx.sleep(60)

    assert site.shown(site.enqueue(cancel), after=60) == FAILED


def test_failed_one_off_waits_for_a_requested_rerun(site):
    name = site.enqueue(fail, succeed)
    assert site.shown(name, after=2) == FAILED
    seen = []
    wait = site.store._wait_for_instances

    def look_and_wait(seconds):
        seen.append(site.shown(name))
        wait(seconds)

    with mock.patch.object(site.store, "_wait_for_instances", look_and_wait):
        site.scheduler.rerun(name)
    assert seen[0] == WAITING
    assert site.shown(name, after=5) == SUCCESS


@pytest.mark.parametrize("has_succeeded_before", [False, True])
def test_missed_one_off_has_failed_also_after_its_dismissal(site, has_succeeded_before):
    name = site.enqueue(succeed, delay=0 if has_succeeded_before else "1h")
    site.simulation.advance(2)
    site.simulation.kill()
    site.scheduler.put_job(name, "work", At(START + timedelta(minutes=1)), max_late=30)
    assert site.shown(name) == WAITING
    site.simulation.advance(600)
    site.simulation.start()
    assert site.shown(name, after=10) == FAILED
    assert site.scheduler.dismiss(name) == 1
    assert site.shown(name) == FAILED


@pytest.mark.parametrize("is_stored", [False, True])
def test_recurring_job_shows_its_latest_outcome(site, is_stored):
    site.simulation.advance(5)
    if is_stored:
        site.scheduler.put_job("sync", "work", Every(60))
    else:
        site.scheduler.add(site.work, Every(60), name="sync", catch_up=0)
    site.steps += [succeed, fail, fail, succeed, succeed]
    assert site.shown("sync", after=5) == WAITING
    assert [site.shown("sync", after=60) for _ in range(3)] == [SUCCESS, FAILED, FAILED]
    site.scheduler.rerun("sync", START + timedelta(minutes=2))
    assert site.shown("sync") == FAILED, "The rerun repaired an earlier slot."
    assert site.shown("sync", after=60) == SUCCESS


def test_one_off_in_code_waits_and_succeeds_or_is_missed(site):
    site.steps += [succeed]
    site.scheduler.add(site.work, At(START + timedelta(minutes=1)), name="launch")
    site.scheduler.add(site.work, At(START - timedelta(days=1)), name="past")
    assert site.shown("launch", after=5) == WAITING
    assert site.shown("launch", after=60) == SUCCESS
    assert site.shown("past") == FAILED


def test_job_in_code_waits_before_any_instance_has_started():
    scheduler = Scheduler("memory://")
    scheduler.every(60)(succeed)
    assert scheduler.view("succeed").state == "waiting"


@pytest.mark.parametrize("name", [None, ""])
def test_empty_column_has_no_view(site, name):
    assert site.scheduler.view(name) is None


@pytest.mark.parametrize("after", [0, 2])
def test_deleted_job_has_no_view(site, after):
    name = site.enqueue(succeed, delay=1)
    site.simulation.advance(after)
    assert site.scheduler.delete_job(name)
    assert site.scheduler.view(name) is None


def test_removed_job_and_unknown_name_have_no_view(site):
    site.scheduler.every(60)(succeed)
    site.simulation.advance(65)
    site.scheduler.remove("succeed")
    site.simulation.advance(5)
    assert [site.scheduler.view("succeed"), site.scheduler.view("nothing")] == [None, None]


def test_every_store_shows_progress_in_one_round_trip_and_then_the_result(store):
    scheduler = Scheduler(store)
    name = scheduler.enqueue("export")
    slot = scheduler.get_job(name).schedule.when
    assert scheduler.view(name).state == "waiting"
    stored_runs.run(store, name, "running")
    report_progress(store, name, slot, 1, 4)
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
        view = scheduler.view(name)
    assert (view.state, view.current_progress.fraction, send.call_count) == ("running", 0.25, 1)
    finished = scheduler.enqueue("export")
    stored_runs.run(store, finished, result={"rows": 3})
    assert (scheduler.view(finished).state, scheduler.view(finished).result) == SUCCESS


def report_instances(store, names, handler="export"):
    """Store large reports of running instances."""
    for name in names:
        handlers = (handler, *(f"shop.tasks.handler_{number}" for number in range(1_000)))
        report = InstanceInfo(name, "2.2.0", 8, to_ms(store.now()), group="group", handlers=handlers)
        store.send_request(PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode()))


@pytest.fixture
def large_site(tmp_path):
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        report_instances(store, "abcde")
        yield Scheduler(store)


def test_poll_reuses_large_reports_for_one_interval_but_not_the_job_or_its_pause(large_site):
    store, name = large_site.store, large_site.enqueue("export")
    assert large_site.view(name).versions[0].alive == 5
    report_instances(store, "f")
    store.pause(handler="export")
    with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
        view = large_site.view(name)
    (call,) = send.call_args_list
    assert ListEntries(EntryKind.INSTANCES) not in call.args[0]
    assert (view.handler_paused is not None, view.versions[0].alive) == (True, 5)
    stored_runs.run(store, name, "running")
    assert large_site.view(name).state == "running"
    with mock.patch.object(type(clock.SYSTEM), "boot_ms", return_value=clock.SYSTEM.boot_ms() + 30_000):
        assert large_site.view(name).versions[0].alive == 6


def test_only_fresh_reports_say_that_a_job_lacks_an_instance(large_site):
    name = large_site.enqueue("deployed")
    assert large_site.view(name).handler_missing
    report_instances(large_site.store, "f", handler="deployed")
    store = large_site.store
    _, read_ms, _ = store._client.recent_fleet
    with mock.patch.object(type(clock.SYSTEM), "boot_ms", return_value=read_ms + FRESH_REPORTS_MS - 1) as boot_ms:
        with mock.patch.object(store, "send_batch", wraps=store.send_batch) as send:
            assert large_site.view(name).handler_missing
        (call,) = send.call_args_list
        assert ListEntries(EntryKind.INSTANCES) not in call.args[0]
        boot_ms.return_value += 1
        assert not large_site.view(name).handler_missing


def test_only_changed_reports_are_parsed_again(large_site):
    store = large_site.store
    store.instances()
    report_instances(store, "f")
    with mock.patch.object(InstanceInfo, "decode", wraps=InstanceInfo.decode) as decode:
        assert (len(store.instances()), decode.call_count) == (6, 1)
