"""What no single process knows of a store's jobs, such as their last success, for prometheus_client.

Read when it is scraped, on a thread of its own: no time-out of a store ends the wait for a name server. Only that
thread changes what is known; scrapes that come at once may start two, which does no harm.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import takewhile

from prometheus_client import REGISTRY, CollectorRegistry
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from leaselib import ConfigurationError, Instance, Run, Store, StoreError
from leaselib._monitoring.overview import JobView, job_names, overview, recent
from leaselib._util import clock, threads
from leaselib._util.clock import from_ms
from leaselib.schedules import schedule_of

GAUGES = {
    "leaselib_store_up": "Whether the store could be read",
    "leaselib_store_read_seconds": "How long that took",
    "leaselib_instances": "Instances that live",
    "leaselib_job_last_success_timestamp_seconds": "When a run succeeded last, on any instance",
    "leaselib_job_success_due_timestamp_seconds": "By when one of the next two slots should have succeeded",
    "leaselib_job_overdue": "Whether nothing became of the slot that was due last",
    "leaselib_job_paused": "Whether somebody has paused the job",
    "leaselib_job_unfinished_runs": "Runs under way, also those that wait for another instance",
}
Sample = tuple[str, str | None, float]
"""One of GAUGES, the job, and the value."""
RUNS_AT_ONCE = 500
"""So many are asked for in one trip, which heartbeats may have to wait for."""
_log = logging.getLogger("leaselib.store")


class StoreCollector(Collector):
    """Tells how the jobs in a store are. When the store hangs or fails, a scrape doesn't: see `leaselib_store_up`.

    Args:
        timeout: seconds that a scrape waits for the store.
        cache: seconds for which later scrapes get the same.
    """

    def __init__(
        self, store: Store, registry: CollectorRegistry = REGISTRY, *, timeout: float = 5.0, cache: float = 5.0
    ) -> None:
        self._store, self._timeout, self._cache_ms = store, timeout, cache * 1000
        self._reader: threading.Thread | None = None
        self._known: list[Sample] = []
        self._known_ms = -self._cache_ms
        self._up, self._told_slow = True, False
        registry.register(self)

    def describe(self) -> Iterable[GaugeMetricFamily]:
        """What there may be. Asks nobody."""
        return _families([])

    def collect(self) -> Iterable[GaugeMetricFamily]:
        if self._reader is None or not self._reader.is_alive():
            if clock.SYSTEM.boot_ms() < self._known_ms + self._cache_ms:
                return _families(self._known)
            self._reader = threads.spawn("metrics", self._read)
        reader = self._reader
        reader.join(self._timeout)
        return _families([("leaselib_store_up", None, 0)] if reader.is_alive() else self._known)

    def _read(self) -> None:
        before_ms = clock.SYSTEM.boot_ms()
        was_up, found = self._up, []
        try:
            found = list(_look(self._store, self._timeout))
            self._up = True
        except Exception as error:  # noqa: BLE001  a scrape tells of the whole program
            self._up = False
            if was_up:
                trace = None if isinstance(error, StoreError) else error
                _log.warning("the store can't be read for metrics: %s", error, exc_info=trace)
        self._known_ms = clock.SYSTEM.boot_ms()
        took_s = (self._known_ms - before_ms) / 1000
        if self._up and took_s > self._timeout and not self._told_slow:
            self._told_slow = True
            _log.warning(
                "reading the store for metrics took %.1f s, so a scrape told that it is away. For many jobs write "
                "observe(scheduler, read_store=False), and in one program StoreCollector(store, timeout=30)",
                took_s,
            )
        self._known = [*found, ("leaselib_store_up", None, self._up), ("leaselib_store_read_seconds", None, took_s)]


def _families(samples: Iterable[Sample]) -> list[GaugeMetricFamily]:
    families = {n: GaugeMetricFamily(n, text, labels=["job_name"] * ("_job_" in n)) for n, text in GAUGES.items()}
    for name, job, value in samples:
        families[name].add_metric([] if job is None else [job], value)
    return list(families.values())


def _look(store: Store, timeout: float) -> Iterator[Sample]:
    now, instances = store.now(timeout=timeout), store.instances(timeout=timeout)
    yield "leaselib_instances", None, sum(instance.alive for instance in instances)
    names = job_names(store, instances, timeout=timeout)
    jobs = overview(store, names, instances, now, timeout=timeout)
    successes = _last_successes(store, jobs, timeout)
    for job in jobs:
        yield "leaselib_job_unfinished_runs", job.name, len(job.unfinished)
        yield "leaselib_job_paused", job.name, job.paused is not None
        success = successes.get(job.name)
        if success is not None and success.ended_at is not None:
            yield "leaselib_job_last_success_timestamp_seconds", job.name, success.ended_at.timestamp()
        if job.versions and not _is_dropped(job.name, instances):
            yield "leaselib_job_overdue", job.name, job.overdue is not None
            due = None if job.paused else _success_due(job, success)
            if due is not None:
                yield "leaselib_job_success_due_timestamp_seconds", job.name, due


def _is_dropped(job: str, instances: list[Instance]) -> bool:
    """Whether a deployment has removed it: instances that were seen after the last one with that job have others of its
    jobs. If its program is merely down, there are none.
    """
    if any(instance.alive and job in instance.jobs for instance in instances):
        return False
    last = next(instance for instance in instances if job in instance.jobs)
    later = takewhile(lambda instance: instance is not last, instances)
    return any(not last.jobs.keys().isdisjoint(instance.jobs) for instance in later)


def _last_successes(store: Store, jobs: list[JobView], timeout: float) -> dict[str, Run]:
    """Of each job's newest 100 runs. Mostly it is the last one or the one before."""
    found = {job.name: job.last for job in jobs if job.last is not None and job.last.status == "success"}
    for limit in (3, 100):
        names = [job.name for job in jobs if job.counts.get("success") and job.name not in found]
        step = RUNS_AT_ONCE // limit
        for start in range(0, len(names), step):
            for name, runs in recent(store, names[start : start + step], limit, timeout=timeout).items():
                found.update((name, run) for run in reversed(runs) if run.status == "success")
    return found


def _success_due(job: JobView, success: Run | None) -> float | None:
    """When the second slot after the last success has had as long as that one took. Counts from when the job was there,
    had its schedule and wasn't paused, if that was later.
    """
    slot, took = max(job.versions[0].since, from_ms(job.steered_ms)), 0.0
    if success is not None and success.ended_at is not None and success.slot > slot:
        slot, took = success.slot, (success.ended_at - success.slot).total_seconds()
    with suppress(ConfigurationError, OverflowError):  # a schedule of the program's own, or one without such slots
        schedule = schedule_of(job.schedule or "")
        return schedule.next(schedule.next(slot)).timestamp() + took
    return None
