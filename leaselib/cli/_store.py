"""Open the store that a command names, and look up its jobs."""

from __future__ import annotations

import argparse
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from typing import NamedTuple

from leaselib._model.views import Instance, JobStatus
from leaselib._monitoring.overview import job_names, overview
from leaselib._monitoring.store_clock import ClockReading, read_clock
from leaselib._monitoring.views import JobView
from leaselib._util.validation import suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import MemoryStore, NotInitializedError, SQLiteStore, Store, mask_url, open_store


class Snapshot(NamedTuple):
    """The state of a store at one moment."""

    clock: ClockReading
    jobs: list[JobView]
    instances: list[Instance]

    @property
    def errors(self) -> list[str]:
        """One message for each job whose records cannot be read."""
        return [job.error for job in self.jobs if job.error is not None]


@contextmanager
def open_existing_store(args: argparse.Namespace) -> Iterator[Store]:
    """Open the store at `args.url` without creating a file, schema or namespace. Existing jobs can still be changed."""
    store = open_store(args.url)
    if isinstance(store, MemoryStore):
        raise ConfigurationError("A memory:// store is private to its process. Use the URL of a shared store.")
    with closing(store.read_only()) as view:
        if isinstance(view, SQLiteStore):
            _reject_mistyped_path(view, args.timeout)
        yield view


def _reject_mistyped_path(store: Store, timeout: float) -> None:
    try:
        store.ping(timeout=timeout)
    except NotInitializedError:
        raise
    except StoreError:
        pass  # The command will get the same error and report it in its own format.


def read_snapshot(store: Store, timeout: float, job_filter: str | None = None) -> Snapshot:
    instances = store.instances(timeout=timeout)  # Read these first, so that connecting does not skew the clock offset.
    names = filter_jobs(job_names(store, instances, timeout=timeout), job_filter)
    clock = read_clock(store, timeout)
    jobs = overview(store, names, instances, clock.now, timeout=timeout)
    return Snapshot(clock=clock, jobs=jobs, instances=instances)


def require_job(store: Store, name: str, timeout: float) -> JobStatus:
    """Return a job's status. Raise StoreError if the job has never run and no instance registers it."""
    (status,) = store.status([name], timeout=timeout)
    if status.last is None and status.error is None:
        names = job_names(store, store.instances(timeout=timeout), timeout=timeout)
        if name not in names:
            raise _unknown_job(name, names)
    return status


def filter_jobs(names: list[str], job_filter: str | None) -> list[str]:
    """Return the exact match, or else the names that contain the filter. Raise StoreError if nothing matches."""
    if job_filter is None:
        return names
    if job_filter in names:
        return [job_filter]
    matches = [name for name in names if job_filter.casefold() in name.casefold()]
    if not matches:
        raise _unknown_job(job_filter, names)
    return matches


def _unknown_job(name: str, names: Collection[str]) -> StoreError:
    if "://" in name:  # A misplaced URL may contain a password.
        name = mask_url(name)
    return StoreError(f"Unknown job {name!r:.100}. {suggest_name(name, names)}")
