"""The dashboard's read-only store queries and their caches.

Caches are replaced rather than modified, so they need no locks. At worst, two threads run the same query.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, NamedTuple, TypeVar
from urllib.parse import urlencode

from leaselib._model.fleet import Fleet
from leaselib._model.views import AuditEntry, Run
from leaselib._monitoring.definitions import read_fleet
from leaselib._monitoring.display import current_runs
from leaselib._monitoring.failed_slots import failed_slots_in_code
from leaselib._monitoring.failures import failure_groups
from leaselib._monitoring.handlers import handler_summaries
from leaselib._monitoring.history import History, failed_runs, read_history, reruns_by_slot, runs_at
from leaselib._monitoring.listing import COUNT_LIMIT, JobCount, JobFilter, JobListing
from leaselib._monitoring.overview import overview, run_histories
from leaselib._monitoring.store_clock import ClockReading, measure_s, read_clock
from leaselib._monitoring.upcoming import UpcomingPage, upcoming_runs
from leaselib._monitoring.views import JobView
from leaselib._util import clock
from leaselib._util.clock import to_ms
from leaselib._util.validation import check_name, closest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.stores import Finding, Store

T = TypeVar("T")

TIMEOUT_S = 5.0
JOBS_PER_PAGE = 30
SPARKLINE_RUNS = 24
HISTORY_RUNS = 50
MAX_CACHED_HISTORIES = 3000
MAX_CACHED_JOB_PAGES = 10
LATENCY_SAMPLES = 5
MAX_PAGES = math.ceil(COUNT_LIMIT / JOBS_PER_PAGE)
"""Reaching a page costs as much as listing the names before it, so later jobs must be searched for."""
MAX_SUGGESTION_NAMES = 1000
RERUN_SEARCH_RUNS = 200
"""How many of a job's latest runs are searched for reruns."""
SLOW_QUERY_MS = 250
SLOW_QUERY_TTL_FACTOR = 20
"""A slow query's result is cached for this multiple of its duration, which limits the load on the store."""


class Selection(NamedTuple):
    """The part of the job list that a viewer has asked for."""

    job_filter: JobFilter = "all"
    search: str = ""
    page_number: int = 1

    def url(self, page_number: int) -> str:
        job_filter = "" if self.job_filter == "all" else self.job_filter
        return _list_url("./", {"filter": job_filter, "q": self.search}, page_number)


class UpcomingSelection(NamedTuple):
    """The part of the upcoming runs that a viewer has asked for. `start` is a time as they typed it."""

    handler: str = ""
    start: str = ""
    page_number: int = 1

    def url(self, page_number: int) -> str:
        return _list_url("upcoming", {"handler": self.handler, "from": self.start}, page_number)


def _list_url(route: str, fields: dict[str, str], page_number: int) -> str:
    """Return the address of one page of a list. Empty fields and the first page number are left out."""
    page = "" if page_number == 1 else str(page_number)
    query = urlencode({name: value for name, value in {**fields, "page": page}.items() if value})
    return f"{route}?{query}" if query else route


@dataclass(frozen=True)
class JobList:
    """One page of the jobs that match a selection.

    Attributes:
        selection: The selection, with the number of the page that was actually read.
        counts: The number of jobs that pass each filter, regardless of the search.
        lost_slots: The number of lost slots, if the selection is that of the jobs which have them.
        first_overdue: The first of the overdue jobs, regardless of the selection.
        page_count: The number of pages, if it is known.
        has_next: Whether another page can be requested.
        incomplete: Whether more jobs may match than the pages show.
        jobs: The jobs on this page.
        histories: Their recent runs.
        fleet: The instances.
    """

    selection: Selection
    counts: dict[JobFilter, JobCount]
    lost_slots: JobCount | None
    first_overdue: JobView | None
    page_count: int | None
    has_next: bool
    incomplete: bool
    jobs: list[JobView]
    histories: dict[str, tuple[Run, ...]]
    fleet: Fleet


@dataclass(frozen=True)
class RunReport:
    """A run, the run that it repeats, and the runs that repeat it."""

    run: Run
    original: Run | None
    reruns: list[Run]


@dataclass(frozen=True)
class StoreReport:
    """A store's response time, clock and settings."""

    latency_ms: float
    clock: ClockReading
    findings: list[Finding]


class _CachedHistory(NamedTuple):
    fingerprint: object
    runs: tuple[Run, ...]


@dataclass(frozen=True)
class _CachedResult(Generic[T]):
    value: T
    query_duration_ms: int
    expires_ms: int


class _CachedQuery(Generic[T]):
    """A query whose result all viewers share for a limited time."""

    def __init__(self, query: Callable[[], T], ttl_ms: int) -> None:
        self._query = query
        self._ttl_ms = ttl_ms
        self._result: _CachedResult[T] | None = None

    def __call__(self) -> T:
        previous = self._result
        started_ms = clock.SYSTEM.boot_ms()
        if previous is not None and started_ms < previous.expires_ms:
            return previous.value
        value = self._query()
        duration_ms = clock.SYSTEM.boot_ms() - started_ms
        ttl_ms = self._ttl_ms
        # Use the faster of two queries, so that one stall does not freeze the page.
        faster_ms = 0 if previous is None else min(duration_ms, previous.query_duration_ms)
        if faster_ms >= SLOW_QUERY_MS:
            ttl_ms = max(ttl_ms, SLOW_QUERY_TTL_FACTOR * faster_ms)
        self._result = _CachedResult(value=value, query_duration_ms=duration_ms, expires_ms=started_ms + ttl_ms)
        return value


class _JobQuery(Generic[T]):
    """Keeps what was read for a few jobs' own pages until their fingerprints change."""

    def __init__(self) -> None:
        self._results: dict[str, tuple[object, T]] = {}

    def __call__(self, job: str, fingerprint: object, query: Callable[[], T]) -> T:
        results = self._results
        if job not in results or results[job][0] != fingerprint:
            kept = results if job in results or len(results) < MAX_CACHED_JOB_PAGES else {}
            results = self._results = kept | {job: (fingerprint, query())}
        return results[job][1]


class Queries:
    """Reads the data that pages show. No query writes to the store or initializes it."""

    def __init__(self, store: Store) -> None:
        self._store = store.read_only()
        self.instances = _CachedQuery(lambda: self._store.instances(timeout=TIMEOUT_S), ttl_ms=1000)
        self._listing = _CachedQuery(self._count_jobs, ttl_ms=0)  # Cached only while it is slow.
        self.handlers = _CachedQuery(lambda: handler_summaries(self._new_listing()), ttl_ms=0)
        self.failure_report = _CachedQuery(lambda: failure_groups(self._new_listing()), ttl_ms=0)
        self.failed_slots = _CachedQuery(lambda: failed_slots_in_code(self._new_listing()), ttl_ms=0)
        self._findings = _CachedQuery(lambda: self._store.diagnose(timeout=TIMEOUT_S), ttl_ms=30_000)
        self._histories: dict[str, _CachedHistory] = {}
        self._history: _JobQuery[History] = _JobQuery()
        self._failures: _JobQuery[list[Run]] = _JobQuery()
        self._reruns: _JobQuery[dict[datetime, list[Run]]] = _JobQuery()

    def now(self) -> datetime:
        return self._store.now(timeout=TIMEOUT_S)

    def fleet(self) -> Fleet:
        return read_fleet(self._store, self.instances(), TIMEOUT_S)

    def upcoming(self, selection: UpcomingSelection, after: datetime | None) -> UpcomingPage:
        return upcoming_runs(
            self._new_listing(),
            handler=check_name("handler", selection.handler) if selection.handler else None,
            after_ms=None if after is None else to_ms(after),
            offset=(selection.page_number - 1) * JOBS_PER_PAGE,
            limit=JOBS_PER_PAGE,
        )

    def audit_log(self) -> list[AuditEntry]:
        return self._store.audit_log(timeout=TIMEOUT_S)

    def job(self, name: str, now: datetime) -> JobView | None:
        """Return a job, or None if it does not exist. A removed job exists until its runs are deleted."""
        try:
            check_name("job", name)
        except ConfigurationError:
            return None
        (job,) = overview(self._store, [name], self.instances(), now, timeout=TIMEOUT_S)
        return job if job.versions or job.last or self._store.has_job(name, timeout=TIMEOUT_S) else None

    def similar_name(self, name: str) -> str | None:
        listing = self._new_listing()
        return closest_name(name, listing.page("all", "", 0, MAX_SUGGESTION_NAMES).names)

    def history(self, job: JobView, now: datetime) -> History:
        """Return a job's latest runs and gaps. A job with malformed records has none."""
        fingerprint = job, job.paused and to_ms(now) // 60_000  # The last gap of a paused job grows with time.
        try:
            return self._history(
                job.name, fingerprint, lambda: read_history(self._store, job, HISTORY_RUNS, now, TIMEOUT_S)
            )
        except StoreError as error:
            if error.job is None:
                raise
            return History(runs=())

    def failures(self, job: JobView, recent: Iterable[Run]) -> list[Run]:
        fingerprint = _fingerprint(job), job.failures
        return self._failures(job.name, fingerprint, lambda: failed_runs(self._store, job, recent, TIMEOUT_S))

    def run_report(self, job: JobView, slot: datetime) -> RunReport | None:
        found = runs_at(self._store, job.name, [slot], TIMEOUT_S)
        if not found:
            return None
        (run,) = found
        originals = runs_at(self._store, job.name, [run.rerun_of] if run.rerun_of else [], TIMEOUT_S)
        reruns = self._reruns(job.name, _fingerprint(job), lambda: self._read_reruns(job)).get(slot, [])
        return RunReport(run=run, original=next(iter(originals), None), reruns=reruns)

    def job_list(self, selection: Selection, now: datetime) -> JobList:
        """Return one page of the jobs that pass the filter and whose names contain the search text, ignoring case."""
        listing, counts = self._listing()
        job_filter, search, page_number = selection
        count = counts[job_filter]
        page_count = None if search or count.capped else max(1, math.ceil(count.value / JOBS_PER_PAGE))
        page_number = min(page_number, page_count or MAX_PAGES)
        page = listing.page(job_filter, search, (page_number - 1) * JOBS_PER_PAGE, JOBS_PER_PAGE)
        jobs = overview(self._store, page.names, self.instances(), now, timeout=TIMEOUT_S)
        if page.truncated and job_filter == "all" and search not in page.names:  # The search may have missed it.
            exact_match = self.job(search, now)
            jobs += [exact_match] if exact_match else []
        overdue, _ = listing.sample("overdue")
        return JobList(
            selection=selection._replace(page_number=page_number),
            counts=counts,
            lost_slots=listing.count_lost_slots() if job_filter == "lost" else None,
            first_overdue=self.job(overdue[0].state.job, now) if overdue else None,
            page_count=page_count,
            has_next=page.has_more and page_number < MAX_PAGES,
            incomplete=page.truncated or (page.has_more and page_number == MAX_PAGES),
            jobs=jobs,
            histories=self._sparkline_histories(jobs),
            fleet=listing.fleet,
        )

    def store_report(self) -> StoreReport:
        latency_s = statistics.median(measure_s(self.now) for _ in range(LATENCY_SAMPLES))
        return StoreReport(
            latency_ms=latency_s * 1000, clock=read_clock(self._store, TIMEOUT_S), findings=self._findings()
        )

    def _read_reruns(self, job: JobView) -> dict[datetime, list[Run]]:
        recent = run_histories(self._store, [job.name], RERUN_SEARCH_RUNS, timeout=TIMEOUT_S)[job.name]
        return reruns_by_slot([*recent, *failed_runs(self._store, job, recent, TIMEOUT_S)])

    def _new_listing(self) -> JobListing:
        return JobListing(self._store, self.instances(), TIMEOUT_S)

    def _count_jobs(self) -> tuple[JobListing, dict[JobFilter, JobCount]]:
        listing = self._new_listing()
        return listing, listing.counts()

    def _sparkline_histories(self, jobs: list[JobView]) -> dict[str, tuple[Run, ...]]:
        """Return each job's recent runs. Fetch them again only after a run has started or ended."""
        cache = self._histories if len(self._histories) < MAX_CACHED_HISTORIES else {}
        current = {job.name: _fingerprint(job) for job in jobs if job.last}
        stale = [name for name in current if name not in cache or cache[name].fingerprint != current[name]]
        if stale:
            fetched = run_histories(self._store, stale, SPARKLINE_RUNS, timeout=TIMEOUT_S)
            cache = cache | {name: _CachedHistory(current[name], runs) for name, runs in fetched.items()}
            self._histories = cache
        return {name: cache[name].runs for name in current}


def _fingerprint(job: JobView) -> object:
    """Return a value that changes whenever a run of the job starts or ends."""
    return [(run.slot, run.status, run.token) for run in current_runs(job).values()], job.counts
