"""What a stored job inherits, as its instance runs it and as other processes read it."""

import threading
from datetime import UTC, datetime

import pytest

from leaselib import At, Every, Scheduler, overview
from leaselib._jobs.definitions.effective_options import HandlerOptions, RecordedOptions, read_options
from leaselib._jobs.fleet.members import Fleet
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.requests import PutEntry
from leaselib.testing import Simulation
from tests.support.waiting import until

DAILY = Every(days=1)
ONE_OFF = At(datetime(2090, 1, 1, tzinfo=UTC))


def shown_options(store):
    (job,) = overview(store)
    return job.versions[0].options


@pytest.mark.parametrize(
    ("of_scheduler", "of_handler", "of_job", "schedule", "expected"),
    [
        ({"log_tail": 5}, {"overlap": "allow"}, {}, DAILY, {"log_tail": 5, "overlap": "allow"}),
        ({}, {"overlap": "allow"}, {"overlap": "skip"}, DAILY, {"overlap": "skip"}),
        ({}, {"max_runtime": "1min"}, {"max_runtime": None}, DAILY, {}),
        ({}, {"lease": 90, "heartbeat": 20}, {"lease": 12}, DAILY, {"lease_ms": 12_000}),
        ({}, {}, {"lease": 600, "heartbeat": 2}, DAILY, {"lease_ms": 600_000, "heartbeat_ms": 2_000}),
        ({}, {"lease": 10}, {"heartbeat": 8}, DAILY, {"lease_ms": 10_000, "heartbeat_ms": 4_999}),
        ({}, {"lease": 90, "heartbeat": 20}, {}, DAILY, {"lease_ms": 90_000, "heartbeat_ms": 20_000}),
        ({}, {}, {"lease": 10.001, "heartbeat": 5}, DAILY, {"lease_ms": 10_001, "heartbeat_ms": 5_000}),
        ({"max_late": 600, "catch_up": 900}, {}, {}, DAILY, {"max_late_ms": 600_000, "catch_up_ms": 900_000}),
        ({"max_late": 600, "catch_up": 900}, {}, {}, ONE_OFF, {}),
        ({"catch_up": 900}, {"max_late": 20}, {}, ONE_OFF, {"max_late_ms": 20_000}),
        ({"max_late": 600}, {"max_late": None}, {}, DAILY, {}),
        ({"run_on_start": True}, {"ping": "https://example.com/secret"}, {}, ONE_OFF, {}),
    ],
)
def test_monitoring_shows_what_a_stored_job_inherits(of_scheduler, of_handler, of_job, schedule, expected):
    scheduler = Scheduler("memory://", **of_scheduler)
    scheduler.handler("send", **of_handler)(lambda: None)
    with Simulation(scheduler) as simulation:
        scheduler.put_job("job", "send", schedule, **of_job)
        simulation.advance(5)
        assert shown_options(simulation.store) == expected


@pytest.mark.parametrize(
    ("handler", "own", "implied"),
    [
        ({"recurring_catch_up_ms": 900_000}, {"max_late": 20}, {"catch_up": 0}),
        ({"recurring_max_late_ms": 600_000}, {"catch_up": 20}, {"max_late": 600}),
    ],
)
def test_limit_that_was_not_chosen_for_a_one_off_is_implied(handler, own, implied):
    assert HandlerOptions(handler).for_job(own, is_one_off=True) == (own, implied)


def store_with_report(**fields):
    store = Scheduler("memory://").store
    store.put_job("job", "send", DAILY, heartbeat=2)
    report = InstanceInfo("web", "9.0", 1, 0, group="group", handlers=("send",), **fields)
    store.send_request(PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode()))
    return store


def recorded_options(store):
    return read_options(store.job_states(["job"], 1)["job"], Fleet(store.instances()).options_of_handler("send"))


def test_reported_options_are_inherited():
    store = store_with_report(handler_options={"send": {"max_attempts": 1, "jitter_ms": 7_000}})
    assert shown_options(store) == {"heartbeat_ms": 2_000, "max_attempts": 1, "jitter_ms": 7_000}
    assert recorded_options(store) == RecordedOptions(max_attempts=1, max_jitter_ms=7_000)


@pytest.mark.parametrize("key", ["priority", "grace_ms", "lease_ms", "max_late_ms", "max_attempts", "overlap"])
def test_option_of_any_name_and_type_hides_neither_the_instance_nor_the_job(key):
    for value in (None, True, 1.5, "high", ["a"], {"b": 1}):
        store = store_with_report(handler_options={"send": {key: value, "log_tail": 5}})
        assert [instance.name for instance in store.instances()] == ["web"]
        assert shown_options(store)["log_tail"] == 5
        assert not recorded_options(store).allows_overlap


@pytest.mark.slow
def test_extra_run_starts_beside_another_if_only_the_handler_allows_overlaps():
    scheduler = Scheduler("memory://", poll_interval=0.01, jitter=0)
    finish = threading.Event()
    scheduler.handler("send", overlap="allow")(lambda: finish.wait(30))
    scheduler.put_job("job", "send", Every(days=365))
    with scheduler:
        try:
            until(scheduler.store.instances)
            scheduler.store.run_now("job")
            scheduler.store.run_now("job")
            assert [run.status for run in scheduler.store.runs("job")] == ["running", "running"]
        finally:
            finish.set()
