"""The methods that all stores share, when a job is unreadable, an instance is gone or the store fails."""

from unittest.mock import Mock

import pytest

from leaselib import Every, MemoryStore, Scheduler, StoreError
from leaselib._leases.requests import DeleteExpiredJob, FindJobs
from leaselib.stores._index import scan_jobs
from leaselib.stores._memory import MemoryData, MemoryTable
from leaselib.stores._table import execute_request
from leaselib.stores.protocol import JobRecord
from leaselib.testing import Simulation
from tests.support.records.instance_info import register_instance

MALFORMED = StoreError("malformed", job="job")


@pytest.fixture
def memory():
    return MemoryStore()


def test_reason_is_recorded_for_a_manual_run_and_for_resuming_a_handler():
    scheduler = Scheduler("memory://")
    scheduler.every(days=1, name="job")(lambda: None)
    with Simulation(scheduler) as simulation:
        store = simulation.store
        store.run_now("job", reason="late data", wait=2)
        store.put_job("stored", "send", Every(hours=1))
        store.pause(handler="send")
        store.resume(handler="send", reason="fixed")
    reasons = {entry.action: entry.reason for entry in store.audit_log()}
    assert (reasons["run"], reasons["resume"]) == ("late data", "fixed")


def test_status_of_no_jobs_needs_no_round_trip(memory, monkeypatch):
    monkeypatch.setattr(memory, "execute", Mock(side_effect=AssertionError))
    assert memory.status([]) == []


def test_recent_runs_returns_the_error_of_a_job_and_raises_that_of_the_store(memory, monkeypatch):
    monkeypatch.setattr(memory, "send_batch", lambda *_: [MALFORMED, []])
    assert memory.recent_runs(["job", "other"], 1) == {"job": MALFORMED, "other": []}
    monkeypatch.setattr(memory, "send_batch", lambda *_: [[], StoreError("unavailable")])
    with pytest.raises(StoreError, match="unavailable"):
        memory.recent_runs(["job", "other"], 1)


def test_unreadable_job_exists_but_no_instance_has_it(memory, monkeypatch):
    register_instance(memory, "web", {"job": "every 1 h"}, since_ms=1)
    monkeypatch.setattr(MemoryTable, "job_state", lambda *_: MALFORMED)
    assert memory.has_job("job")
    assert memory.instances_with_job("job") == []


def test_unreadable_job_is_found_by_a_scan_and_is_not_deleted_as_expired(monkeypatch):
    table = MemoryTable(MemoryData(), now_ms=10, epoch="1-abc")
    table.put_job("job", JobRecord(metadata={"since": 1, "expires": 1}))
    monkeypatch.setattr(MemoryTable, "job_state", lambda *_: MALFORMED)
    assert [found.job for found in scan_jobs(table, FindJobs("all"), ["job"]).jobs] == ["job"]
    with pytest.raises(StoreError, match="malformed"):
        execute_request(table, DeleteExpiredJob("job"))


def test_deleting_an_unknown_job_from_a_table_changes_nothing():
    data = MemoryData()
    MemoryTable(data, now_ms=10, epoch="1-abc").delete_job("unknown")
    assert data.jobs == {}


def test_stopped_instance_does_not_have_a_job(memory):
    register_instance(memory, "old", {"job": "every 1 h"}, since_ms=1, ended=True)
    register_instance(memory, "new", {"job": "every 1 h"}, since_ms=1)
    assert [instance.name for instance in memory.instances_with_job("job")] == ["new"]


def test_jobs_of_an_instance_are_read_once_and_only_by_name(memory, monkeypatch):
    register_instance(memory, "web", {"a": "every 1 h", "b": "every 1 h"}, since_ms=1)
    (instance,) = memory.instances()
    job_states = Mock(wraps=memory.job_states)
    monkeypatch.setattr(memory, "job_states", job_states)
    assert 1 not in instance.jobs
    assert "a" in instance.jobs
    assert list(instance.jobs) == ["a", "b"]
    assert [call.args[0] for call in job_states.call_args_list] == [["a"], ["b"]]


def test_reindex_needs_no_progress_function(memory):
    memory.put_job("job", "send", Every(hours=1))
    assert memory.reindex() == 1
