"""Filter, count and page through jobs by way of the store's indexes.

The cost does not depend on the number of jobs, with two exceptions: a search reads names until its page is full, and
jobs that older releases run are read one by one, because those releases do not maintain the indexes.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import islice
from typing import Literal, NamedTuple, get_args

from leaselib._model.fleet import Fleet, holders_of
from leaselib._model.requests import FindJobs
from leaselib._model.views import Instance
from leaselib._monitoring import conditions
from leaselib._monitoring.definitions import DefinedJob, define
from leaselib._util.clock import to_ms
from leaselib.stores import DEFAULT_TIMEOUT_S, Store

JobFilter = Literal["all", "failed", "overdue", "running", "paused"]
JOB_FILTERS: tuple[JobFilter, ...] = get_args(JobFilter)

COUNT_LIMIT = 10_000
OVERDUE_COUNT_LIMIT = 200
"""Lower than `COUNT_LIMIT`, because each overdue job has to be read."""
MAX_SEARCHED_NAMES = 200_000
MAX_VERIFIED_JOBS = 10_000
_BATCH_SIZE = 50

_MATCHES: dict[JobFilter, Callable[[DefinedJob, int], bool]] = {
    "all": lambda job, _: bool(job.versions) or "removed" not in job.state.metadata,
    "failed": lambda job, _: conditions.has_failed(job) and "removed" not in job.state.metadata,
    "overdue": lambda job, now_ms: conditions.missed_slots(job, now_ms) is not None,
    "running": lambda job, _: bool(job.state.unfinished),
    "paused": conditions.is_paused,
}


class JobCount(NamedTuple):
    """A number of jobs. If `capped` is set, counting stopped early and there may be more."""

    value: int
    capped: bool = False

    def __str__(self) -> str:
        return f"{self.value:,}{'+' if self.capped else ''}"


class JobPage(NamedTuple):
    """One page of job names.

    Attributes:
        names: The names. Overdue jobs come longest overdue first, paused ones by the end of the pause, others by name.
        has_more: Whether another page follows.
        truncated: Whether the search gave up before it had examined every job.
    """

    names: list[str]
    has_more: bool
    truncated: bool = False


def job_page(
    store: Store,
    job_filter: JobFilter = "all",
    *,
    search: str = "",
    offset: int = 0,
    limit: int = 100,
    instances: list[Instance] | None = None,
    timeout: float = DEFAULT_TIMEOUT_S,
) -> JobPage:
    """Return one page of the jobs that pass a filter and whose names contain `search`, ignoring case."""
    return JobListing(store, instances, timeout).page(job_filter, search, offset, limit)


def job_counts(
    store: Store, *, instances: list[Instance] | None = None, timeout: float = DEFAULT_TIMEOUT_S
) -> dict[JobFilter, JobCount]:
    """Return the number of jobs that pass each filter."""
    listing = JobListing(store, instances, timeout)
    return {job_filter: listing.count(job_filter) for job_filter in JOB_FILTERS}


class JobListing:
    """The jobs of a store at one point in time."""

    def __init__(self, store: Store, instances: list[Instance] | None, timeout: float) -> None:
        self._store = store
        self._timeout = timeout
        self.fleet = Fleet(store.instances(timeout=timeout) if instances is None else instances)
        self.now_ms = to_ms(store.now(timeout=timeout))

    def page(self, job_filter: JobFilter, search: str, offset: int, limit: int) -> JobPage:
        """See `job_page`."""
        query = self._query(job_filter)
        if not search and self._is_index_exact(job_filter):
            found = self._store.send_request(query._replace(offset=offset, limit=limit + 1), self._timeout)
            names = [member.job for member in found.jobs]
            return JobPage(names[:limit], has_more=len(names) > limit)
        budget = offset + limit + (MAX_VERIFIED_JOBS if job_filter == "overdue" else MAX_SEARCHED_NAMES)
        names = list(islice(self._names(job_filter, search, budget), offset, offset + limit + 1))
        has_more = len(names) > limit
        return JobPage(names[:limit], has_more=has_more, truncated=not has_more and self._total(query, budget).capped)

    def count(self, job_filter: JobFilter) -> JobCount:
        """Count the jobs that pass a filter."""
        limit = OVERDUE_COUNT_LIMIT if job_filter == "overdue" else COUNT_LIMIT
        total = self._total(self._query(job_filter), limit)
        if self._is_index_exact(job_filter):
            return total
        return JobCount(sum(1 for _ in self._names(job_filter, "", limit)), total.capped)

    def read(self, names: Iterable[str]) -> Iterator[DefinedJob]:
        """Read jobs in batches. Unreadable ones are left out."""
        remaining = iter(names)
        while batch := list(islice(remaining, _BATCH_SIZE)):
            for state in self._store.job_states(batch, 1, self._timeout).values():
                if isinstance(job := define(state, self.fleet), DefinedJob):
                    yield job

    def _query(self, job_filter: JobFilter) -> FindJobs:
        if job_filter == "overdue":
            return FindJobs("overdue", max_ms=self.now_ms)
        if job_filter == "paused":
            return FindJobs("paused", min_ms=self.now_ms + 1)
        return FindJobs(job_filter)

    def _total(self, query: FindJobs, limit: int) -> JobCount:
        total = self._store.send_request(query._replace(limit=0, count_limit=limit + 1), self._timeout).total
        return JobCount(min(total, limit), capped=total > limit)

    def _is_index_exact(self, job_filter: JobFilter) -> bool:
        return job_filter != "overdue" and not self._unindexed

    def _names(self, job_filter: JobFilter, search: str, budget: int) -> Iterator[str]:
        """Yield the matching names, examining at most `budget` members of the index."""
        term = search.casefold()
        members = self._store.indexed_jobs(self._query(job_filter), budget, timeout=self._timeout)
        names: Iterable[str] = (name for name in members if term in name.casefold() and name not in self._unindexed)
        matches = _MATCHES[job_filter]
        if job_filter == "overdue":
            names = (job.state.job for job in self.read(names) if matches(job, self.now_ms))
        others = [
            name
            for name, job in self._unindexed.items()
            if term in name.casefold() and (job_filter == "all" if job is None else matches(job, self.now_ms))
        ]
        return iter(heapq.merge(names, others))

    @cached_property
    def _unindexed(self) -> dict[str, DefinedJob | None]:
        """The jobs whose index entries cannot be trusted, by name in order. Unreadable ones map to None."""
        names = self.fleet.listed_jobs()
        if not any(holders_of(instance) for instance in self.fleet.instances):
            names.update(self._store.indexed_jobs(FindJobs("code"), timeout=self._timeout))
        jobs: dict[str, DefinedJob | None] = dict.fromkeys(sorted(names))
        return jobs | {job.state.job: job for job in self.read(jobs)}
