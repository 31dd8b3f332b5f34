"""A call outside a transaction says nothing about commits or Django, and retries only if that is safe."""

from contextlib import nullcontext
from itertools import chain, repeat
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


def test_interrupted_enqueue_logs_nothing_about_a_commit(caplog):
    scheduler = Scheduler("memory://")
    with mock.patch.object(scheduler.store, "send_batch", side_effect=SystemExit), pytest.raises(SystemExit):
        scheduler.enqueue("mail")
    assert caplog.messages == []


@pytest.mark.parametrize(("retention", "is_retried"), [("1h", True), (1, False)])
def test_enqueue_is_not_retried_if_the_job_could_run_and_expire_meanwhile(retention, is_retried):
    scheduler = Scheduler("memory://")
    replies = chain([StoreError("The connection was lost.", transient=True)], repeat(mock.DEFAULT))
    failing_once = mock.patch.object(
        scheduler.store, "send_batch", wraps=scheduler.store.send_batch, side_effect=replies
    )
    with failing_once, nullcontext() if is_retried else pytest.raises(StoreError, match="may not be stored"):
        scheduler.enqueue("mail", retention=retention)
    assert len(list(scheduler.find_jobs())) == is_retried
