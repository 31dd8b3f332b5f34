"""A pause of all jobs keeps longer pauses, and reaches every job while others change the store."""

from datetime import timedelta

import pytest

from leaselib import Every, MemoryStore
from leaselib._leases.requests import FindJobs, UpdateJobMetadata
from leaselib._operations import storage
from leaselib._util.clock import to_ms
from tests.unit.operations.two_jobs import NEW_YORK, NOW, observe, store_with_two_jobs

HOUR = timedelta(hours=1)


@pytest.fixture
def store():
    return store_with_two_jobs()


def pause_of(store, job):
    return store.status([job])[0].paused


@pytest.mark.parametrize("own", [None, 1, 2, 3])
@pytest.mark.parametrize("bulk", [None, 2])
def test_bulk_pause_never_shortens_a_pause_and_can_be_undone(store, own, bulk):
    store.pause("code", until=own and own * HOUR, actor="ann")
    before = pause_of(store, "code")
    assert store.pause(until=bulk and bulk * HOUR, actor="ben") == ["code", "stored"]
    assert pause_of(store, "code").until == (own and bulk and NOW + max(own, bulk) * HOUR)
    store.resume()
    assert (pause_of(store, "code"), pause_of(store, "stored")) == (before, None)
    assert store.resume() == []


def test_end_of_a_bulk_pause_returns_only_the_jobs_that_it_has_changed(store):
    store.pause("code")
    store.pause()
    assert store.resume(bulk_only=True) == ["stored"]


@pytest.mark.parametrize(("is_hidden", "count"), [(False, 2), (True, 1)])
def test_bulk_pause_counts_only_listed_jobs_in_its_warning_about_lost_slots(store, caplog, is_hidden, count):
    now_ms, day_ms = to_ms(NOW), 86_400_000
    overdue = {"since": now_ms - 4 * day_ms, "due": NEW_YORK.next_ms(now_ms - 3 * day_ms)}
    for job in ("code", "stored"):
        store.send_request(UpdateJobMetadata.of(job, overdue))
    if is_hidden:
        store.send_request(UpdateJobMetadata.of("code", {"removed": now_ms, "expires": now_ms + day_ms}))
    store.pause()
    assert f"{count} of the paused jobs had slots that no instance had started" in caplog.text


def test_bulk_pause_keeps_a_pause_that_is_set_concurrently(store, monkeypatch):
    pending = ["code"]

    def pause_first(request):
        if isinstance(request, UpdateJobMetadata) and pending:
            store.pause(pending.pop(), actor="ann")

    observe(monkeypatch, store, pause_first)
    store.pause(until=HOUR)
    assert (pause_of(store, "code").until, pause_of(store, "code").actor) == (None, "ann")


def test_bulk_pause_misses_no_job_while_others_are_deleted(store, monkeypatch):
    monkeypatch.setattr(storage, "NAMES_PER_PAGE", 10)
    for number in range(60):
        store.put_job(f"job {number:02}", "remind", Every(hours=1))
    doomed = [f"job {number:02}" for number in range(8)]

    def delete_earlier_jobs(request):
        while isinstance(request, FindJobs) and request.min_name and doomed:
            store.delete_job(doomed.pop())

    observe(monkeypatch, store, delete_earlier_jobs)
    store.pause()
    assert doomed == []
    assert [status.job for status in store.status() if not status.paused] == []


def test_bulk_pause_affects_all_jobs_and_logs_one_entry() -> None:
    store = MemoryStore()
    for number in range(250):
        store.claim(f"job {number:03}", store.now(), str(number), "api-1")
    assert len(store.pause(reason="caf\udce9\0 ")) == 250
    assert [entry.job for entry in store.audit_log()] == ["*"]
    assert store.audit_log(1)[0].reason == "caf?"
    assert all(status.paused for status in store.status())
