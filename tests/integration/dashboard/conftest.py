"""Fixtures for dashboard tests."""

from contextlib import closing

import pytest

from leaselib import (
    Scheduler,
    SQLiteStore,
)
from tests.support.dashboard import SampleStore
from tests.support.fast_polling import override_timing
from tests.support.waiting import until


@pytest.fixture
def store():
    return SampleStore()


@pytest.fixture
def live_store(tmp_path):
    """Return a store with a running instance. Its job "import" starts only on request and runs until cancelled."""
    with closing(SQLiteStore(tmp_path / "jobs.db")) as store:
        scheduler = Scheduler(store, runner="api-1", heartbeat=0.5)
        override_timing(scheduler, action_poll_interval_ms=50)
        scheduler.every(days=9000, name="import")(lambda ctx: ctx.sleep(60))
        with scheduler:
            until(lambda: any(instance.jobs for instance in store.instances()), "the instance to register")
            yield store
