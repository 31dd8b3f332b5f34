"""Prometheus metrics for a scheduler and its store: call `observe(scheduler)`.

Jobs are labelled `job_name`, because Prometheus uses the `job` label for the scrape target. For stored jobs, the
label holds the name of their handler.
"""

from collections.abc import Iterable

from prometheus_client import REGISTRY, CollectorRegistry, Metric
from prometheus_client.core import GaugeMetricFamily, SummaryMetricFamily
from prometheus_client.registry import Collector

from leaselib import Scheduler
from leaselib._util.validation import check_bool, not_a_scheduler
from leaselib.integrations._event_metrics import EventMetrics
from leaselib.integrations._store_collector import StoreCollector

__all__ = ["StoreCollector", "observe"]


def observe(scheduler: Scheduler, registry: CollectorRegistry = REGISTRY, *, read_store: bool = True) -> None:
    """Export metrics about this instance's runs and about the jobs in its store.

    `StoreCollector` lists the metrics of the store. Each instance also counts its own activity, with the labels in
    parentheses. The `reason` labels are those of `Event`.

    - `leaselib_runs_total` (`job_name`, `status`): Runs that ended as `success`, `failed`, `interrupted` or, because
      of `discard_on`, `discarded`.
    - `leaselib_run_duration_seconds` (`job_name`): Histogram of handler durations.
    - `leaselib_run_start_delay_seconds` (`job_name`): Histogram of the time from slot to start, excluding takeovers,
      hand-overs and manual runs.
    - `leaselib_run_starts_total` (`job_name`, `reason`): Attempts started.
    - `leaselib_runs_lost_total` (`job_name`, `reason`): Leases that this instance lost.
    - `leaselib_runs_exhausted_total` (`job_name`): Runs that this instance closed because they had used up
      `max_attempts`.
    - `leaselib_slots_skipped_total` (`job_name`, `reason`): Slots that did not run. A lost slot is normally counted by
      one instance. A skipped slot may be counted by several, so the sum over all instances can be too high.
    - `leaselib_store_errors_total` (`reason`): Store problems, each counted when it begins.
    - `leaselib_store_call_seconds`: Summary of store request latency.
    - `leaselib_workers`, `leaselib_busy_workers`: This instance's `max_workers`, and how many of its threads are
      running a handler.
    - `leaselib_scheduler_stalled`: 1 if `Health.stalled` is set.

    prometheus_client's multiprocess mode omits `leaselib_store_call_seconds`, `leaselib_scheduler_stalled`,
    `leaselib_workers` and `leaselib_busy_workers`, and keeps the counters of removed jobs.

    Args:
        scheduler: The scheduler to observe.
        registry: The registry that receives the metrics. Each scheduler needs its own.
        read_store: Whether scrapes query the store. With thousands of jobs, pass False and run a single
            `StoreCollector` instead.

    Raises:
        ValueError: The registry already contains leaselib's metrics.
    """
    if not hasattr(scheduler, "health"):  # A proxy for a scheduler is accepted too.
        raise not_a_scheduler(scheduler)
    if check_bool("read_store", read_store):
        StoreCollector(scheduler.store, registry)
    registry.register(_HealthCollector(scheduler))
    EventMetrics(scheduler, registry)


class _HealthCollector(Collector):
    """Whether an instance is stalled, its threads, and the number and total duration of its calls to the store."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler

    def collect(self) -> Iterable[Metric]:
        health = self._scheduler.health()
        yield GaugeMetricFamily(
            "leaselib_scheduler_stalled", "1 if this instance's scheduler is stalled, otherwise 0.", health.stalled
        )
        yield GaugeMetricFamily("leaselib_workers", "This instance's max_workers.", self._scheduler.max_workers)
        yield GaugeMetricFamily(
            "leaselib_busy_workers",
            "This instance's threads that are running a handler.",
            health.attempts_running - health.handlers_hung,  # Hung handlers do not count against `max_workers`.
        )
        yield SummaryMetricFamily(
            "leaselib_store_call_seconds",
            "Duration of this instance's calls to the store.",
            count_value=health.store_calls,
            sum_value=health.store_call_time,
        )

    describe = collect
