"""Prometheus metrics for a scheduler and its store: call `observe(scheduler)`.

Jobs are labelled `job_name`, because Prometheus uses the `job` label for the scrape target.
"""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client import REGISTRY, CollectorRegistry, Counter, Histogram
from prometheus_client.core import SummaryMetricFamily
from prometheus_client.registry import Collector

from leaselib import Event, Scheduler
from leaselib._util.validation import check_bool
from leaselib.integrations._store_collector import StoreCollector

__all__ = ["StoreCollector", "observe"]

_BUCKETS_S = (0.1, 0.5, 1, 2, 5, 15, 60, 300, 900, 3600, 14400)


def observe(scheduler: Scheduler, registry: CollectorRegistry = REGISTRY, *, read_store: bool = True) -> None:
    """Export metrics about this instance's runs and about the jobs in its store.

    Call this after registering the jobs, so that their counters start at 0. Prometheus sees no increase in a series
    whose first value is 1.

    Args:
        scheduler: The scheduler to observe.
        registry: The registry that receives the metrics. Each scheduler needs its own.
        read_store: Whether scrapes query the store. With thousands of jobs, pass False and run a single
            `StoreCollector` instead.

    Raises:
        ValueError: The registry already contains leaselib's metrics.
    """
    if check_bool("read_store", read_store):
        StoreCollector(scheduler.store, registry)
    registry.register(_StoreCallCollector(scheduler))
    metrics = _EventMetrics(registry)
    metrics.initialize_series(scheduler.jobs)
    metrics.subscribe(scheduler)


class _EventMetrics:
    """Counters and histograms that are updated from a scheduler's events."""

    def __init__(self, registry: CollectorRegistry) -> None:
        def counter(name: str, description: str, *labels: str) -> Counter:
            return Counter(name, description, labels, registry=registry)

        def histogram(name: str, description: str) -> Histogram:
            return Histogram(name, description, ["job_name"], registry=registry, buckets=_BUCKETS_S)

        self._runs = counter("leaselib_runs", "Runs that finished on this instance.", "job_name", "status")
        self._starts = counter("leaselib_run_starts", "Attempts started on this instance.", "job_name", "reason")
        self._lost = counter("leaselib_runs_lost", "Runs whose lease this instance lost.", "job_name", "reason")
        self._skips = counter("leaselib_slots_skipped", "Slots skipped by this instance.", "job_name", "reason")
        self._store_errors = counter("leaselib_store_errors", "Store errors. An outage counts once.", "reason")
        self._start_delay = histogram("leaselib_run_start_delay_seconds", "Delay from scheduled time to start.")
        self._duration = histogram("leaselib_run_duration_seconds", "Handler run time.")

    def initialize_series(self, jobs: Iterable[str]) -> None:
        """Create the series that alerts depend on, with the value 0."""
        for reason in ("unreachable", "permanent", "malformed", "reset"):
            self._store_errors.labels(reason)
        for job in jobs:
            self._starts.labels(job, "takeover")
            self._runs.labels(job, "success")
            self._runs.labels(job, "failed")

    def subscribe(self, scheduler: Scheduler) -> None:
        scheduler.on("start", self._on_start)
        scheduler.on("skip", self._on_skip)
        scheduler.on("store_error", self._on_store_error)
        scheduler.on("lost", self._on_lost)
        scheduler.on("success", self._on_end)
        scheduler.on("failed", self._on_end)
        scheduler.on("interrupted", self._on_end)

    def _on_start(self, event: Event) -> None:
        self._starts.labels(event.job, event.reason).inc()
        if event.slot is not None and event.reason in ("scheduled", "catch-up"):
            self._start_delay.labels(event.job).observe((event.at - event.slot).total_seconds())

    def _on_skip(self, event: Event) -> None:
        self._skips.labels(event.job, event.reason).inc(event.count or 1)

    def _on_store_error(self, event: Event) -> None:
        self._store_errors.labels(event.reason).inc()

    def _on_lost(self, event: Event) -> None:
        self._lost.labels(event.job, event.reason).inc()

    def _on_end(self, event: Event) -> None:
        if event.handed_over:
            return  # The run continues on another instance.
        self._runs.labels(event.job, event.name).inc()
        if event.duration is not None:
            self._duration.labels(event.job).observe(event.duration)


class _StoreCallCollector(Collector):
    """The number and total duration of an instance's calls to its store."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def collect(self) -> Iterable[SummaryMetricFamily]:
        health = self._scheduler.health()
        yield SummaryMetricFamily(
            "leaselib_store_call_seconds",
            "Duration of this instance's calls to the store.",
            count_value=health.store_calls,
            sum_value=health.store_call_time,
        )

    describe = collect
