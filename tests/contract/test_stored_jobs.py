"""`put_job` and `delete_job` on every store."""

import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest

from leaselib import At, ConfigurationError, Every
from leaselib._jobs.definitions.registry import stored_definition_of
from tests.contract.store_driver import JOB


def put(driver, schedule=None, **options):
    return driver.store.put_job(JOB, "send", schedule or At(driver.slot(60)), **options)


def test_job_is_stored_whole_and_indexed(driver):
    kwargs = {"text": "é \0 \ud800 \"'\\", "empty": [], "none": None, "nested": {"big": 2**70, "small": 0.1}}
    assert put(driver, kwargs=kwargs, lease=timedelta(minutes=1), overlap="allow")
    definition = stored_definition_of(driver.metadata())
    assert (definition.kwargs, definition.options) == (kwargs, {"lease": 60, "overlap": "allow"})
    assert driver.index("due", handler="send") == {JOB: driver.slot_ms(60)}
    assert driver.store.jobs() == [JOB]


def test_identical_definition_changes_nothing(driver):
    put(driver, kwargs={"a": 1, "b": (2,)}, lease=60)
    before = driver.metadata()
    assert not put(driver, kwargs={"b": [2], "a": 1}, lease=timedelta(minutes=1))
    assert driver.metadata() == before


def test_edit_of_the_arguments_keeps_the_due_slot_and_a_finished_one_off_stays_finished(driver):
    schedule = At(driver.slot(0))
    put(driver, schedule)
    first_version = driver.metadata()["version"]
    assert put(driver, schedule, kwargs={"n": 2})
    assert driver.send_claim(version=first_version, sets_due=True).outcome == "rescheduled"
    assert driver.send_claim(version=driver.metadata()["version"], sets_due=True).outcome == "won"
    assert put(driver, schedule, kwargs={"n": 3})
    assert driver.index("due", handler="send") == {}
    assert put(driver, At(driver.slot(5)))
    assert driver.index("due", handler="send") == {JOB: driver.slot_ms(5)}
    assert driver.index("expires") == {}


def test_new_recurring_schedule_has_no_past_slot_unless_it_has_just_begun(driver):
    put(driver, Every(hours=1, start=driver.slot(-3_601)))
    assert driver.metadata()["due"] == driver.slot_ms(3_599)
    put(driver, Every(hours=1, start=driver.slot(-1)))
    assert driver.metadata()["due"] == driver.slot_ms(-1)


def test_deleted_job_is_unlisted_and_can_be_created_again(driver):
    put(driver)
    driver.store.pause(JOB)
    version = driver.metadata()["version"]
    assert driver.store.delete_job(JOB)
    assert not driver.store.delete_job(JOB)
    assert driver.store.jobs() == []
    assert driver.send_claim(version=version).outcome == "rescheduled"
    assert put(driver)
    assert driver.send_claim(version=version).outcome == "rescheduled"
    assert driver.index("due", handler="send") == {JOB: driver.slot_ms(60)}
    assert driver.index("expires") == {}


def test_name_of_a_job_in_code_is_refused(driver):
    driver.update(since=driver.slot_ms(0))
    before = driver.metadata()
    for change in (lambda: put(driver), lambda: driver.store.delete_job(JOB)):
        with pytest.raises(ConfigurationError, match="'job' is defined in code"):
            change()
    assert driver.metadata() == before


def test_concurrent_edits_leave_one_consistent_definition(driver):
    barrier = threading.Barrier(6)

    def edit(number):
        barrier.wait()
        return put(driver, At(driver.slot(number)), kwargs={"number": number})

    with ThreadPoolExecutor(6) as pool:
        assert all(pool.map(edit, range(6)))
    number = stored_definition_of(driver.metadata()).kwargs["number"]
    assert driver.index("due", handler="send") == {JOB: driver.slot_ms(number)}
