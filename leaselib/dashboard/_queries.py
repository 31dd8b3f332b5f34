"""The dashboard's read-only store queries and their caches.

Caches are replaced rather than modified, so they need no locks. At worst, two threads run the same query.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Generic, NamedTuple, TypeVar

from leaselib._model.views import AuditEntry, Run
from leaselib._monitoring.display import current_runs
from leaselib._monitoring.overview import job_names, overview, run_histories
from leaselib._monitoring.store_clock import ClockReading, measure_s, read_clock
from leaselib._monitoring.views import JobView
from leaselib._util import clock
from leaselib.stores import Finding, Store

T = TypeVar("T")

TIMEOUT_S = 5.0
JOBS_PER_PAGE = 30
SPARKLINE_RUNS = 24
HISTORY_RUNS = 50
MAX_CACHED_HISTORIES = 3000
LATENCY_SAMPLES = 5
SLOW_QUERY_TTL_FACTOR = 20
"""A slow query's result is cached for this multiple of its duration, which limits the load on the store."""


@dataclass(frozen=True)
class JobList:
    """One page of the jobs that match a search."""

    search: str
    total_count: int
    match_count: int
    page_number: int
    page_count: int
    jobs: list[JobView]
    histories: dict[str, tuple[Run, ...]]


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
        if previous is not None:  # Use the faster of two queries, so that one stall does not freeze the page.
            ttl_ms = max(ttl_ms, SLOW_QUERY_TTL_FACTOR * min(duration_ms, previous.query_duration_ms))
        self._result = _CachedResult(value=value, query_duration_ms=duration_ms, expires_ms=started_ms + ttl_ms)
        return value


class Queries:
    """Reads the data that pages show. No query writes to the store or initializes it."""

    def __init__(self, store: Store) -> None:
        self._store = store.read_only()
        self.instances = _CachedQuery(lambda: self._store.instances(timeout=TIMEOUT_S), ttl_ms=1000)
        self.job_names = _CachedQuery(lambda: job_names(self._store, self.instances(), timeout=TIMEOUT_S), ttl_ms=1000)
        self._findings = _CachedQuery(lambda: self._store.diagnose(timeout=TIMEOUT_S), ttl_ms=30_000)
        self._histories: dict[str, _CachedHistory] = {}

    def now(self) -> datetime:
        return self._store.now(timeout=TIMEOUT_S)

    def audit_log(self) -> list[AuditEntry]:
        return self._store.audit_log(timeout=TIMEOUT_S)

    def job_views(self, names: list[str], now: datetime) -> list[JobView]:
        return overview(self._store, names, self.instances(), now, timeout=TIMEOUT_S)

    def runs(self, job: str) -> tuple[Run, ...]:
        return run_histories(self._store, [job], HISTORY_RUNS, timeout=TIMEOUT_S)[job]

    def job_list(self, search: str, page_number: int, now: datetime) -> JobList:
        """Return one page of the jobs whose names contain `search`, ignoring case."""
        names = self.job_names()
        term = search.casefold()
        matches = [name for name in names if term in name.casefold()] if search else names
        page_count = max(1, math.ceil(len(matches) / JOBS_PER_PAGE))
        page_number = min(page_number, page_count)
        start = (page_number - 1) * JOBS_PER_PAGE
        jobs = self.job_views(matches[start : start + JOBS_PER_PAGE], now)
        return JobList(
            search=search,
            total_count=len(names),
            match_count=len(matches),
            page_number=page_number,
            page_count=page_count,
            jobs=jobs,
            histories=self._sparkline_histories(jobs),
        )

    def store_report(self) -> StoreReport:
        latency_s = statistics.median(measure_s(self.now) for _ in range(LATENCY_SAMPLES))
        return StoreReport(
            latency_ms=latency_s * 1000, clock=read_clock(self._store, TIMEOUT_S), findings=self._findings()
        )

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
    return [(run.slot, run.status, run.attempt) for run in current_runs(job).values()], job.counts
