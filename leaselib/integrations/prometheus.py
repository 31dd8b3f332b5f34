"""Metrics for prometheus_client: `observe(scheduler)`.

What an instance does is counted from its events, on the thread that tells them. Jobs are labelled `job_name`, since
Prometheus itself puts the name of what it scrapes into `job`.
"""

from __future__ import annotations

from collections.abc import Iterable

from prometheus_client import REGISTRY, CollectorRegistry, Counter, Histogram
from prometheus_client.core import SummaryMetricFamily
from prometheus_client.registry import Collector

from leaselib import Event, Scheduler
from leaselib.integrations._store_metrics import StoreCollector

__all__ = ["StoreCollector", "observe"]
SECONDS = (0.1, 0.5, 1, 2, 5, 15, 60, 300, 900, 3600, 14400)


def observe(scheduler: Scheduler, registry: CollectorRegistry = REGISTRY, *, read_store: bool = True) -> None:
    """Has that registry tell what the scheduler's instance does, and how the jobs in its store are.

    Call it once the jobs are registered: they are told with 0 before anything happens, as Prometheus sees no increase
    in what begins with 1.

    Args:
        read_store: with False, scrapes don't ask the store. For thousands of jobs leave that to one `StoreCollector`.

    Raises:
        ValueError: the registry has such metrics already; each scheduler needs one of its own.
    """
    if read_store:
        StoreCollector(scheduler.store, registry)
    registry.register(_Calls(scheduler))
    _count_events(scheduler, registry)


def _count_events(scheduler: Scheduler, registry: CollectorRegistry) -> None:
    runs = Counter("leaselib_runs", "Runs that ended here", ["job_name", "status"], registry=registry)
    starts = Counter("leaselib_run_starts", "Attempts that began here", ["job_name", "reason"], registry=registry)
    lost = Counter("leaselib_runs_lost", "Runs that this instance lost", ["job_name", "reason"], registry=registry)
    skips = Counter("leaselib_slots_skipped", "Slots that didn't run here", ["job_name", "reason"], registry=registry)
    errors = Counter("leaselib_store_errors", "How often trouble with the store began", ["reason"], registry=registry)
    delay, duration = (
        Histogram(f"leaselib_run_{name}_seconds", text, ["job_name"], registry=registry, buckets=SECONDS)
        for name, text in {"start_delay": "From the slot to the start", "duration": "How long handlers ran"}.items()
    )

    def count(event: Event) -> None:
        if event.name == "start":
            starts.labels(event.job, event.reason).inc()
            if event.slot is not None and event.reason in ("scheduled", "catch-up"):
                delay.labels(event.job).observe((event.at - event.slot).total_seconds())
        elif event.name == "skip":
            skips.labels(event.job, event.reason).inc(event.count or 1)
        elif event.name == "store_error":
            errors.labels(event.reason).inc()
        elif event.name == "lost":
            lost.labels(event.job, event.reason).inc()
        elif not event.handed_over:
            runs.labels(event.job, event.name).inc()
            if event.duration is not None:
                duration.labels(event.job).observe(event.duration)

    for reason in ("unreachable", "permanent", "malformed", "reset"):
        errors.labels(reason)
    for job in scheduler.jobs:
        starts.labels(job, "takeover")
        runs.labels(job, "success")
        runs.labels(job, "failed")
    for name in ("start", "skip", "store_error", "lost", "success", "failed", "interrupted"):
        scheduler.on(name, count)


class _Calls(Collector):
    """How long the store takes to answer an instance."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def collect(self) -> Iterable[SummaryMetricFamily]:
        health = self._scheduler.health()
        name, text = "leaselib_store_call_seconds", "How long calls of this instance to the store took"
        yield SummaryMetricFamily(name, text, health.store_calls, health.store_call_time)

    describe = collect
