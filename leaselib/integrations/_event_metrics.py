"""The Prometheus counters and histograms that are updated from a scheduler's events.

In this module, `label` is a value of the label `job_name`: the name of a job in code, or of a stored job's handler.
"""

import os
import threading
from collections.abc import Iterable

from prometheus_client import CollectorRegistry, Counter, Histogram, Metric
from prometheus_client.registry import Collector

from leaselib import Event, Scheduler
from leaselib._system.process import role
from leaselib._util import clock

BAD_ENDING_RETENTION_MS = 900_000
"""How long the series of a removed job are kept after a run has failed or was interrupted, so that alerts see it."""
_BUCKETS_S = (0.1, 0.5, 1, 2, 5, 15, 60, 300, 900, 3600, 14400)
_MIN_LABELS_TO_PRUNE = 1_000


class EventMetrics(Collector):
    """Counts a scheduler's events. Each scrape first adds the series of new jobs and drops those of removed ones."""

    def __init__(self, scheduler: Scheduler, registry: CollectorRegistry) -> None:
        def counter(name: str, description: str, *labels: str) -> Counter:
            return Counter(name, description, labels, registry=None)

        def histogram(name: str, description: str) -> Histogram:
            return Histogram(name, description, ["job_name"], registry=None, buckets=_BUCKETS_S)

        self._runs = counter("leaselib_runs", "Runs that finished on this instance.", "job_name", "status")
        self._starts = counter("leaselib_run_starts", "Attempts started on this instance.", "job_name", "reason")
        self._lost = counter("leaselib_runs_lost", "Runs whose lease this instance lost.", "job_name", "reason")
        self._exhausted = counter("leaselib_runs_exhausted", "Runs closed after their last attempt died.", "job_name")
        self._skips = counter("leaselib_slots_skipped", "Slots skipped by this instance.", "job_name", "reason")
        self._store_errors = counter("leaselib_store_errors", "Store errors. An outage counts once.", "reason")
        self._start_delay = histogram("leaselib_run_start_delay_seconds", "Delay from scheduled time to start.")
        self._duration = histogram("leaselib_run_duration_seconds", "Handler run time.")
        counters = (self._runs, self._starts, self._lost, self._exhausted, self._skips, self._store_errors)
        self._metrics = (*counters, self._start_delay, self._duration)

        self._scheduler = scheduler
        self._lock = threading.Lock()
        self._series: dict[str, set[tuple[Counter | Histogram, tuple[str, ...]]]] = {}
        self._handlers: set[str] = set()  # These labels are not in `scheduler.jobs`, but their series must stay.
        self._keep_until_ms: dict[str, int] = {}
        self._prune_at = _MIN_LABELS_TO_PRUNE

        registry.register(self)
        # Create the series with the value 0, except in a handler's child process. In multiprocess mode, each child
        # would leave a file of zeros, which every scrape then reads.
        if not role.is_handler_child():
            for reason in ("unreachable", "permanent", "malformed", "reset", "locked"):
                self._store_errors.labels(reason)
            self._sync_series()
        scheduler.on("store_error", self._on_store_error)
        for name in ("start", "skip", "lost", "success", "failed", "interrupted"):
            scheduler.on(name, self._on_job_event)

    def describe(self) -> Iterable[Metric]:
        """Return the metric families without values."""
        return [family for metric in self._metrics for family in metric.describe()]

    def collect(self) -> Iterable[Metric]:
        """Return the metric families of the current jobs."""
        self._sync_series()
        return [family for metric in self._metrics for family in metric.collect()]

    def _sync_series(self) -> None:
        """Create the series of new jobs, drop those of removed jobs, and set the size at which to prune again."""
        jobs = set(self._scheduler.jobs)
        with self._lock:
            for job in jobs - self._series.keys():
                self._initialize(job)
            if "PROMETHEUS_MULTIPROC_DIR" not in os.environ:  # That mode cannot remove series.
                self._drop_series(self._series.keys() - jobs - self._handlers)
            self._prune_at = max(_MIN_LABELS_TO_PRUNE, 2 * len(self._series))

    def _initialize(self, label: str) -> None:
        """Create the series that graphs and alerts depend on, with the value 0."""
        self._child(self._starts, label, "takeover")
        self._child(self._runs, label, "success")
        self._child(self._runs, label, "failed")

    def _drop_series(self, labels: set[str]) -> None:
        now_ms = clock.SYSTEM.boot_ms()
        for label in labels:
            if self._keep_until_ms.get(label, now_ms) <= now_ms:
                self._keep_until_ms.pop(label, None)
                for metric, values in self._series.pop(label):
                    metric.remove(*values)

    def _child[JobMetric: (Counter, Histogram)](self, metric: JobMetric, label: str, *others: object) -> JobMetric:
        values = (label, *map(str, others))
        self._series.setdefault(label, set()).add((metric, values))
        return metric.labels(*values)

    def _on_store_error(self, event: Event) -> None:
        self._store_errors.labels(event.reason).inc()

    def _on_job_event(self, event: Event) -> None:
        label = event.handler or event.job or ""
        with self._lock:
            if event.handler is not None:
                self._handlers.add(event.handler)
            if label not in self._series:
                self._initialize(label)
            self._count(event, label)
        if len(self._series) > self._prune_at:  # Memory must stay bounded even if nothing scrapes.
            self._sync_series()

    def _count(self, event: Event, label: str) -> None:
        if event.name == "start":
            self._child(self._starts, label, event.reason).inc()
            if event.slot is not None and event.reason in ("scheduled", "catch-up"):
                self._child(self._start_delay, label).observe((event.at - event.slot).total_seconds())
        elif event.name == "skip":
            self._child(self._skips, label, event.reason).inc(event.count or 1)
        elif event.name == "lost":
            self._child(self._lost, label, event.reason).inc()
        elif not event.handed_over:  # After a hand-over, the run continues on another instance.
            self._count_ending(event, label)

    def _count_ending(self, event: Event, label: str) -> None:
        self._child(self._runs, label, "discarded" if event.reason == "discarded" else event.name).inc()
        if event.duration is not None:
            self._child(self._duration, label).observe(event.duration)
        if event.reason == "max_attempts":
            self._child(self._exhausted, label).inc()
        if event.name != "success":
            self._keep_until_ms[label] = clock.SYSTEM.boot_ms() + BAD_ENDING_RETENTION_MS
