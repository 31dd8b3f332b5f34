"""How `put_job` changes a job's pause, and which jobs the pause of a handler covers."""

from dataclasses import replace

import pytest

from leaselib import At, Every
from tests.contract.store_driver import JOB
from tests.support.stores.store_registry import each_store


def put(driver, schedule=None, **options):
    return driver.store.put_job(JOB, "send", schedule or At(driver.slot(0)), **options)


def names(store, **conditions):
    return sorted(job.name for job in store.find_jobs(**conditions))


def test_paused_changes_the_pause_only_if_it_is_given(driver):
    steps = [(True, True, True), (True, False, True), (None, False, True), (False, True, False), (False, False, False)]
    for paused, changed, is_paused in steps:
        assert put(driver, paused=paused) is changed
        assert driver.store.get_job(JOB).paused is is_paused
        assert (JOB not in driver.index("due", handler="send")) is is_paused


def test_writing_back_a_job_does_not_undo_a_newer_pause(driver):
    put(driver)
    job = driver.store.get_job(JOB)
    driver.store.pause(JOB)
    assert driver.store.put_jobs([job]) == 0
    assert driver.store.get_job(JOB).paused


@pytest.mark.parametrize(("job", "until"), [(JOB, "1h"), (None, None)])
def test_writing_back_a_job_leaves_its_pause_as_it_is(driver, job, until, caplog):
    store = driver.store
    put(driver)
    store.pause(job, until=until)
    pause = driver.metadata()["paused"]
    copy = replace(store.get_job(JOB), kwargs={"edited": True})
    assert store.put_jobs([copy]) == 1
    assert (driver.metadata()["paused"], caplog.messages) == (pause, [])

    assert store.resume(job, bulk_only=job is None) == [JOB]
    assert store.put_jobs([copy]) == 0
    assert not store.get_job(JOB).paused
    assert ("does not pause an existing job" in caplog.text) is (job is not None)

    store.put_jobs([replace(copy, name="new")])
    assert store.get_job("new").paused is (job is not None)


@pytest.mark.parametrize("until", [None, "1h"])
@pytest.mark.parametrize("job", [JOB, None])
def test_paused_outlasts_timed_and_bulk_pauses(driver, job, until):
    put(driver)
    driver.store.pause(job, until=until)
    assert put(driver, paused=True) is (job is None or until is not None)
    assert not put(driver, paused=True)
    driver.store.resume(bulk_only=True)
    assert driver.store.status([JOB])[0].paused.until is None


@each_store("memory", "sqlite", others=pytest.mark.slow)
def test_handler_pause_covers_present_and_later_jobs_without_writing_them(driver):
    store = driver.store
    store.put_job("before", "mail", At(driver.slot(60)))
    store.put_job("own", "mail", At(driver.slot(60)), paused=True)
    store.put_job("other", "sms", At(driver.slot(60)))
    record = driver.metadata("before")
    assert store.pause(handler="mail", until=driver.slot(600), reason="outage") == ["mail"]
    store.put_job("after", "mail", Every(hours=1, start=driver.slot(60)))
    assert driver.metadata("before") == record
    assert {name: pause.reason for name, pause in store.paused_handlers().items()} == {"mail": "outage"}
    assert {job.name: (job.next_run_time, job.paused_by_handler) for job in store.find_jobs(state="paused")} == {
        "before": (driver.slot(600), True),
        "after": (driver.slot(3_660), True),
        "own": (None, False),
    }
    assert [store.resume(handler="mail"), store.resume(handler="mail")] == [["mail"], []]
    assert (names(store, state="paused"), store.paused_handlers()) == (["own"], {})
    assert store.get_job("before").next_run_time == driver.slot(60)
    assert sorted((entry.action, entry.selection) for entry in store.audit_log()) == [
        ("pause", "handler mail"),
        ("resume", "handler mail"),
    ]
