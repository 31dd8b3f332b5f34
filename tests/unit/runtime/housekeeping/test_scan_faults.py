"""Scans that are abandoned, meet a rival, or find unusual records."""

import pytest

from leaselib import At, Every
from leaselib._engine.runtime.housekeeping import scan, tidying
from leaselib._engine.runtime.housekeeping.expiry import delete_expired_jobs
from leaselib._engine.runtime.housekeeping.overdue import MAX_SEPARATE_WAITING, find_blocked, find_overdue
from leaselib._engine.runtime.housekeeping.scan import Scan
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.fleet.members import Fleet
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.progress import RunKey
from leaselib._leases.requests import GetJobStates, ListEntries, PutEntry, UpdateJobMetadata
from leaselib._monitoring import overdue_queries
from leaselib._monitoring.definitions import MAX_FORMER_INSTANCES, define
from leaselib._util.clock import from_ms, to_ms
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START
from tests.support.records.job_states import NOW, ONE_OFF, M, job, registered, run, stored_job


def put_expired(records, name="job", status="success", **changes):
    records.put(name, At(START))
    stored_runs.run(records.store, name, status)
    records.update(name, expires=records.wall_ms(), **changes)


def expire(records):
    delete_expired_jobs(Scan(records.store, lambda: True))
    return records.store.jobs()


def test_abandoned_scan_deletes_no_job(scripted):
    put_expired(scripted)
    delete_expired_jobs(Scan(scripted.store, lambda: False))
    assert scripted.store.jobs() == ["job"]
    assert expire(scripted) == []


def test_unreadable_job_expires_with_the_others(scripted):
    put_expired(scripted, "bad")
    put_expired(scripted, "good")
    scripted.store.damage("bad")
    assert expire(scripted) == []


@pytest.mark.parametrize(("kinds", "kept"), [({}, ["job"]), ({"remind": "no-context"}, [])])
def test_lost_slot_does_not_spare_a_job_whose_work_is_done(scripted, caplog, kinds, kept):
    scripted.start("a", handlers=("remind",), handler_kinds=kinds)
    scripted.put("job", Every(hours=1))
    scripted.set_time(1)
    stored_runs.run(scripted.store, "job")
    scripted.lose("job", START)
    scripted.update("job", due=None, expires=scripted.wall_ms())
    assert expire(scripted) == kept
    assert "missing work" not in caplog.text


def test_dismissed_one_off_that_was_missed_is_not_spared(scripted, caplog):
    scripted.put("job", At(START))
    scripted.lose("job", START)
    scripted.update("job", due=None, failed=True, skipped=[to_ms(START), "missed", 1], expires=scripted.wall_ms())
    assert expire(scripted) == ["job"]
    assert scripted.store.dismiss("job", START) == 1
    scripted.set_time(25)
    assert (expire(scripted), caplog.messages) == ([], [])


def test_missing_work_that_a_deletion_has_named_is_not_named_again(scripted, caplog):
    put_expired(scripted, status="failed")
    scripted.store.delete_job("job")
    (warning,) = caplog.messages
    scripted.set_time(24)
    expire(scripted)
    assert (scripted.store.runs("job"), caplog.messages) == ([], [warning])


@pytest.mark.parametrize(
    "changes", [{}, {"retention": 0}, {"stored": StoredDefinition("remind", "Unknown()", {}, {}).encode()}]
)
def test_job_whose_rerun_has_failed_too_does_not_expire(scripted, caplog, changes):
    put_expired(scripted, status="failed", **changes)
    scripted.set_time(29 * 24)
    scripted.rerun("job", START, "failed")
    scripted.set_time(365 * 24)
    assert (expire(scripted), caplog.messages) == (["job"], [])


def test_job_that_gets_a_new_time_during_the_scan_gets_no_expiry(scripted):
    put_expired(scripted, status="failed")
    scripted.store.before(GetJobStates, lambda _: scripted.store.put_job("job", "remind", At(START + HOUR)), skip=1)
    assert expire(scripted) == ["job"]
    assert "expires" not in scripted.metadata("job")


def test_deleted_job_that_is_still_running_is_left_as_it_is(scripted):
    scripted.put("job", At(START))
    stored_runs.run(scripted.store, "job", "running")
    scripted.store.delete_job("job")
    before = scripted.metadata("job")
    scripted.set_time(0, 1)
    expire(scripted)
    assert scripted.metadata("job") == before


def block(records, *names):
    for name in names:
        records.register(name, "every 1 min")
        records.run(name, None, lease=7200)
    records.set_time(0, 30)


def blocked(records):
    return [report.job for report in find_blocked(records.store, lambda: True)]


def test_search_for_blocked_jobs_continues_where_the_last_one_ended(scripted, monkeypatch):
    monkeypatch.setattr(scan, "MAX_JOBS_PER_WALK", 1)
    block(scripted, "one", "two")
    assert [blocked(scripted), blocked(scripted)] == [["one"], ["two"]]


def test_only_one_of_two_scans_reports_a_blocked_job(scripted):
    block(scripted, "job")
    reported_by_rival = []
    scripted.store.before(UpdateJobMetadata, lambda _: reported_by_rival.extend(blocked(scripted)))
    assert (blocked(scripted), reported_by_rival) == ([], ["job"])


def test_jobs_in_code_that_wait_for_a_thread_are_each_reported(scripted):
    scripted.start("a", busy_workers=4)
    for number in range(MAX_SEPARATE_WAITING + 1):
        scripted.register(f"job-{number}")
    scripted.set_time(1, 5)
    reasons = list(scripted.scan().values())
    assert len(reasons) == MAX_SEPARATE_WAITING + 1
    assert all("waiting for a thread" in reason for reason in reasons)


def test_abandoned_scan_reads_no_jobs_beside_a_paused_handler(scripted, monkeypatch):
    monkeypatch.setattr(overdue_queries, "MAX_PAUSED_CANDIDATES", 0)
    scripted.put("held", At(START), handler="paused")
    scripted.put("job", At(START))
    scripted.pause_handler("paused")
    scripted.set_time(1)
    scripted.store.sent.clear()
    assert list(find_overdue(scripted.store, lambda: False)) == []
    assert not any(isinstance(request, GetJobStates) for request in scripted.store.sent)


def test_report_from_a_clock_that_was_ahead_does_not_silence_an_outage(scripted):
    scripted.register("job")
    scripted.update("job", reported=to_ms(START + 100 * HOUR))
    scripted.stop("a")
    scripted.set_time(1, 5)
    assert list(scripted.scan()) == ["job 1:00:00"]


def test_new_instance_gets_time_to_start_an_old_one_off(scripted):
    scripted.put("job", At(START + HOUR))
    scripted.stop("a")
    scripted.set_time(100)
    scripted.start("b", handlers=("remind",))
    assert scripted.scan() == {}
    scripted.set_time(100, 1)
    assert list(scripted.scan()) == ["job 1:00:00"]


@pytest.mark.parametrize(
    ("state", "changes"),
    [
        (job(since=0, due=60 * M, **registered()), {"due": 11 * M}),
        (stored_job(since=0, due=60 * M), {}),
        (job(since=0, due=60 * M, **registered(text=ONE_OFF.describe())), {}),
        (job(run(NOW + 1), since=0, due=60 * M, **registered(text=At(from_ms(NOW + 1)).describe())), {}),
    ],
)
def test_due_time_moves_back_only_for_a_job_in_code_that_has_a_slot_left(state, changes):
    assert tidying._correct_due_time(define(state, Fleet([])), NOW) == changes


@pytest.mark.parametrize(
    ("due", "starts_early"), [(None, False), (START + 1.5 * HOUR, True)], ids=["has ended", "is due sooner"]
)
def test_scan_never_moves_the_due_time_of_an_older_schedule_forward(scripted, due, starts_early):
    scripted.register("job")
    scripted.set_time(0, 59, 59.9)
    if starts_early:
        stored_runs.run(scripted.store, "job")
    due_ms = due and to_ms(due)
    scripted.update("job", due=due_ms)
    assert scripted.scan() == {}
    assert scripted.metadata("job").get("due") == due_ms


def test_job_that_every_holder_has_removed_is_hidden(scripted):
    scripted.register("job")
    scripted.update("job", **registered("v1", text=None))
    scripted.scan()
    assert scripted.store.jobs() == []


def leave_progress(records):
    records.store.send_request(PutEntry(EntryKind.PROGRESS, RunKey("job", 0).encode(), "{}"))
    records.set_time(1)


def test_old_progress_of_an_unreadable_job_is_deleted(scripted):
    leave_progress(scripted)
    scripted.store.damage("job")
    scripted.scan()
    assert scripted.store.list_entries(EntryKind.PROGRESS) == []


def test_scan_that_is_abandoned_while_it_lists_entries_deletes_none(scripted):
    leave_progress(scripted)
    list(find_overdue(scripted.store, lambda: ListEntries(EntryKind.PROGRESS) not in scripted.store.sent))
    assert len(scripted.store.list_entries(EntryKind.PROGRESS)) == 1


def test_instances_that_report_rarely_keep_their_reports(scripted):
    scripted.crash("a")
    for number in range(MAX_FORMER_INSTANCES + 1):
        scripted.start(f"slow-{number}", group="slow", interval_ms=3_600_000)
        scripted.crash(f"slow-{number}")
    scripted.set_time(2)
    scripted.scan()
    assert sum(instance.alive for instance in scripted.store.instances()) == MAX_FORMER_INSTANCES + 1
