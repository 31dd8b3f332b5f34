"""No size of store hides a problem. The limits are lowered, so that a few dozen jobs make a large store."""

import json
import re
from datetime import timedelta

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, __version__
from leaselib._engine.runtime.housekeeping import overdue, scan
from leaselib._leases.requests import FindJobs, UpdateJobMetadata
from leaselib._monitoring import failed_slots, listing
from leaselib._monitoring.reports import survey, survey_selection
from leaselib._util.clock import to_ms
from leaselib.cli import _pages, run_command
from leaselib.testing import Simulation
from tests.support.operators.dashboard import allow_all, fetch
from tests.support.operators.dashboards import dashboard
from tests.support.records.instance_info import register_instance
from tests.support.records.stored_runs import run
from tests.support.stores.store_registry import ManualClock, each_store

LIMIT = 12
CROWD = 2 * LIMIT
HOUR = timedelta(hours=1)
GREEN = "All is well|No problem found"
on_each_store = each_store(variants=False)
pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def low_limits(monkeypatch):
    for module in (listing, failed_slots, survey, survey_selection):
        monkeypatch.setattr(module, "SAMPLE_LIMIT", LIMIT)
    monkeypatch.setattr(listing, "EXTRA_READING_MS", 3_600_000)
    monkeypatch.setattr("leaselib.cli._store.DEFAULT_JOB_LIMIT", LIMIT)
    monkeypatch.setattr(_pages, "MAX_EXAMINED_JOBS", LIMIT)


@pytest.fixture
def show(capsys):
    """Return a function that gives the text of a page or a command."""

    def show(store, view):
        if view.startswith("/"):
            return fetch(dashboard(store, authorize=allow_all), view).text
        assert run_command(view.split(), "memory://", store) == 0
        return capsys.readouterr().out

    return show


def add_instance(store, name="worker", version=__version__, **fields):
    register_instance(store, name, {}, to_ms(store.now()), version=version, handlers=["bill", "mail"], **fields)


def add_crowd(store, delay=HOUR):
    later = At(store.now() + delay)
    store.put_jobs((f"mail:{number}", "mail", later) for number in range(CROWD))


def add_failed(store, name, handler, error):
    store.put_job(name, handler, At(store.now()))
    run(store, name, "failed", error=error)


def add_recovered(store, clock, names):
    """Write what release 2.0.0 leaves of hourly jobs that have failed once and then succeeded."""
    for name in names:
        store.put_job(name, "bill", Every(hours=1, start=store.now() + timedelta(minutes=1)))
    for status, seconds in (("failed", 61), ("success", 3600)):
        clock.advance(seconds)
        for name in names:
            run(store, name, status)


def scan_store(store):
    return list(overdue.find_overdue(store, lambda: True))


def indexed(store):
    return list(store.indexed_jobs(FindJobs("lost")))


@on_each_store
def test_healthy_store_raises_no_doubt(store, show):
    add_instance(store)
    add_crowd(store)
    assert "All is well" in show(store, "/")
    for view in ("/", "/failures", "status", "failures", "watch --count 1"):
        assert not re.search("--missing|leaselib failures|checked", show(store, view)), view


@on_each_store
def test_backlog_does_not_hide_a_handler_without_an_instance(store, show):
    add_instance(store)
    add_crowd(store)
    store.put_job("order-1", "invoice", At(store.now() + 24 * HOUR))
    for view in ("/", "/handlers", "status", "handlers"):
        assert "invoice" in show(store, view) or "order-1" in show(store, view), view
    assert "order-1 has no instance" in show(store, "/")


@on_each_store
def test_paused_backlog_does_not_delay_the_alert_for_a_handler_without_an_instance(store, clock, monkeypatch):
    monkeypatch.setattr("leaselib._monitoring.overdue_queries.MAX_PAUSED_CANDIDATES", LIMIT)
    monkeypatch.setattr(overdue, "BATCH_SIZE", LIMIT)
    add_crowd(store, timedelta(seconds=5))
    store.pause(handler="mail")
    store.put_job("order-1", "invoice", At(store.now() + timedelta(minutes=1)))
    clock.advance(3600)
    add_instance(store)
    assert [report.job for report in scan_store(store)] == ["order-1"]


@on_each_store
@pytest.mark.parametrize("handler", ["mail", "bill"], ids=["same handler", "other handler"])
def test_frequent_error_does_not_hide_a_rare_one(store, show, handler):
    add_instance(store)
    for number in range(CROWD):
        add_failed(store, f"mail:{number}", "mail", "OSError: no route")
    add_failed(store, "zoe", handler, "PermissionError: revoked")
    for view in ("/", "/failures", f"/failures?handler={handler}", "status", "failures"):
        assert "PermissionError: revoked" in show(store, view), view
    counts = {one["handler"]: one["failed"] for one in json.loads(show(store, "handlers --json"))["handlers"]}
    assert counts == ({"mail": CROWD + 1, "bill": 0} if handler == "mail" else {"mail": CROWD, "bill": 1})


@on_each_store
@pytest.mark.parametrize(("limit", "value"), [("COUNT_LIMIT", CROWD), ("EXTRA_READING_MS", 0)])
def test_commands_read_the_failed_jobs_beyond_the_limits_of_a_page(store, show, monkeypatch, limit, value):
    monkeypatch.setattr(listing, limit, value)
    add_instance(store)
    for number in range(CROWD):
        add_failed(store, f"mail:{number}", "mail", "OSError: no route")
    add_failed(store, "zoe", "bill", "PermissionError: revoked")
    assert "leaselib failures" in show(store, "/failures")
    assert "leaselib failures" in show(store, "/")
    for command in ("status", "failures", "failures --handler bill"):
        assert "PermissionError: revoked" in show(store, command), command


@on_each_store
@pytest.mark.parametrize("state", ["", "--failed"])
def test_status_finds_the_jobs_of_a_handler_whatever_their_names(store, show, state):
    for number in range(CROWD):
        add_failed(store, f"a-{number}", "mail", "OSError: no route")
    add_failed(store, "order-1", "bill", "OSError: no route")
    store.put_job("order-2", "bill", At(store.now()))
    run(store, "order-2")
    found = json.loads(show(store, f"status --handler bill --limit 2 --json {state}"))
    assert [job["job"] for job in found["jobs"]] == (["order-1"] if state else ["order-1", "order-2"])
    assert not found["more_jobs"]
    assert "too many jobs to search" in show(store, f"watch --count 1 --handler bill --limit 2 {state}")


@on_each_store
def test_failed_slot_of_an_earlier_release_is_never_behind_a_green_page(store, clock, show, monkeypatch):
    monkeypatch.setattr(scan, "MAX_JOBS_PER_WALK", CROWD)
    add_recovered(store, clock, ["tenant-7"])
    add_crowd(store)
    add_instance(store)
    add_instance(store, "old", "2.0.0", ended=True)
    for _ in range(2):
        assert not indexed(store)
        assert not re.search(GREEN, show(store, "/"))
        assert "leaselib failures" in show(store, "/failures")
        for command in ("status", "failures", "failures --handler bill"):
            assert "tenant-7" in show(store, command), command
        scan_store(store)
    for view in ("/", "/failures", "status", "failures", "watch --count 1"):
        assert "tenant-7" in show(store, view), view
    store.dismiss("tenant-7", store.runs("tenant-7")[-1].slot)
    assert "All is well" in show(store, "/")


def test_imported_failed_slot_is_never_behind_a_green_page(store, clock, show, tmp_path):
    add_recovered(store, clock, ["tenant-7"])
    add_crowd(store)
    show(store, f"export --output {tmp_path / 'jobs.jsonl'}")
    copy = MemoryStore(clock=ManualClock(to_ms(store.now())))
    show(copy, f"import {tmp_path / 'jobs.jsonl'}")
    add_instance(copy)
    assert not re.search(GREEN, show(copy, "/"))
    scan_store(copy)
    assert "tenant-7 needs a rerun" in show(copy, "/")


def test_sweep_does_not_wait_until_a_killed_instance_counts_as_dead(store, clock):
    add_recovered(store, clock, ["tenant-7"])
    add_instance(store, "old", "2.0.0")
    scan_store(store)
    assert indexed(store) == ["tenant-7"]


def test_rollback_to_an_earlier_release_causes_another_sweep(store, clock):
    for name in ("b", "a"):
        add_recovered(store, clock, [name])
        add_instance(store, "old", "2.0.0", ended=True)
        scan_store(store)
    assert sorted(indexed(store)) == ["a", "b"]


@on_each_store
def test_failed_slots_neither_count_as_lost_nor_hide_a_loss(store, clock, show):
    add_recovered(store, clock, [f"tenant-{number}" for number in range(CROWD)])
    add_instance(store, "old", "2.0.0", ended=True)
    add_instance(store)
    scan_store(store)
    store.put_job("zoe", "mail", Every(hours=1))
    now_ms = to_ms(store.now())
    slot_ms = now_ms - now_ms % 3_600_000
    lost = {"lost": [[slot_ms, slot_ms, "missed", 1, "every 1 h"]], "lost_at": now_ms}
    store.send_request(UpdateJobMetadata.of("zoe", lost))
    status = json.loads(show(store, "status --lost --json"))
    assert ([job["job"] for job in status["jobs"]], status["job_counts"]["lost"], status["lost_slots"]) == (
        ["zoe"],
        1,
        1,
    )
    assert "zoe" in show(store, "/")
    assert len(json.loads(show(store, "failures --json"))["failed_slots"]) == CROWD


@pytest.mark.parametrize("kind", ["each slot", "no context", "covers missed"])
def test_crowd_does_not_change_the_verdict_on_a_job_that_has_recovered(show, kind):
    def bill():
        if len(calls) < 2:
            calls.append(None)
            1 / (len(calls) - 1)

    calls = []
    scheduler = Scheduler("memory://")
    function = bill if kind == "no context" else lambda ctx: bill()
    scheduler.handler("bill", covers_missed=kind == "covers missed" or None)(function)
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.put_job("tenant-7", "bill", Every(hours=1, start=simulation.now + HOUR))
        simulation.advance(minutes=130)

        def verdicts():
            texts = [show(simulation.store, view) for view in ("/", "/failures", "status", "failures")]
            return [bool(re.search("needs? a rerun", text)) for text in texts], "All is well" in texts[0]

        alone = verdicts()
        soon = At(simulation.now + timedelta(minutes=5))
        scheduler.put_jobs((f"a:{number}", "bill", soon) for number in range(CROWD))
        assert verdicts() == alone == ([kind == "each slot"] * 4, kind != "each slot")
        report = show(simulation.store, "failures --handler bill")
        assert ("tenant-7" if kind == "each slot" else "--handler=bill` also counts the failures") in report


def test_round_trips_of_the_first_page_and_the_scan_do_not_grow_with_the_store(store, monkeypatch):
    def count_trips():
        batches.clear()
        fetch(dashboard(store), "/")
        scan_store(store)
        return len(batches)

    def counting_send(self, requests, *args):
        batches.append(requests)
        return send(self, requests, *args)

    batches, send = [], type(store).send_batch
    monkeypatch.setattr(type(store), "send_batch", counting_send)
    add_instance(store)
    add_crowd(store)
    count_trips()  # The first scan also cleans up.
    few = count_trips()
    later = At(store.now() + HOUR)
    store.put_jobs((f"more:{number}", "mail", later) for number in range(600))
    assert count_trips() <= few
