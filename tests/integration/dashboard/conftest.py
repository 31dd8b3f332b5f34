"""Fixtures for dashboard tests."""

import logging
from contextlib import closing

import pytest

from leaselib import (
    Scheduler,
    SQLiteStore,
)
from tests.support.operators.dashboard import SampleStore
from tests.support.operators.dashboard_site import running_site
from tests.support.schedulers.fast_polling import override_timing
from tests.support.waiting import until


@pytest.fixture
def store():
    return SampleStore()


@pytest.fixture
def site():
    """Return a site at 01:20 UTC, whose hourly job has succeeded once."""
    with running_site() as site:
        yield site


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


def price_of(row):
    return row["amount"]


@pytest.fixture
def failed_store(tmp_path):
    """Return a store with a running instance. Its job "invoices" has failed once, and succeeds from now on."""
    rows = [{}]

    def invoices():
        logging.getLogger("shop.billing").warning("Charging Ann")
        try:
            return price_of(rows.pop() if rows else {"amount": 5})
        except KeyError as error:
            raise RuntimeError("billing failed") from error

    with closing(SQLiteStore(tmp_path / "failed.db")) as store:
        scheduler = Scheduler(store, runner="api-1", log_tail=10)
        override_timing(scheduler, action_poll_interval_ms=50)
        scheduler.every(days=9000, name="invoices")(invoices)
        with scheduler:
            until(lambda: store.instances_with_job("invoices"), "the instance to register")
            scheduler.run_now("invoices")
            until(lambda: [run for run in store.runs("invoices") if run.status == "failed"], "the failure")
            yield store
