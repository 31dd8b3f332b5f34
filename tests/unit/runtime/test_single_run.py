"""The instance that executes one extra run in the caller's thread."""

from unittest import mock

import pytest

from leaselib import MemoryStore, Scheduler
from leaselib._engine.runtime.single_run import SingleRunEngine, load_job
from leaselib._leases.records import JobState
from tests.support.schedulers.runtime import RARELY


def single_run_engine(store, work):
    scheduler = Scheduler(store)
    scheduler.add(lambda: work(), RARELY, name="job")
    application = scheduler._internals.application
    return SingleRunEngine(store, "command", application, load_job(application, JobState("job")))


def test_job_runs_without_being_added():
    work = mock.Mock(return_value=None)
    engine = single_run_engine(MemoryStore(), work)
    try:
        assert engine.run_now("job", forward=pytest.fail) == "won"
        engine.execute(engine.attempt)
    finally:
        engine.stop(1_000)
    work.assert_called_once()


def test_stop_without_a_claim_records_no_run():
    store = MemoryStore()
    assert single_run_engine(store, pytest.fail).stop(1_000)
    assert store.runs("job") == []
