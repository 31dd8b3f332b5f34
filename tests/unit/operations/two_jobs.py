"""A store with a job in code and a stored job, for the tests of actions on them."""

from datetime import UTC, datetime

from leaselib import Cron, MemoryStore
from leaselib._jobs.definitions.registry import Registration
from leaselib._leases.requests import UpdateJobMetadata
from leaselib._util.clock import to_ms
from tests.support.stores.store_registry import ManualClock

NOW = datetime(2026, 3, 2, 12, tzinfo=UTC)
NEW_YORK = Cron("0 2 * * *", "America/New_York")


def store_with_two_jobs():
    """Return a store with the job `code`, whose instances are gone, and the stored job `stored`."""
    store = MemoryStore(clock=ManualClock(to_ms(NOW)))
    registration = Registration(f'{{"schedule": "{NEW_YORK.describe()}"}}', to_ms(NOW), to_ms(NOW))
    store.send_request(UpdateJobMetadata.of("code", {"registered:a": list(registration), "since": to_ms(NOW)}))
    store.put_job("stored", "remind", NEW_YORK, kwargs={"user": 42}, max_late=5, retention=60)
    return store


def observe(monkeypatch, store, observer):
    execute = store.send_batch

    def send_batch(requests, timeout):
        for request in requests:
            observer(request)
        return execute(requests, timeout)

    monkeypatch.setattr(store, "send_batch", send_batch)
