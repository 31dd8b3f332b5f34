"""Keep an earlier scheduler of this process from running an outdated function.

Rerunning a notebook cell creates another scheduler and another function, while the first scheduler keeps running.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import Protocol

from leaselib._jobs.config.callables import is_defined_anew
from leaselib._jobs.config.jobs import Job
from leaselib._operations.local_jobs import JobLookup
from leaselib._operations.storage import BoundStore
from leaselib._system.hosts.stack import is_interactive
from leaselib._util.logs import get_logger
from leaselib.errors import UnknownJobError

_log = get_logger("leaselib.scheduler")


class OwnerInternals(JobLookup, Protocol):
    """The part of `SchedulerInternals` that this module uses."""

    def opened_memory_store(self) -> bool:
        """Return whether the scheduler has opened a memory store of its own."""


class OwnerStore(Protocol):
    """The part of `Store` that this module uses."""

    def _bind(self) -> BoundStore: ...


class JobOwner(Protocol):
    """The part of `Scheduler` that this module uses."""

    @property
    def _internals(self) -> OwnerInternals: ...

    @property
    def runner(self) -> str | None:
        """The instance's name, or None if it is not running."""

    @property
    def store(self) -> OwnerStore:
        """The store that holds the leases."""

    def remove(self, name: str) -> None:
        """Remove a job."""


def remove_earlier_definitions(job: Job, owner: JobOwner, others: Iterable[JobOwner], *, replace: bool) -> None:
    """Remove the job that `owner` is about to add from the other running schedulers, if it replaces theirs."""
    for other in others:
        earlier_job = other._internals.find_job(job.name)
        if earlier_job is None or other.runner is None:
            continue  # That scheduler lacks the job, or is not running.
        if owner.store._bind().location() == other.store._bind().location():
            is_replaced = replace or is_defined_anew(job.func, earlier_job.func)
            advice = "Pass replace=True to remove it"
        elif owner._internals.opened_memory_store() and other._internals.opened_memory_store():
            # Rerunning a notebook cell with a memory:// URL opens another store, but it continues the same program.
            is_replaced = is_defined_anew(job.func, earlier_job.func)
            advice = "Stop that scheduler to end it"
        else:
            continue
        if is_replaced:
            with suppress(UnknownJobError):  # Another thread has just removed it.
                other.remove(job.name)
        elif is_interactive():
            _log.warning("%r still runs an earlier job %r. %s.", other, job.name, advice)
