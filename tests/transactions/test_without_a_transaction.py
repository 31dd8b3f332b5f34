"""A call outside a transaction says nothing about commits or Django."""

from unittest import mock

import pytest

from leaselib import At, Scheduler, StoreError
from leaselib._operations.transactions import hosts
from leaselib._system.hosts import internals


def test_calls_log_no_warning(caplog):
    hosts._suggest_scheduler.cache_clear()
    scheduler = Scheduler("memory://")
    with mock.patch.object(internals, "_reported", set()):
        scheduler.enqueue("mail")
        scheduler.store.put_job("welcome", "mail", At(scheduler.store.now()))
    assert caplog.messages == []


def test_error_of_enqueue_does_not_claim_that_rows_are_committed():
    scheduler = Scheduler("memory://")
    refusing = mock.patch.object(scheduler.store, "send_batch", side_effect=StoreError("It is read-only."))
    with refusing, pytest.raises(StoreError, match="read-only") as error:
        scheduler.enqueue("mail")
    assert "transaction" not in str(error.value)
