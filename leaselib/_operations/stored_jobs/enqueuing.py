"""Store a one-off under a new name, so that it cannot start before the caller's transaction has committed."""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable, Iterator, Mapping
from functools import cache, partial
from typing import Any

from leaselib._config.options import OPTION_NAMES, STORABLE_OPTIONS
from leaselib._hosts.django import transactions
from leaselib._model import generated_names
from leaselib._model.records import JobState
from leaselib._operations.storage import Storage
from leaselib._operations.stored_jobs.editing import Put, StoredJobs
from leaselib._operations.stored_jobs.put_planning import plan_delete
from leaselib._operations.stored_jobs.rollbacks import TestCaseRollbacks
from leaselib._operations.updates import Change, update_job
from leaselib._util import clock, randomness
from leaselib._util.clock import from_ms
from leaselib._util.foreign_options import unknown_enqueue_option
from leaselib._util.validation import Duration, check_name, duration_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import At

_PARAMETERS = ("kwargs", "delay", "retention", "connection", "using")


class NewOneOff(Put):
    """The validated arguments of one `enqueue` call. Its time is taken from the store's clock when it is stored."""

    warns_about_transaction = False

    def __init__(
        self,
        store: Storage,
        handler: str,
        kwargs: Mapping[str, Any] | None,
        delay: Duration,
        retention: Duration,
        options: Mapping[str, Any],
    ) -> None:
        self.delay_ms = duration_ms("delay", delay, min_ms=0)
        serial = next(_serial_numbers(os.getpid()))
        name = generated_names.build(check_name("handler", handler), serial, randomness.SYSTEM.token())
        super().__init__(store, name, handler, At(from_ms(0)), kwargs, retention, **options)

    def plan_edit(self, state: JobState, now_ms: int) -> Change | None:
        if state.metadata:
            return None  # The response to this call's own write was lost, and the job has been edited since.
        self.schedule = At(from_ms(now_ms + self.delay_ms))
        self._definition = self._definition._replace(schedule=self.schedule.describe())
        return super().plan_edit(state, now_ms)


@cache
def _serial_numbers(_process_id: int) -> Iterator[int]:
    """Return a process's counter. It begins at random, so that the shortened names of forked threads differ."""
    return itertools.count(round(randomness.SYSTEM.uniform(0, 2**31)))


def check_option_names(options: Mapping[str, Any]) -> None:
    """Refuse the keywords that `enqueue` lacks, including those that only `put_job` takes."""
    for name in options:
        if name not in OPTION_NAMES:
            raise unknown_enqueue_option(name, (*_PARAMETERS, *STORABLE_OPTIONS))


def enqueue(
    store: Storage,
    job: NewOneOff,
    *,
    connection: Any,
    using: str | None,
    timeout: float,
    wake_instance: Callable[[], None],
    rollbacks: TestCaseRollbacks,
) -> None:
    """Store a job now, in a transaction or after a commit. `wake_instance` follows the write, and a known commit."""

    def put(in_transaction_of: Any = None, *, is_after_commit: bool = False) -> None:
        if in_transaction_of is not None:
            StoredJobs(store, connection=in_transaction_of, timeout=timeout).put(job)
        else:
            try:
                _put_despite_a_lost_connection(store, job, timeout)
            except StoreError as error:
                raise _name_the_job(error, job, is_after_commit=is_after_commit) from error
        wake_instance()

    atomic = _atomic_connection(store, connection, using)
    if atomic is None:
        put(connection)
    elif transactions.is_in_test_case(atomic):
        put(connection)
        rollbacks.on_rollback(atomic, partial(update_job, store, job.name, plan_delete, timeout=timeout))
    elif connection is not None or store._can_join_transaction_of(atomic):
        put(atomic if connection is None else connection)
        if transactions.commits_at_exit(atomic):
            atomic.on_commit(wake_instance)
    elif transactions.commits_at_exit(atomic):
        atomic.on_commit(lambda: put(is_after_commit=True))
    else:
        put()  # Autocommit is off, so Django would not call back at the commit.


def _atomic_connection(store: Storage, connection: Any, using: str | None) -> Any | None:
    """Return the Django connection whose transaction the job follows, if that is inside `atomic()`."""
    if using is None:
        return transactions.default_atomic_connection(store._django_database)
    if connection is not None:
        raise ConfigurationError("connection and using both name the job's transaction. Remove one of them.")
    return transactions.atomic_connection(transactions.check_alias(using))


def _put_despite_a_lost_connection(store: Storage, job: NewOneOff, timeout: float) -> None:
    """Store a job, and repeat that once after an early failure. Only this call can do so under the same name."""
    jobs = StoredJobs(store, connection=None, timeout=timeout)
    started_ms = clock.SYSTEM.boot_ms()
    try:
        jobs.put(job)
    except StoreError as error:
        timeout_ms = timeout * 1000
        has_failed_early = clock.SYSTEM.boot_ms() - started_ms < timeout_ms / 2  # A timeout is not waited for twice.
        may_have_expired = job.retention_ms < 2 * timeout_ms  # A job that has run and is gone would be stored again.
        if not error.transient or not has_failed_early or may_have_expired:
            raise
        jobs.put(job)


def _name_the_job(error: StoreError, job: NewOneOff, *, is_after_commit: bool) -> StoreError:
    """Return an error with the job's name. `view` could overtake a delayed write, so only that name is safe to use."""
    advice = "To store it without running it twice, pass that name to put_job() with replace=False."
    if is_after_commit:
        advice += (
            " The transaction has committed. Django skips its later on_commit callbacks, so repeat its later calls of "
            "enqueue()."
        )
    return StoreError(
        f"The job {job.name!r} of handler {job.handler!r} may not be stored. {advice} {error}",
        transient=error.transient,
        job=job.name,
        unreplicated=error.unreplicated,
        locked=error.locked,
    )
