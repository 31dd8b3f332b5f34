"""What the background scan removes from a store, and what it must leave."""

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, overview
from leaselib._model.metadata import EntryKind
from leaselib._model.registry import registrations_of
from leaselib._monitoring import housekeeping, scan
from leaselib._monitoring.listing import job_page
from tests.support.fast_polling import override_timing
from tests.support.instance_info import register_instance
from tests.support.job_records import HOUR, HOURLY, START
from tests.support.waiting import until


def listed(records):
    return job_page(records.store).names


def deploy(records, ending="stop"):
    """Replace the instance `a` with one of a release that has only the job `kept`."""
    records.register("kept")
    records.set_time(0, 10)
    getattr(records, ending)("a")
    records.start("b", group="v2", related_groups=("v1",))
    records.register("kept", holder="v2")
    records.set_time(0, 15)


def test_dropped_job_is_unlisted_at_once_and_deleted_after_a_day(records):
    records.register("dropped")
    records.run("dropped")
    deploy(records)
    assert overview(records.store, ["dropped"])[0].removed
    assert records.scan() == {}
    assert listed(records) == records.store.jobs() == ["kept"]
    assert not records.store.has_job("dropped")
    assert list(registrations_of(records.metadata("kept"))) == ["v2"]
    records.set_time(24)
    records.scan()
    assert len(records.store.runs("dropped")) == 1
    records.set_time(24, 16)
    records.scan()
    assert (records.store.runs("dropped"), records.metadata("dropped")) == ([], {})


def test_schedulers_remove_the_job_that_a_deploy_dropped():
    store = MemoryStore()

    def release(runner, *jobs):
        scheduler = Scheduler(store, runner=runner, catch_up=0)
        override_timing(scheduler, overdue_scan_interval_ms=20)
        for job in jobs:
            scheduler.add(lambda: None, Every(days=36_500), name=job)
        return scheduler

    with release("old", "kept", "dropped"):
        until(lambda: store.jobs() == ["dropped", "kept"], "the registration")
    with release("new", "kept"):
        until(lambda: store.jobs() == ["kept"], "the removal")
        assert overview(store)[0].versions[0].running_instances == ("new",)


def test_job_of_a_crashed_release_stays_and_its_registration_goes_after_an_hour(records):
    records.register("orphan")
    deploy(records, "crash")
    records.scan()
    assert list(registrations_of(records.metadata("kept"))) == ["v1", "v2"]
    records.set_time(1, 15)
    assert "orphan 1:00:00" in records.scan()
    assert list(registrations_of(records.metadata("kept"))) == ["v2"]
    assert listed(records) == ["kept", "orphan"]


def test_job_that_is_registered_again_during_the_scan_is_not_removed(records, monkeypatch):
    records.register("dropped")
    deploy(records)
    removal = housekeeping.removal

    def register_first(*arguments):
        records.update("dropped", registrar="rollback")
        return removal(*arguments)

    monkeypatch.setattr(housekeeping, "removal", register_first)
    records.scan()
    assert listed(records) == ["dropped", "kept"]


def test_many_dropped_jobs_are_removed_over_several_scans(records, monkeypatch):
    monkeypatch.setattr(scan, "BATCH_SIZE", 4)
    monkeypatch.setattr(scan, "MAX_JOBS_PER_WALK", 8)
    for number in range(30):
        records.register(f"dropped{number}")
    deploy(records)
    for _ in range(4):
        records.scan()
    assert listed(records) == ["kept"]


@pytest.mark.parametrize(("stopped", "expected"), [(True, ["kept"]), (False, ["dropped", "kept"])])
def test_job_list_of_an_older_release_is_retired_after_a_clean_upgrade(records, stopped, expected):
    jobs = {"kept": HOURLY, "dropped": HOURLY}
    register_instance(records.store, "old", jobs, records.wall_ms() - 1, ended=stopped)
    records.register("kept")
    records.set_time(0, 5)
    records.scan()
    assert listed(records) == expected
    assert bool(records.store.list_entries(EntryKind.JOB_DEFINITIONS)) is not stopped


def test_jobs_of_an_older_release_stay_until_its_successor_has_registered_all_jobs(records):
    jobs = {"kept": HOURLY, "dropped": HOURLY}
    register_instance(records.store, "old", jobs, records.wall_ms() - 1, ended=True)
    records.run("dropped")
    records.register("kept")
    for registering, expected in [(True, ["dropped", "kept"]), (False, ["kept"])]:
        records.running["a"] = records.running["a"]._replace(registering=registering)
        records.set_time(0, 5)
        records.scan()
        assert listed(records) == expected


def test_finished_one_offs_are_deleted_after_their_retention(records, monkeypatch):
    monkeypatch.setattr(housekeeping, "BATCH_SIZE", 2)
    for name in "abc":  # The store refuses to delete these, and they come first in the index.
        records.run(name, None, lease=10_000)
    for name in "abcdefg":
        records.put(name, At(START + HOUR))
        records.update(name, due=None, expires=records.wall_ms() + 60_000)
    records.scan()
    assert listed(records) == list("abcdefg")
    records.set_time(0, 2)
    records.scan()
    assert listed(records) == list("abc")


def test_only_run_requests_well_past_their_deadline_are_deleted(records):
    records.register("job")
    records.update("job", **{"request:old": [records.wall_ms(), None, None]})
    records.set_time(0, 11)
    records.update("job", **{"request:recent": [records.wall_ms() - 1, None, None]})
    records.scan()
    assert [key for key in records.metadata("job") if key.startswith("request:")] == ["request:recent"]


def test_restarts_grow_neither_the_views_nor_the_stored_reports(records):
    records.register("job", "every 7 d")
    for number in range(50):
        records.set_time(0, 0, number + 2)
        records.start(f"worker{number}")
        records.stop(f"worker{number}")
    assert overview(records.store)[0].versions[0].instances == ("a", "worker47", "worker48", "worker49")
    records.set_time(2)
    records.scan()
    assert len(records.store.instances()) == 4


def test_outcome_of_a_run_by_an_older_release_reaches_the_failed_filter(records):
    records.register("job")
    records.run("job", "failed")
    records.update("job", failed=None, failures=None)
    assert overview(records.store)[0].failed
    records.scan()
    assert job_page(records.store, "failed").names == ["job"]
