"""Edits of a job that is locked or keeps changing, and edits that find nothing to change."""

import pytest

from leaselib import At, Every, StoreError
from leaselib._leases.requests import Ping, UpdateJobMetadata
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START

LATER = At(START + HOUR)
LOCKED = StoreError("The job is locked.", transient=True, locked=True, job="job")
UNREPLICATED = StoreError("No replica has answered.", transient=True, unreplicated=True, job="job")


@pytest.fixture
def store(scripted):
    scripted.store.put_job("job", "remind", LATER)
    return scripted.store


@pytest.mark.parametrize("obstacle", ["kept changing it for 5 s", "is locked"])
def test_edit_gives_up_after_its_timeout(scripted, store, obstacle):
    def obstruct(_):
        scripted.sleep(1)
        if obstacle == "is locked":
            raise LOCKED
        store.put_job("job", "remind", LATER, kwargs={"rival": scripted.wall_ms()})

    store.before(UpdateJobMetadata, obstruct, times=20)
    with pytest.raises(StoreError, match=obstacle):
        store.put_job("job", "other", LATER, timeout=5)
    assert store.get_job("job").handler == "remind"


def test_resent_put_reports_its_change_although_a_run_was_cancelled_meanwhile(scripted, store):
    def apply_first_copy_and_cancel(request):
        store.send_request(request)  # Its response is lost, so the put sees only that of the second copy.
        store.cancel("job")

    store.put_job("job", "remind", Every(hours=1))
    scripted.set_time(1)
    stored_runs.run(store, "job", "running")
    store.before(UpdateJobMetadata, apply_first_copy_and_cancel)
    assert store.put_job("job", "remind", Every(hours=2))


def test_put_that_changes_nothing_does_not_wait_for_a_lock(scripted, store):
    def hold_lock(_):
        scripted.sleep(1)
        raise LOCKED

    store.before(UpdateJobMetadata, hold_lock, times=20)
    assert not store.put_job("job", "remind", LATER, timeout=5)


def test_repeated_put_succeeds_only_once_the_replicas_have_the_job(store):
    store.wait_replicas = 1
    store.fail(UpdateJobMetadata, UNREPLICATED)
    with pytest.raises(StoreError, match="No replica"):
        store.put_job("job", "remind", LATER)
    assert not store.put_job("job", "remind", LATER)


def test_deletion_of_an_unknown_job_needs_no_replica(store):
    store.wait_replicas = 1
    store.fail(UpdateJobMetadata, UNREPLICATED)
    assert not store.delete_job("unknown")


def test_repeated_put_in_a_transaction_follows_a_deletion_that_comes_just_after_its_read(store):
    store.before(Ping, lambda _: store.delete_job("job"))  # The put asks for the time after it has read the job.
    assert store.put_job("job", "remind", LATER, connection=object())
    assert store.get_job("job").schedule == LATER
