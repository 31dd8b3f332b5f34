"""What the background scan removes from a store, and what it must leave."""

import itertools

import pytest

from leaselib import At, Every, MemoryStore, Scheduler, overview
from leaselib._engine.runtime.housekeeping import expiry, scan
from leaselib._engine.runtime.housekeeping import tidying as housekeeping
from leaselib._engine.runtime.housekeeping.overdue import find_overdue
from leaselib._jobs.definitions.registry import deletion, registrations_of
from leaselib._leases.metadata import QUEUED_DEADLINE_MS
from leaselib._util.clock import to_ms
from tests.support.harness import World, spec
from tests.support.records.job_records import HOUR, START, job_page
from tests.support.schedulers.fast_polling import override_timing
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


def test_dropped_job_is_hidden_at_once_and_deleted_after_30_days(records):
    records.register("dropped")
    records.run("dropped")
    deploy(records)
    assert overview(records.store, ["dropped"])[0].removed
    assert records.scan() == {}
    assert listed(records) == records.store.jobs() == ["kept"]
    assert list(registrations_of(records.metadata("kept"))) == ["v2"]
    records.set_time(30 * 24)
    assert list(records.scan()) == ["kept 29 days, 23:00:00"]
    assert len(records.store.runs("dropped")) == 1
    assert overview(records.store, ["dropped"])[0].removed
    records.set_time(30 * 24, 16)
    records.scan()
    records.scan()
    assert (records.store.runs("dropped"), records.metadata("dropped")) == ([], {})


@pytest.mark.parametrize("is_removed_by_call", [False, True])
def test_rescheduled_job_is_deleted_30_days_after_its_removal(records, is_removed_by_call):
    records.register("dropped")
    records.run("dropped")
    records.store.reschedule("dropped", "every 2 h")
    deploy(records)
    if is_removed_by_call:
        records.update("dropped", **deletion(records.metadata("dropped"), to_ms(records.store.now())))
    for hour in (0, 29 * 24):
        records.set_time(hour, 20)
        records.scan()
        assert "schedule" in records.metadata("dropped")
    records.set_time(31 * 24)
    records.scan()
    records.scan()
    assert (records.store.runs("dropped"), records.metadata("dropped")) == ([], {})


def test_hidden_job_keeps_its_definition_and_override_if_its_program_is_running_when_it_expires(records):
    records.register("dropped")
    records.store.reschedule("dropped", "every 2 h")
    deploy(records)
    records.scan()
    records.set_time(31 * 24)
    records.start("rollback", group="v1", registering=True)
    records.scan()
    (job,) = overview(records.store, ["dropped"])
    assert (job.schedule, [version.running_instances for version in job.versions]) == ("every 2 h", [("rollback",)])


def test_missing_work_of_a_dropped_job_is_named_once_when_the_job_is_deleted(records, caplog):
    records.register("dropped")
    records.lose("dropped", START)
    deploy(records)
    records.scan()
    records.set_time(31 * 24)
    records.scan()  # The store refuses to delete the job until this scan has removed its definition.
    assert caplog.messages == []
    records.scan()
    assert caplog.messages == [
        "Job 'dropped' has expired, and was deleted with its missing work: 2026-03-02T00:00:00.000Z (lost)."
    ]


def test_hiding_a_job_changes_nothing_that_decides_what_runs(records):
    records.register("dropped")
    records.run("dropped")
    records.update("dropped", changed=1)
    records.store.reschedule("dropped", "every 2 h")
    before = records.metadata("dropped")
    deploy(records)
    for hour in (0, 5, 29 * 24):
        records.set_time(hour, 20)
        records.scan()
        after = dict(records.metadata("dropped"))
        assert after.pop("removed") < after.pop("expires")
        assert after | {"due": None} == before | {"due": None}


def test_paused_job_is_hidden_only_after_its_pause_has_ended(records):
    records.register("dropped")
    records.store.pause(None)
    deploy(records)
    records.set_time(100 * 24)
    records.scan()
    assert job_page(records.store, "paused").names == ["dropped"]
    assert records.store.resume(None) == ["dropped"]
    records.set_time(100 * 24 + 1)
    records.scan()
    assert listed(records) == ["kept"]


def test_pause_and_resume_by_name_reach_a_hidden_job(records):
    records.register("dropped")
    deploy(records)
    records.scan()
    assert "dropped" in records.store.pause("dropped")
    assert "dropped" in records.store.resume("dropped")


def test_holder_that_starts_during_the_scan_is_seen(records):
    """The scan's first list of instances lacks both the rollback and the holder that it registers."""
    records.register("dropped")
    deploy(records)
    stale = scan.Scan(records.store, lambda: True)
    records.start("rollback", group="v0")
    records.register("dropped", holder="v0")
    records.register("kept", holder="v0")
    records.set_time(0, 16)
    records.register("kept", holder="v2")
    housekeeping.clean_up(stale)
    assert listed(records) == ["dropped", "kept"]
    assert list(registrations_of(records.metadata("kept"))) == ["v0", "v2"]


def test_newest_definition_stays_although_its_holder_is_gone(records):
    records.register("job")
    records.set_time(0, 1)
    records.start("b", group="v2")
    records.register("job", "every 2 h", holder="v2")
    records.stop("b")
    records.scan()
    assert list(registrations_of(records.metadata("job"))) == ["v1", "v2"]


def test_all_definitions_stay_while_no_instance_has_the_job(records):
    records.register("job")
    records.set_time(0, 1)
    records.start("b", group="v2")
    records.register("job", "every 2 h", holder="v2")
    records.crash("a")
    records.crash("b")
    records.set_time(2)
    records.scan()
    assert [version.schedule for version in overview(records.store)[0].versions] == ["every 2 h", "every 1 h"]


@pytest.mark.slow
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
    update = scan.Scan.update

    def register_first(self, updates):
        records.update("dropped", registrar=f"rollback {next(numbers)}")
        return update(self, updates)

    numbers = itertools.count()
    monkeypatch.setattr(scan.Scan, "update", register_first)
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


def test_job_stays_listed_until_the_successor_has_registered_all_its_jobs(records):
    records.register("dropped")
    deploy(records)
    for registering, expected in [(True, ["dropped", "kept"]), (False, ["kept"])]:
        records.running["b"] = records.running["b"]._replace(registering=registering)
        records.set_time(0, 15)
        records.scan()
        assert listed(records) == expected


def test_programs_that_start_without_jobs_do_not_drop_each_others_jobs():
    world = World()
    billing = world.instance(name="billing")
    world.advance(2_000)
    billing.add(spec("invoices"))
    world.advance(5_000)
    billing.stop()
    world.advance(1_000)
    world.instance(name="mail").add_handler()
    world.advance(5 * 60_000)
    assert [report.job for report in find_overdue(world.store, lambda: True)] == ["invoices"]
    assert world.store.jobs() == ["invoices"]


def test_finished_one_offs_are_deleted_after_their_retention(records, monkeypatch):
    monkeypatch.setattr(expiry, "BATCH_SIZE", 2)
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


def test_retention_of_a_one_off_that_was_started_early_counts_from_its_original_time(records):
    now_ms = records.wall_ms()
    records.put("early", At(START + HOUR))
    records.update("early", due=None, retention=60_000, expires=now_ms + 60_000, early=[now_ms + 600_000, now_ms])
    for minute, expected in [(2, ["early"]), (10, ["early"]), (12, [])]:
        records.set_time(0, minute)
        records.scan()
        assert listed(records) == expected


def test_only_run_requests_well_past_their_deadline_are_deleted(records):
    records.register("job")
    records.update("job", **{"request:old": [records.wall_ms(), None, None]})
    records.set_time(0, 11)
    records.update("job", **{"request:recent": [records.wall_ms() - 1, None, None]})
    records.scan()
    assert [key for key in records.metadata("job") if key.startswith("request:")] == ["request:recent"]


def test_queued_rerun_keeps_its_job_until_it_has_been_consumed(records):
    records.put("job", At(START))
    records.update("job", due=None, expires=records.wall_ms(), **{"request:1": [QUEUED_DEADLINE_MS, None, 0]})
    records.set_time(5)
    records.scan()
    assert "request:1" in records.metadata("job")


def test_queued_rerun_without_success_is_left_to_the_instances(records):
    records.put("job", At(START))
    slot_ms = records.wall_ms()
    records.update("job", failures=[slot_ms], **{"request:1": [QUEUED_DEADLINE_MS, slot_ms, 0]})
    records.set_time(1)
    records.scan()
    assert "request:1" in records.metadata("job")


def test_restarts_grow_neither_the_views_nor_the_stored_reports(records):
    records.register("job", "every 7 d")
    for number in range(50):
        records.set_time(0, 0, number + 2)
        records.start(f"worker{number}")
        records.stop(f"worker{number}")
    assert overview(records.store)[0].versions[0].instances == ("a", "worker47", "worker48", "worker49")
    records.scan()
    assert len(records.store.instances()) == 51  # Stopped instances stay listed for an hour.
    records.set_time(2)
    records.scan()
    assert len(records.store.instances()) == 4
