"""Reading and finding stored jobs that are running or paused."""

import pytest

from leaselib import At, Every, MemoryStore
from tests.support.records import stored_runs
from tests.support.records.job_records import HOUR, START
from tests.support.records.scripted_records import outage

LATER = At(START + HOUR)


def found(store, **conditions):
    return [stored.name for stored in store.find_jobs(**conditions)]


def test_running_job_is_not_waiting_even_if_it_has_a_further_slot(scripted):
    scripted.put("job", Every(hours=1))
    scripted.set_time(1)
    stored_runs.run(scripted.store, "job", "running")
    assert (found(scripted.store, state="waiting"), found(scripted.store, state="running")) == ([], ["job"])


@pytest.mark.parametrize("state", ["failed", "running"])
def test_failed_and_running_jobs_are_found_while_another_job_cannot_be_read(scripted, state):
    for name in ("job", "other"):
        scripted.put(name, At(START))
    stored_runs.run(scripted.store, "job", state)
    scripted.store.unreadable["other"] = outage("other")
    assert found(scripted.store, state=state) == ["job"]


def test_job_that_is_paused_along_with_its_handler_is_found_once(scripted):
    for handler in ("remind", "other"):
        scripted.put(f"{handler}:1", LATER, handler)
        scripted.pause_handler(handler)
    scripted.store.pause("remind:1", until=HOUR)
    scripted.store.sent.clear()
    assert found(scripted.store, state="paused", handler="remind") == ["remind:1"]
    assert not any(getattr(request, "handler", None) == "other" for request in scripted.store.sent)


def test_pause_of_a_handler_does_not_concern_its_finished_jobs(scripted):
    scripted.put("job", At(START))
    stored_runs.run(scripted.store, "job")
    scripted.pause_handler("remind")
    assert not scripted.store.get_job("job").paused


def test_copy_of_a_job_does_not_take_on_the_pause_of_its_handler(scripted):
    scripted.put("job", LATER)
    scripted.pause_handler("remind")
    other = MemoryStore(clock=scripted)
    other.put_jobs(scripted.store.find_jobs())
    assert not other.get_job("job").paused
