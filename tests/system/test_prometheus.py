"""Metrics of real runs, as prometheus_client exposes them, and the alerts and the board that are made of them."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import Literal
from unittest import mock

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from leaselib import Every, MemoryStore, Pong, Scheduler, SQLiteStore, Store, StoreError, integrations
from leaselib._model.requests import PutEntry
from leaselib._util import clock
from leaselib._util.clock import to_ms
from leaselib.integrations.prometheus import StoreCollector, observe
from leaselib.testing import Simulation
from tests.support.dashboard import Filled
from tests.support.ports import free_port
from tests.support.waiting import until
from tests.support.web import Project, examples

FOLDER = Path(*integrations.__path__)
ALERTS, BOARD = FOLDER / "prometheus_alerts.yml", FOLDER / "grafana_board.json"
DUE, HOUR = "leaselib_job_success_due_timestamp_seconds", timedelta(hours=1)
PAGE = (FOLDER / "README.md").read_text("utf-8")


class Scraped(dict[str, float]):
    """What a registry exposes: values by name and labels, such as `leaselib_runs_total sync success`."""

    def __init__(self, text: str) -> None:
        for family in text_string_to_metric_families(text):
            for sample in family.samples:
                self[" ".join([sample.name, *sample.labels.values()])] = sample.value


def scrape(registry: CollectorRegistry) -> Scraped:
    return Scraped(generate_latest(registry).decode())


def served(port: int) -> Scraped:
    """What a server tells; nothing before it is there."""
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
            return Scraped(answer.read().decode())
    except OSError:
        return Scraped("")


@pytest.fixture
def registry() -> CollectorRegistry:
    return CollectorRegistry()


@pytest.fixture
def scheduler(tmp_path: Path) -> Iterator[Scheduler]:
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db")
    yield scheduler
    scheduler.stop()


def test_runs_are_counted_and_the_store_tells_the_last_success(
    scheduler: Scheduler, registry: CollectorRegistry
) -> None:
    name = 'prix "été" \\ 1'
    scheduler.every(days=1, catch_up=0, name=name)(lambda: None)
    scheduler.every(days=1, catch_up=86_400, name="broken")(lambda: 1 / 0)
    observe(scheduler, registry)
    assert scrape(registry)[f"leaselib_runs_total {name} success"] == 0, "Prometheus has to see it at 0 first"
    before = time.time()
    scheduler.start().run_now(name)
    until(lambda: scrape(registry).get("leaselib_runs_total broken failed"), "the failure")
    until(lambda: scrape(registry).get(f"leaselib_runs_total {name} success"), "the success")
    until(lambda: read(scheduler.store)["leaselib_instances"], "what the instance tells of itself")
    found, stored = scrape(registry), read(scheduler.store)
    assert found[f"leaselib_run_starts_total {name} manual"] == 1
    assert sum(found.get(f"leaselib_run_starts_total broken {why}", 0) for why in ("catch-up", "scheduled")) == 1
    assert found["leaselib_run_start_delay_seconds_count broken"] == 1
    assert 0 <= found["leaselib_run_start_delay_seconds_sum broken"] <= 86_430
    assert found["leaselib_run_duration_seconds_count broken"] == 1
    assert found["leaselib_store_call_seconds_count"] >= 4, "two claims and two ends"
    assert 0 <= found["leaselib_store_call_seconds_sum"] < 60
    assert before - 1 < stored[f"leaselib_job_last_success_timestamp_seconds {name}"] < time.time() + 1
    assert "leaselib_job_last_success_timestamp_seconds broken" not in stored
    assert (stored["leaselib_store_up"], stored["leaselib_instances"]) == (1, 1)
    assert stored["leaselib_job_unfinished_runs broken"] == 0


def test_takeovers_lost_runs_and_skips_are_counted(scheduler: Scheduler, registry: CollectorRegistry) -> None:
    scheduler.every(minutes=5, name="sync", catch_up=0)(lambda ctx: ctx.check() or ctx.sleep(400))
    observe(scheduler, registry, read_store=False)
    with Simulation(scheduler, instances=2) as simulation:
        simulation.at_check(1, lambda: simulation.freeze(60))
        simulation.advance(minutes=15)
    found = scrape(registry)
    assert found["leaselib_run_starts_total sync takeover"] == 1
    assert sum(value for key, value in found.items() if key.startswith("leaselib_runs_lost_total")) == 1
    assert found["leaselib_slots_skipped_total sync overlap"] >= 1


def test_the_first_trouble_with_the_store_is_an_increase(tmp_path: Path, registry: CollectorRegistry) -> None:
    (tmp_path / "jobs.db").write_text("no database" * 100)
    scheduler = Scheduler(f"sqlite:///{tmp_path}/jobs.db")
    scheduler.every(minutes=5, name="sync")(lambda: None)
    observe(scheduler, registry, read_store=False)
    assert scrape(registry)["leaselib_store_errors_total permanent"] == 0
    with scheduler:
        until(lambda: scrape(registry)["leaselib_store_errors_total permanent"], "the trouble")


def announce(store: Store, name: str, *jobs: str) -> None:
    """Has the store know of an instance that began ten hours ago, with such jobs, due each hour."""
    card = {"version": "1", "workers": 1, "since": to_ms(store.now() - 10 * HOUR), "jobs": name, "ended": True}
    texts = json.dumps({job: {"schedule": "every 1 h"} for job in jobs})
    store.send_requests([PutEntry("code", name, texts), PutEntry("instances", name, json.dumps(card))], 10)


def end(store: Store, slot: datetime, status: Literal["success", "failed"]) -> datetime:
    """Has a run of the job `sync` end so, just now."""
    store.claim("sync", slot, str(slot), "a", max_late=10**6)
    store.finish("sync", slot, str(slot), status)
    run = store.get("sync", slot)
    assert run is not None
    assert run.ended_at is not None
    return run.ended_at


def read(store: Store) -> Scraped:
    """What a collector tells that knew nothing before."""
    StoreCollector(store, registry := CollectorRegistry())
    return scrape(registry)


def test_a_success_is_due_two_slots_after_the_last_one_and_when_that_took_as_long() -> None:
    """Failures since then don't count. Before the first it is due two slots after the job was there."""
    store = MemoryStore()
    announce(store, "a", "sync")
    began, slot = store.instances()[0].since, Every(HOUR).latest(store.now() - 5 * HOUR)
    assert slot is not None
    assert read(store)[f"{DUE} sync"] == Every(HOUR).next(began + HOUR).timestamp()
    ended = end(store, slot, "success")
    for hours in range(1, 5):
        end(store, slot + hours * HOUR, "failed")
    found = read(store)
    assert found["leaselib_job_last_success_timestamp_seconds sync"] == pytest.approx(ended.timestamp())
    assert found[f"{DUE} sync"] == pytest.approx((ended + 2 * HOUR).timestamp())


def test_a_paused_job_is_due_for_nothing_and_begins_afresh_when_it_is_resumed() -> None:
    store = MemoryStore()
    announce(store, "a", "sync")
    store.pause("sync")
    paused = read(store)
    assert paused["leaselib_job_paused sync"] == 1
    assert f"{DUE} sync" not in paused
    before = store.now()
    store.resume("sync")
    assert read(store)[f"{DUE} sync"] > (before + HOUR).timestamp()


def test_a_job_begins_afresh_however_people_ceased_to_hold_it_up(monkeypatch: pytest.MonkeyPatch) -> None:
    store, jobs = MemoryStore(), [str(number) for number in range(101)]  # more than the log of acts holds
    before = store.now()
    announce(store, "a", *jobs)
    store.pause()
    store.resume()
    announce(store, "b", "until", "back")
    store.pause("until", until=before + HOUR / 2)
    store.reschedule("back", Every(days=7))
    store.reschedule("back", None)
    monkeypatch.setattr(type(clock.SYSTEM), "wall_ms", lambda self: to_ms(before + HOUR))
    found = read(store)
    assert [job for job in (*jobs, "until", "back") if found[f"{DUE} {job}"] <= (before + HOUR).timestamp()] == []


def test_a_removed_job_is_due_for_nothing_and_those_of_a_program_that_is_down_are() -> None:
    store = MemoryStore()
    announce(store, "1", "stays", "removed")
    announce(store, "2", "other")
    announce(store, "3", "stays")
    assert {key.partition(" ")[2] for key in read(store) if key.startswith(DUE)} == {"stays", "other"}


class Away(MemoryStore):
    """Fails, or hangs until it is told to go on."""

    def __init__(self) -> None:
        super().__init__()
        self.goes_on = threading.Event()
        self.hangs = False

    def now(self, **_: float) -> datetime:
        if self.hangs:
            self.goes_on.wait(30)
        raise StoreError("nobody is there", transient=True)


def test_a_scrape_neither_fails_nor_hangs_with_the_store(registry: CollectorRegistry) -> None:
    store = Away()
    StoreCollector(store, registry, timeout=0.1, cache=0)
    found = scrape(registry)
    assert found.pop("leaselib_store_read_seconds") >= 0
    assert found == {"leaselib_store_up": 0}
    store.hangs = True
    for _ in range(2):
        assert scrape(registry) == {"leaselib_store_up": 0}
    assert sum(thread.name == "leaselib-metrics" for thread in threading.enumerate()) == 1, "one waits, for all scrapes"
    store.goes_on.set()


def test_scrapes_that_follow_soon_ask_once(registry: CollectorRegistry) -> None:
    asked = []

    class Counted(MemoryStore):
        def ping(self, *, timeout: float = 10.0) -> Pong:
            asked.append(timeout)
            return super().ping(timeout=timeout)

    StoreCollector(Counted(), registry, cache=60)
    assert asked == [], "not when it is made"
    scrape(registry)
    number = len(asked)
    scrape(registry)
    assert len(asked) == number > 0


def test_jobs_that_fail_cost_no_trip_each() -> None:
    filled = Filled()
    for number in range(200):
        filled.run(str(number))
        filled.run(str(number), "failed", "no route to host")
    with mock.patch.object(filled.store, "execute", wraps=filled.store.execute) as trip:
        assert sum("last_success" in key for key in read(filled.store)) == 200
    assert 0 < trip.call_count < 30


def test_a_store_that_is_read_too_slowly_is_told_once_with_what_helps(
    registry: CollectorRegistry, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    passed_ms = [0]
    monkeypatch.setattr(type(clock.SYSTEM), "boot_ms", lambda self: sum(passed_ms))
    monkeypatch.setattr(MemoryStore, "jobs", lambda *_, **__: passed_ms.append(61_000) or [])
    StoreCollector(MemoryStore(), registry, timeout=60, cache=0)
    for _ in range(2):
        scrape(registry)
    assert caplog.text.count("read_store=False") == 1


def test_an_instance_may_leave_the_store_to_another(scheduler: Scheduler, registry: CollectorRegistry) -> None:
    observe(scheduler, registry, read_store=False)
    assert "leaselib_store_up" not in scrape(registry)


def test_an_unknown_store_has_no_jobs(tmp_path: Path, registry: CollectorRegistry) -> None:
    store = SQLiteStore(tmp_path / "jobs.db")
    StoreCollector(store, registry)
    assert scrape(registry)["leaselib_instances"] == 0
    store.close()


@pytest.mark.system
def test_workers_of_gunicorn_tell_their_sum(tmp_path: Path) -> None:
    """The page's example: whichever worker is asked knows of the run that one of them had."""
    project, port = Project(tmp_path), free_port()
    ((_, program),) = examples("Several processes behind one port")
    project.write("shop.py", program)
    (tmp_path / "metrics").mkdir()
    project.environment["PROMETHEUS_MULTIPROC_DIR"] = "metrics"

    with project.running("gunicorn", "--bind", f"127.0.0.1:{port}", "--workers", "2", "shop:app"):
        until(lambda: served(port).get("leaselib_instances") == 2, "both instances", 40)
        until(lambda: served(port).get("leaselib_runs_total refresh_prices success"), "the run", 40)
        for _ in range(10):
            found = served(port)
            assert found["leaselib_runs_total refresh_prices success"] > 0
            assert found["leaselib_store_up"] == 1


@pytest.mark.system
def test_the_pages_program_serves_its_metrics(tmp_path: Path) -> None:
    project, port = Project(tmp_path), free_port()
    ((_, program),) = examples("Prometheus")
    project.write("worker.py", program.replace("9100", str(port)))
    with project.running("worker.py"):
        until(lambda: served(port).get("leaselib_runs_total refresh_prices success"), "the run", 40)


def exposed() -> dict[str, list[str]]:
    """Each metric that there is, and the names of its series."""
    registry = CollectorRegistry()
    observe(Scheduler(MemoryStore()), registry)
    sums = ["_count", "_sum"]
    ends = {"counter": ["_total"], "histogram": ["_bucket", *sums], "summary": sums, "gauge": [""]}
    families = registry.collect()
    return {family.name: [family.name + end for end in ends[family.type]] for family in families}


@pytest.mark.parametrize("path", [ALERTS, BOARD], ids=lambda path: path.name)
def test_alerts_and_board_ask_for_series_that_there_are(path: Path) -> None:
    known = {series for names in exposed().values() for series in names}
    asked = set(re.findall(r"\bleaselib_\w+", path.read_text("utf-8")))
    assert asked
    assert asked <= known


def test_the_page_has_each_metric() -> None:
    rows = set(re.findall(r"^\| `(leaselib_\w+)` \|", PAGE, re.MULTILINE))
    assert rows == {re.sub("_(bucket|count)$", "", names[0]) for names in exposed().values()}


def test_the_board_is_one() -> None:
    board = json.loads(BOARD.read_text("utf-8"))
    assert len({panel["id"] for panel in board["panels"]}) == len(board["panels"])
    assert all(target["expr"] for panel in board["panels"] for target in panel["targets"])


if promtool := shutil.which("promtool"):  # of Debian's package prometheus

    def test_the_alerts_fire_when_they_should() -> None:
        rules = Path(__file__).with_name("prometheus_alerts_test.yml")
        done = subprocess.run([str(promtool), "test", "rules", str(rules)], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
