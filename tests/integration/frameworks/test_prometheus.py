"""Prometheus metrics, and the alerting rules and Grafana dashboard that use them."""

import contextlib
import itertools
import os
import re
import subprocess
import sys
import threading
import time
import urllib.request
from datetime import timedelta
from pathlib import Path
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from leaselib import (
    At,
    ConfigurationError,
    Every,
    Health,
    MemoryStore,
    Scheduler,
    SQLiteStore,
    StoreError,
    integrations,
)
from leaselib._util import clock
from leaselib._util.clock import to_ms
from leaselib.integrations import _event_metrics
from leaselib.integrations.flask import Jobs
from leaselib.integrations.prometheus import StoreCollector, observe
from leaselib.testing import FakeContext, Simulation
from tests.support.hosts.web import Project
from tests.support.programs import PROJECT_ROOT, require_program
from tests.support.records.instance_info import register_instance
from tests.support.records.job_records import START, Records
from tests.support.records.undecodable import ESCAPED_NAME, NAME
from tests.support.servers.ports import free_port
from tests.support.waiting import until

ALERT_RULES = Path(integrations.__file__).with_name("prometheus_alerts.yml")
GRAFANA_DASHBOARD = Path(integrations.__file__).with_name("grafana_board.json")
DEADLINE = "leaselib_job_success_due_timestamp_seconds"
LAST_SUCCESS = "leaselib_job_last_success_timestamp_seconds"
HOUR = timedelta(hours=1)


def parse_metrics(body):
    """Return values keyed by series name and label values, such as `leaselib_runs_total sync success`."""
    samples = [sample for family in text_string_to_metric_families(body.decode()) for sample in family.samples]
    return {" ".join([sample.name, *sample.labels.values()]): sample.value for sample in samples}


def scrape(registry):
    return parse_metrics(generate_latest(registry))


def scrape_store(store):
    """Scrape a new collector, which has nothing cached."""
    registry = CollectorRegistry()
    StoreCollector(store, registry)
    return scrape(registry)


def scrape_server(port):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as response:
            return parse_metrics(response.read())
    except OSError:  # The server is still starting.
        return {}


def total(metrics, prefix):
    return sum(value for key, value in metrics.items() if key.startswith(prefix))


def add_stopped_instance(store, name, *jobs):
    """Record an instance with hourly jobs that started ten hours ago and has since stopped."""
    register_instance(store, name, dict.fromkeys(jobs, "every 1 h"), to_ms(store.now() - 10 * HOUR), ended=True)


def add_finished_run(store, job, slot, status):
    token = str(slot)
    store.claim(job, slot, token, "api-1", max_late=10**6)
    assert store.finish(job, slot, token, status)
    return store.get(job, slot)


@pytest.fixture
def registry():
    return CollectorRegistry()


@pytest.fixture
def scheduler(tmp_path):
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db", jitter=0)
    yield scheduler
    scheduler.stop()


@pytest.mark.slow
def test_runs_update_instance_and_store_metrics(scheduler, registry):
    name = 'prix "été" \\ 1'
    scheduler.every(days=1, catch_up=0, name=name)(lambda: None)
    scheduler.every(days=1, catch_up=86_400, name="broken")(lambda: 1 / 0)
    observe(scheduler, registry)
    assert scrape(registry)[f"leaselib_runs_total {name} success"] == 0

    started_at = time.time()
    scheduler.start().run_now(name)
    until(lambda: scrape(registry)["leaselib_runs_total broken failed"], "the failure is counted")
    until(lambda: scrape(registry)[f"leaselib_runs_total {name} success"], "the success is counted")
    until(lambda: scrape_store(scheduler.store)["leaselib_instances"], "the instance has registered")

    metrics = scrape(registry)
    assert metrics[f"leaselib_run_starts_total {name} manual"] == 1
    starts = "leaselib_run_starts_total broken"
    assert total(metrics, f"{starts} catch-up") + total(metrics, f"{starts} scheduled") == 1
    assert metrics["leaselib_run_start_delay_seconds_count broken"] == 1
    assert 0 <= metrics["leaselib_run_start_delay_seconds_sum broken"] <= 86_430
    assert metrics["leaselib_run_duration_seconds_count broken"] == 1
    assert metrics["leaselib_store_call_seconds_count"] >= 4, "expected two claims and two finishes"
    assert 0 <= metrics["leaselib_store_call_seconds_sum"] < 60

    stored = scrape_store(scheduler.store)
    assert started_at - 1 < stored[f"{LAST_SUCCESS} {name}"] < time.time() + 1
    assert f"{LAST_SUCCESS} broken" not in stored
    assert stored["leaselib_store_up"] == 1
    assert stored["leaselib_instances"] == 1
    assert stored["leaselib_job_unfinished_runs broken"] == 0


def test_takeovers_lost_runs_and_overlaps_are_counted(scheduler, registry):
    @scheduler.every(minutes=5, catch_up=0)
    def sync(ctx):
        ctx.check()
        ctx.sleep(400)

    observe(scheduler, registry, read_store=False)
    with Simulation(scheduler, instances=2) as simulation:
        simulation.at_check(1, lambda: simulation.freeze(60))
        simulation.advance(minutes=15)
    metrics = scrape(registry)
    assert metrics["leaselib_run_starts_total sync takeover"] == 1
    assert total(metrics, "leaselib_runs_lost_total") == 1
    assert metrics["leaselib_slots_skipped_total sync overlap"] >= 1


def test_skip_counter_counts_slots_rather_than_events(scheduler, registry):
    skips = []
    scheduler.on("skip", skips.append)
    scheduler.every(minutes=1, name="sync", catch_up=0)(lambda ctx: ctx.check())
    observe(scheduler, registry, read_store=False)
    with Simulation(scheduler) as simulation:
        simulation.at_check(1, lambda: simulation.freeze(1200))
        simulation.advance(minutes=30)
    (missed,) = [event for event in skips if event.reason == "missed"]
    assert missed.count > 10
    assert scrape(registry)["leaselib_slots_skipped_total sync missed"] == missed.count


def test_store_error_counter_starts_at_zero(tmp_path, scheduler, registry):
    (tmp_path / "jobs.db").write_text("not a database" * 100)
    scheduler.every(minutes=5, name="sync")(lambda: None)
    observe(scheduler, registry, read_store=False)
    assert scrape(registry)["leaselib_store_errors_total permanent"] == 0
    scheduler.start()
    until(lambda: scrape(registry)["leaselib_store_errors_total permanent"], "the error is counted")


def test_first_success_is_due_two_slots_after_the_job_appeared():
    store = MemoryStore()
    add_stopped_instance(store, "a", "sync")
    appeared_at = store.instances()[0].since
    assert scrape_store(store)[f"{DEADLINE} sync"] == Every(HOUR).next(appeared_at + HOUR).timestamp()


def test_deadline_follows_the_last_success_and_ignores_later_failures():
    store = MemoryStore()
    add_stopped_instance(store, "a", "sync")
    slot = Every(HOUR).latest(store.now() - 5 * HOUR)
    success = add_finished_run(store, "sync", slot, "success")
    for hours in range(1, 5):
        add_finished_run(store, "sync", slot + hours * HOUR, "failed")
    metrics = scrape_store(store)
    assert metrics[f"{LAST_SUCCESS} sync"] == pytest.approx(success.ended_at.timestamp(), abs=0.001)
    assert metrics[f"{DEADLINE} sync"] == pytest.approx((success.ended_at + 2 * HOUR).timestamp(), abs=0.001)


def test_paused_job_has_no_deadline_until_it_is_resumed():
    store = MemoryStore()
    add_stopped_instance(store, "a", "sync")
    store.pause("sync")
    metrics = scrape_store(store)
    assert metrics["leaselib_job_paused sync"] == 1
    assert f"{DEADLINE} sync" not in metrics
    resumed_at = store.now()
    store.resume("sync")
    assert scrape_store(store)[f"{DEADLINE} sync"] > (resumed_at + HOUR).timestamp()


def test_deadline_restarts_after_bulk_resume_pause_expiry_and_schedule_reset(monkeypatch):
    store = MemoryStore()
    in_one_hour = store.now() + HOUR
    resumed_jobs = [str(number) for number in range(101)]  # One more than the audit log keeps.
    add_stopped_instance(store, "a", *resumed_jobs)
    store.pause()
    store.resume()
    add_stopped_instance(store, "b", "expired", "reset")
    store.pause("expired", until=store.now() + HOUR / 2)
    store.reschedule("reset", Every(days=7))
    store.reschedule("reset", None)

    monkeypatch.setattr(type(clock.SYSTEM), "wall_ms", lambda self: to_ms(in_one_hour))
    metrics = scrape_store(store)
    for job in (*resumed_jobs, "expired", "reset"):
        assert metrics[f"{DEADLINE} {job}"] > in_one_hour.timestamp(), job


def test_jobs_of_a_stopped_application_keep_their_deadline_but_removed_jobs_do_not():
    store = MemoryStore()
    add_stopped_instance(store, "1", "kept", "removed")
    add_stopped_instance(store, "2", "other")
    register_instance(store, "3", {"kept": "every 1 h"}, to_ms(store.now()))
    assert {key for key in scrape_store(store) if key.startswith(DEADLINE)} == {f"{DEADLINE} kept", f"{DEADLINE} other"}


def test_job_added_later_is_due_from_its_registration_and_a_dropped_job_has_no_series():
    records = Records()
    records.start("a")
    records.register("dropped")
    records.set_time(10, 30)
    records.register("added")
    assert scrape_store(records.store)[f"{DEADLINE} added"] == (START + 12 * HOUR).timestamp()
    records.stop("a")
    records.start("b", group="v2", related_groups=("v1",))
    records.register("added", holder="v2")
    assert {key.partition(" ")[2] for key in scrape_store(records.store)} == {"", "added"}


def test_failed_overdue_and_blocked_jobs_set_their_gauges():
    records = Records()
    records.start("a")
    for job in ("failed", "overdue", "blocked"):
        records.register(job)
    records.run("blocked", None, lease=10_000)
    records.set_time(2, 5)
    records.run("failed", "failed")
    metrics = scrape_store(records.store)
    for gauge, job in itertools.product(("failed", "overdue", "blocked"), repeat=2):
        assert metrics[f"leaselib_job_{gauge} {job}"] == (gauge == job)


def test_stored_jobs_are_counted_by_handler_from_a_bounded_sample(monkeypatch):
    monkeypatch.setattr("leaselib._monitoring.listing.OVERDUE_COUNT_LIMIT", 10)
    monkeypatch.setattr("leaselib.integrations._handler_metrics.OVERDUE_COUNT_LIMIT", 10)
    records = Records()
    records.start("a", handlers=("remind",))
    records.put("orphan", At(START + HOUR / 2), handler="gone")
    for number in range(30):
        records.put(f"remind:{number}", At(START + HOUR))
    records.set_time(2)
    metrics = scrape_store(records.store)
    assert {key.partition(" ")[2] for key in metrics} == {"", "remind", "gone"}
    for handler, expected in {"remind": [1, 30, 10], "gone": [0, 1, 1]}.items():
        gauges = ("instances", "due_jobs", "overdue_jobs")
        assert [metrics[f"leaselib_handler_{gauge} {handler}"] for gauge in gauges] == expected


@pytest.mark.slow
@pytest.mark.parametrize("paused", [False, True])
@pytest.mark.parametrize("handlers", [(), ("mail",), ("mail", "payout")])
def test_backlog_of_one_handler_does_not_hide_the_overdue_jobs_of_another(handlers, paused):
    records = Records()
    records.start("a", handlers=handlers)
    for number in range(250):
        records.put(f"mail:{number}", At(START + HOUR), "mail")
    for number in range(5):
        records.put(f"payout:{number}", At(START + 2 * HOUR), "payout")
    records.put("payout:just-due", At(START + 3 * HOUR), "payout")
    if paused:
        records.pause_handler("mail")
    records.set_time(3)
    expected = {
        "leaselib_handler_overdue_jobs mail": 0 if paused else 200,
        "leaselib_handler_overdue_jobs payout": 5,
        "leaselib_handler_due_jobs payout": 6,
        "leaselib_handler_instances payout": int("payout" in handlers),
    }
    assert expected.items() <= scrape_store(records.store).items()


def test_backlog_workers_and_recent_losses_are_exported():
    records = Records()
    records.start("a", handlers=("remind",), busy_workers=3)
    records.register("report")
    records.put("due", At(START + HOUR))
    records.put("later", At(START + 9 * HOUR))
    records.pause_handler("remind")
    records.set_time(1, 10)
    for job in ("report", "due", "later"):
        records.lose(job, START)
    expected = {
        "leaselib_cluster_workers": 4,
        "leaselib_cluster_busy_workers": 3,
        "leaselib_job_lost_slots report": 1,
        "leaselib_handler_lost_slots remind": 2,
        "leaselib_handler_waiting_jobs remind": 2,
        "leaselib_handler_oldest_due_age_seconds remind": 600,
        "leaselib_handler_paused remind": 1,
        "leaselib_handler_overdue_jobs remind": 0,
    }
    assert expected.items() <= scrape_store(records.store).items()
    records.set_time(2, 11)
    metrics = scrape_store(records.store)
    assert metrics["leaselib_job_lost_slots report"] == metrics["leaselib_handler_lost_slots remind"] == 0


def test_instance_exports_its_busy_workers(registry):
    scheduler = Scheduler(MemoryStore(), max_workers=3)
    scheduler.every(days=9000, name="import", catch_up=0)(lambda ctx: ctx.sleep(60))
    observe(scheduler, registry, read_store=False)
    assert (scrape(registry)["leaselib_busy_workers"], scrape(registry)["leaselib_workers"]) == (0, 3)
    with scheduler:
        scheduler.run_now("import")
        until(lambda: scrape(registry)["leaselib_busy_workers"] == 1, "the worker is counted")


def test_series_follow_added_and_removed_jobs_but_outlast_a_recent_failure(scheduler, registry, monkeypatch):
    def jobs_with_series():
        return {key.split()[1] for key in scrape(registry) if key.startswith("leaselib_run")}

    observe(scheduler, registry, read_store=False)
    scheduler.every(days=1, catch_up=0, name="fine")(lambda: None)
    scheduler.every(days=1, catch_up=0, name="broken")(lambda: 1 / 0)
    assert scrape(registry)["leaselib_runs_total broken failed"] == 0
    scheduler.start()
    for job, status in (("fine", "success"), ("broken", "failed")):
        scheduler.run_now(job)
        until(lambda key=f"leaselib_runs_total {job} {status}": scrape(registry)[key], "the run is counted")
        scheduler.remove(job)
    assert jobs_with_series() == {"broken"}
    scheduler.stop()
    later_ms = clock.SYSTEM.boot_ms() + 900_000
    monkeypatch.setattr(type(clock.SYSTEM), "boot_ms", lambda self: later_ms)
    assert jobs_with_series() == set()


def test_runs_of_stored_jobs_are_counted_under_their_handler(scheduler, registry):
    scheduler.handler("remind")(lambda user: 1 / user)
    observe(scheduler, registry, read_store=False)
    for user in range(5):
        scheduler.put_job(f"remind:{user}", "remind", At(scheduler.store.now()), kwargs={"user": user})
    scheduler.start()
    until(lambda: total(scrape(registry), "leaselib_runs_total remind ") == 5, "all runs are counted")
    metrics = scrape(registry) | scrape_store(scheduler.store)
    assert metrics["leaselib_runs_total remind failed"] == metrics["leaselib_handler_failed_jobs remind"] == 1
    assert not any("remind:" in key for key in metrics)


def test_exhausted_attempts_are_counted(scheduler, registry):
    scheduler.every(hours=1, name="sync", catch_up=0, max_attempts=1)(lambda ctx: ctx.check())
    observe(scheduler, registry, read_store=False)
    with Simulation(scheduler, instances=2) as simulation:
        simulation.at_check(1, lambda: simulation.freeze(600))
        simulation.advance(minutes=90)
    assert scrape(registry)["leaselib_runs_exhausted_total sync"] == 1


@pytest.mark.parametrize("stalled", [False, True])
def test_stalled_gauge_follows_the_health_check(scheduler, registry, stalled):
    observe(scheduler, registry, read_store=False)
    with mock.patch.object(Scheduler, "health", return_value=Health(started=True, stalled=stalled)):
        assert scrape(registry)["leaselib_scheduler_stalled"] == stalled


def test_scrape_succeeds_when_the_store_fails(registry, caplog):
    store = MemoryStore()
    StoreCollector(store, registry, cache=0)
    with mock.patch.object(store, "now", side_effect=StoreError("connection refused", transient=True)):
        for _ in range(2):
            metrics = scrape(registry)
            assert metrics.pop("leaselib_store_read_seconds") >= 0
            assert metrics == {"leaselib_store_up": 0}
    assert caplog.text.count("connection refused") == 1


def test_scrapes_of_a_hanging_store_time_out_and_share_one_thread(registry):
    unblock = threading.Event()

    class HangingStore(MemoryStore):
        def now(self, **options):
            unblock.wait(30)
            return super().now(**options)

    StoreCollector(HangingStore(), registry, timeout=0.1, cache=0)
    for _ in range(2):
        assert scrape(registry) == {"leaselib_store_up": 0}
    assert [thread.name for thread in threading.enumerate()].count("leaselib-metrics") == 1
    unblock.set()


def test_store_is_read_on_the_first_scrape_and_then_cached(registry):
    store = MemoryStore()
    with mock.patch.object(store, "execute", wraps=store.execute) as execute:
        StoreCollector(store, registry, cache=60)
        execute.assert_not_called()
        scrape(registry)
        execute.assert_called()
        execute.reset_mock()
        scrape(registry)
        execute.assert_not_called()


@pytest.mark.slow
def test_last_successes_of_failing_jobs_are_read_in_batches():
    store = MemoryStore()
    for number in range(200):
        add_finished_run(store, str(number), store.now() - HOUR, "success")
        add_finished_run(store, str(number), store.now(), "failed")
    with mock.patch.object(store, "execute", wraps=store.execute) as execute:
        metrics = scrape_store(store)
    assert len([key for key in metrics if key.startswith(LAST_SUCCESS)]) == 200
    assert 0 < execute.call_count < 30


def test_slow_read_is_logged_once_with_advice(registry, monkeypatch, caplog):
    boot_ms = mock.Mock(return_value=0)
    monkeypatch.setattr(type(clock.SYSTEM), "boot_ms", boot_ms)

    class SlowStore(MemoryStore):
        def instances(self, **options):
            boot_ms.return_value += 61_000
            return []

    StoreCollector(SlowStore(), registry, timeout=60, cache=0)
    for _ in range(2):
        scrape(registry)
    assert caplog.text.count("read_store=False") == 1


def test_store_metrics_can_be_disabled(scheduler, registry):
    observe(scheduler, registry, read_store=False)
    assert "leaselib_store_up" not in scrape(registry)


def test_unused_store_reports_no_instances(tmp_path):
    with contextlib.closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        assert scrape_store(store)["leaselib_instances"] == 0


OBSERVED_SCHEDULER = """
from prometheus_client import CollectorRegistry, make_wsgi_app, start_http_server
from prometheus_client.multiprocess import MultiProcessCollector
from leaselib import Scheduler
from leaselib.integrations.prometheus import StoreCollector, observe

scheduler = Scheduler("sqlite:///jobs.db", jitter=0)
scheduler.every(minutes=5, name="sync")(lambda: None)
observe(scheduler)
"""
MULTIPROCESS_APP = """
scheduler.start()
registry = CollectorRegistry()
MultiProcessCollector(registry)
StoreCollector(scheduler.store, registry, cache=0)
app = make_wsgi_app(registry)
"""


@pytest.mark.slow
@pytest.mark.system
def test_metrics_use_the_default_registry(tmp_path):
    project = Project(tmp_path)
    port = free_port()
    project.write("worker.py", f"{OBSERVED_SCHEDULER}\nstart_http_server({port}, '127.0.0.1')\nscheduler.run_forever()")
    with project.running("worker.py"):
        until(lambda: scrape_server(port).get("leaselib_runs_total sync success"), "the run is counted", 40)


@pytest.mark.system
@pytest.mark.slow
def test_every_gunicorn_worker_reports_all_runs_in_multiprocess_mode(tmp_path):
    project = Project(tmp_path)
    port = free_port()
    project.write("shop.py", OBSERVED_SCHEDULER + MULTIPROCESS_APP)
    (tmp_path / "metrics").mkdir()
    project.environment["PROMETHEUS_MULTIPROC_DIR"] = "metrics"
    with project.running("gunicorn", "--bind", f"127.0.0.1:{port}", "--workers", "2", "shop:app"):
        until(lambda: scrape_server(port).get("leaselib_instances") == 2, "both workers have started", 40)
        until(lambda: scrape_server(port).get("leaselib_runs_total sync success"), "the run is counted", 40)
        for _ in range(10):
            metrics = scrape_server(port)
            assert metrics["leaselib_runs_total sync success"] > 0
            assert metrics["leaselib_store_up"] == 1


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("is_child", [False, True])
def test_handlers_child_leaves_no_file_in_multiprocess_mode(tmp_path, is_child):
    (tmp_path / "metrics").mkdir()
    run = FakeContext("sync").run if is_child else subprocess.check_call
    env = {**os.environ, "PROMETHEUS_MULTIPROC_DIR": "metrics", "PYTHONPATH": str(PROJECT_ROOT)}
    run([sys.executable, "-c", OBSERVED_SCHEDULER], cwd=tmp_path, env=env)
    assert any((tmp_path / "metrics").iterdir()) is not is_child


@pytest.mark.parametrize("function", [observe, Simulation])
def test_flask_extension_in_place_of_its_scheduler_is_rejected_with_advice(function):
    with pytest.raises(ConfigurationError, match=r"got .*Jobs.*app.extensions\['leaselib'\]"):
        function(Jobs())


@pytest.mark.parametrize("path", [ALERT_RULES, GRAFANA_DASHBOARD], ids=lambda path: path.name)
def test_shipped_queries_use_only_exported_series(registry, path):
    observe(Scheduler(MemoryStore()), registry)
    suffixes = {
        "counter": ["_total", "_created"],
        "histogram": ["_bucket", "_count", "_sum", "_created"],
        "summary": ["_count", "_sum"],
        "gauge": [""],
    }
    exported = {family.name + suffix for family in registry.collect() for suffix in suffixes[family.type]}
    queried = set(re.findall(r"\bleaselib_\w+", path.read_text("utf-8")))
    assert queried
    assert queried <= exported


@pytest.mark.system
@pytest.mark.slow
def test_alerts_fire_and_resolve():
    command = [require_program("promtool"), "test", "rules", Path(__file__).with_name("prometheus_alerts_test.yml")]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr


def test_series_of_a_removed_job_stay_in_multiprocess_mode(scheduler, registry, monkeypatch, tmp_path):
    scheduler.every(days=1, name="sync")(lambda: None)
    observe(scheduler, registry, read_store=False)
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    scheduler.remove("sync")
    assert "leaselib_runs_total sync success" in scrape(registry)


def test_series_of_removed_jobs_are_dropped_although_nothing_scrapes(registry, monkeypatch):
    monkeypatch.setattr(_event_metrics, "_MIN_LABELS_TO_PRUNE", 2)
    scheduler = Scheduler(MemoryStore(), catch_up=0)
    metrics = _event_metrics.EventMetrics(scheduler, registry)
    with Simulation(scheduler):
        for name in "abcde":
            scheduler.every(days=9000, name=name)(lambda: None)
            scheduler.run_now(name)
            scheduler.remove(name)
    assert 0 < len(metrics._series) <= 2


@pytest.mark.parametrize("late_s", [10, 1800])
def test_due_stored_job_is_not_overdue_within_its_allowance(late_s):
    records = Records()
    records.start("a", handlers=("remind",))
    records.put("due", At(START + HOUR))
    records.update("due", overdue_after=3_600_000)
    records.set_time(1, second=late_s)
    metrics = scrape_store(records.store)
    assert [metrics[f"leaselib_handler_{gauge}_jobs remind"] for gauge in ("due", "overdue")] == [1, 0]


def test_job_that_became_a_stored_one_during_the_scrape_has_no_series_of_its_own():
    records = Records()
    records.put("due", At(START + HOUR))
    records.store.pause("due")
    with mock.patch.object(records.store, "indexed_jobs", return_value=["due"]):
        metrics = scrape_store(records.store)
    assert metrics["leaselib_store_up"] == 1
    assert "leaselib_job_paused due" not in metrics


def test_job_without_a_definition_or_run_has_series_only_while_it_is_paused():
    records = Records()
    for job in ("idle", "paused"):
        records.update(job, since=records.wall_ms())
    records.store.pause("paused")
    assert {key.partition(" ")[2] for key in scrape_store(records.store)} == {"", "paused"}


def test_job_with_a_custom_schedule_has_no_deadline():
    records = Records()
    records.start("a")
    records.register("tides", "at high tide")
    metrics = scrape_store(records.store)
    assert metrics["leaselib_job_overdue tides"] == 0
    assert f"{DEADLINE} tides" not in metrics


def test_stored_name_with_a_lone_surrogate_does_not_fail_the_scrape():
    records = Records()
    records.start("api-1", handlers=(NAME,))  # leaselib refuses such a name, so only other writers can store it.
    assert scrape_store(records.store)[f"leaselib_handler_instances {ESCAPED_NAME}"] == 1
