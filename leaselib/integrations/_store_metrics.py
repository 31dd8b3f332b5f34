"""Compute gauge values from the contents of a store."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta
from typing import NamedTuple

from leaselib import ConfigurationError, Instance, Run, Store
from leaselib._monitoring.overview import job_names, overview, run_histories
from leaselib._monitoring.views import JobView
from leaselib._util.clock import from_ms
from leaselib.schedules import parse_schedule

STORE_GAUGES = {
    "leaselib_store_up": "1 if the store could be read, otherwise 0.",
    "leaselib_store_read_seconds": "Time taken to read these metrics from the store.",
    "leaselib_instances": "Number of live instances.",
}
JOB_GAUGES = {
    "leaselib_job_last_success_timestamp_seconds": "Time of the last successful run on any instance.",
    "leaselib_job_success_due_timestamp_seconds": "Time by which one of the next two scheduled runs should succeed.",
    "leaselib_job_overdue": "1 if the latest scheduled run is overdue, otherwise 0.",
    "leaselib_job_paused": "1 if the job is paused, otherwise 0.",
    "leaselib_job_unfinished_runs": "Runs that are running or waiting for a takeover.",
}
MAX_RUNS_PER_BATCH = 500
"""Larger reads could delay the heartbeats of running jobs."""
SUCCESS_SEARCH_DEPTHS = (3, 100)
"""How many recent runs each pass searches for a job's last success. The first pass usually finds it."""


class Sample(NamedTuple):
    """One value of a gauge. Only the gauges in `JOB_GAUGES` have a job."""

    name: str
    value: float
    job: str | None = None


def read_samples(store: Store, timeout_s: float) -> Iterator[Sample]:
    """Yield the instance count and the gauges of every job."""
    now = store.now(timeout=timeout_s)
    instances = store.instances(timeout=timeout_s)
    live_instances = [instance for instance in instances if instance.alive]
    yield Sample(name="leaselib_instances", value=len(live_instances))

    names = job_names(store, instances, timeout=timeout_s)
    jobs = overview(store, names, instances, now, timeout=timeout_s)
    successes = _last_successes(store, jobs, timeout_s)
    for job in jobs:
        for name, value in _job_gauges(job, successes.get(job.name), instances):
            yield Sample(name=name, value=value, job=job.name)


def _job_gauges(job: JobView, last_success: Run | None, instances: list[Instance]) -> Iterator[tuple[str, float]]:
    yield "leaselib_job_unfinished_runs", len(job.unfinished)
    yield "leaselib_job_paused", 0 if job.paused is None else 1
    if last_success is not None and last_success.ended_at is not None:
        yield "leaselib_job_last_success_timestamp_seconds", last_success.ended_at.timestamp()
    if not job.versions or _was_removed_by_deploy(job.name, instances):
        return
    yield "leaselib_job_overdue", 0 if job.overdue is None else 1
    deadline = None if job.paused else _success_deadline(job, last_success)
    if deadline is not None:
        yield "leaselib_job_success_due_timestamp_seconds", deadline


def _was_removed_by_deploy(job: str, instances: list[Instance]) -> bool:
    """Return whether a newer instance of the same application lacks the job, as opposed to the application being down.

    Instances that share a job belong to the same application. The list is ordered most recently seen first.
    """
    owners = [instance for instance in instances if job in instance.jobs]
    if any(owner.alive for owner in owners):
        return False
    last_owner = owners[0]
    newer_instances = instances[: instances.index(last_owner)]
    return any(not last_owner.jobs.keys().isdisjoint(instance.jobs) for instance in newer_instances)


def _last_successes(store: Store, jobs: list[JobView], timeout_s: float) -> dict[str, Run]:
    """Return the newest successful run of each job that has a recent one."""
    successes = {job.name: job.last for job in jobs if job.last is not None and job.last.status == "success"}
    for depth in SUCCESS_SEARCH_DEPTHS:
        missing = [job.name for job in jobs if job.counts.get("success") and job.name not in successes]
        for run in _recent_runs(store, missing, depth, timeout_s):
            if run.status == "success":
                successes.setdefault(run.job, run)
    return successes


def _recent_runs(store: Store, jobs: list[str], limit: int, timeout_s: float) -> Iterator[Run]:
    """Yield up to `limit` runs of each job, newest first."""
    batch_size = MAX_RUNS_PER_BATCH // limit
    for offset in range(0, len(jobs), batch_size):
        batch = jobs[offset : offset + batch_size]
        for runs in run_histories(store, batch, limit, timeout=timeout_s).values():
            yield from runs


def _success_deadline(job: JobView, last_success: Run | None) -> float | None:
    """Return the Unix time of the second slot after the last success, plus the time that run needed.

    If the job was added, resumed or rescheduled since then, count the two slots from that change.
    """
    baseline = max(job.versions[0].since, from_ms(job.steered_ms))
    duration = timedelta()
    if last_success is not None and last_success.ended_at is not None and last_success.slot > baseline:
        baseline = last_success.slot
        duration = last_success.ended_at - last_success.slot
    try:
        schedule = parse_schedule(job.schedule or "")
        second_slot = schedule.next(schedule.next(baseline))
    except (ConfigurationError, OverflowError):  # The schedule is a custom class, or has no further slots.
        return None
    return second_slot.timestamp() + duration.total_seconds()
