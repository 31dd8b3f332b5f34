"""Combine a store's runs, instance reports and operator overrides into one view per job."""

from __future__ import annotations

import json
from collections.abc import Iterable
from datetime import datetime, timedelta
from itertools import takewhile
from typing import NamedTuple

from leaselib._model.metadata import JobMetadata, Progress, RunKey, pause_of, schedule_override_of
from leaselib._model.views import Instance, JobStatus, Run
from leaselib._monitoring.views import JobDefinition, JobView, ProgressView
from leaselib._util.clock import from_ms, to_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, parse_schedule
from leaselib.stores import Store
from leaselib.stores._queries import COUNTED_RUNS

DEFAULT_MAX_LATE_MS = 60_000
OVERDUE_GRACE_MS = 15_000
"""A slot becomes overdue this long after the job's `max_late` has passed."""
REMOVED_AFTER = timedelta(days=1)
"""A job counts as removed this long after all its instances have shut down cleanly."""
MAX_PROGRESS_TEXT_LENGTH = 200


class _MissedSlots(NamedTuple):
    first: datetime
    latest: datetime


def overview(
    store: Store,
    names: list[str] | None = None,
    instances: list[Instance] | None = None,
    now: datetime | None = None,
    *,
    timeout: float = 10.0,
) -> list[JobView]:
    """Return the state of jobs, as `leaselib status` shows it. No instance has to be running.

    Args:
        store: The store to read.
        names: The jobs whose runs to read. Defaults to all jobs, sorted by name.
        instances: The result of `store.instances()`, if the caller already has it.
        now: The result of `store.now()`, if the caller already has it.
        timeout: The time limit for each request to the store, in seconds.

    Returns:
        One view per job. A job with malformed records has a view whose `error` is set.

    Raises:
        StoreError: The store cannot be read.
    """
    if instances is None:
        instances = store.instances(timeout=timeout)
    if names is None:
        names = job_names(store, instances, timeout=timeout)
    if not names:
        return []
    if now is None:
        now = store.now(timeout=timeout)
    groups = group_instances(instances)
    reports = store.progress_reports(timeout=timeout)
    states = store.job_states(names, COUNTED_RUNS, timeout)
    read_ms = to_ms(store.now(timeout=timeout))  # A job may have been resumed since `now`.
    views = []
    for name, state in states.items():
        if isinstance(state, StoreError):
            views.append(_build_view(JobStatus(name, error=str(state)), {}, groups, reports, now))
        else:
            views.append(_build_view(state.to_status(read_ms), state.metadata, groups, reports, now))
    return views


def job_names(store: Store, instances: Iterable[Instance], *, timeout: float = 10.0) -> list[str]:
    """Return the sorted names of all jobs that have run or that one of the instances registers."""
    registered = {job for instance in instances for job in instance.jobs}
    return sorted(registered.union(store.jobs(timeout=timeout)))


def run_histories(store: Store, names: list[str], limit: int, *, timeout: float = 10.0) -> dict[str, tuple[Run, ...]]:
    """Return each job's latest runs, newest first. A job with malformed records has an empty history."""
    histories = {}
    for name, records in store.recent_runs(names, limit, timeout=timeout).items():
        histories[name] = () if isinstance(records, StoreError) else tuple(record.to_run() for record in records)
    return histories


def group_instances(instances: list[Instance]) -> list[list[Instance]]:
    """Group the instances that register identical jobs. Running instances come first within a group."""
    groups: dict[int, list[Instance]] = {}
    for instance in sorted(instances, key=lambda instance: (not instance.alive, instance.name)):
        # Store.instances() gives such instances the same mapping object, which saves comparing the contents.
        groups.setdefault(id(instance.jobs), []).append(instance)
    return list(groups.values())


def read_schedule(text: str | None) -> Schedule | None:
    """Parse an interval or cron schedule. Return None for a custom schedule, which only its application knows."""
    try:
        return None if text is None else parse_schedule(text)
    except ConfigurationError:
        return None


def _build_view(
    status: JobStatus,
    metadata: JobMetadata,
    groups: list[list[Instance]],
    reports: dict[RunKey, Progress],
    now: datetime,
) -> JobView:
    definitions = _definitions(status.job, groups)
    override_changed_ms = _override_changed_ms(metadata)
    schedule_text = definitions[0].schedule if definitions else None
    if status.rescheduled:
        schedule_text = status.rescheduled.schedule
    schedule = read_schedule(schedule_text)

    next_slot = None
    missed = None
    if schedule is not None and any(definition.alive for definition in definitions):
        next_slot = _next_slot(status, schedule, now)
    if schedule is not None and definitions and not status.paused:
        missed = _missed_slots(status, override_changed_ms, schedule, definitions, now)
    return JobView(
        name=status.job,
        schedule=schedule_text,
        next=next_slot,
        overdue=missed.latest if missed else None,
        overdue_since=missed.first if missed else None,
        versions=definitions,
        last=status.last,
        unfinished=status.unfinished,
        progress=_progress_by_slot(status.unfinished, reports, now),
        counts=dict(status.counts),
        skipped=status.skipped,
        paused=status.paused,
        rescheduled=status.rescheduled,
        error=status.error,
        steered_ms=override_changed_ms,
    )


def _override_changed_ms(metadata: JobMetadata) -> int:
    pause = pause_of(metadata)
    override = schedule_override_of(metadata)
    times_ms = []
    if pause is not None and pause.until_ms is not None:
        times_ms.append(pause.until_ms)
    if override is not None:
        times_ms.append(override.since_ms)
    return max(times_ms, default=0)


def _definitions(job: str, groups: list[list[Instance]]) -> tuple[JobDefinition, ...]:
    """Return the distinct definitions of a job. Those of running instances come first, newest first."""
    by_definition: dict[str, list[Instance]] = {}
    for group in groups:
        if job in group[0].jobs:
            key = json.dumps(group[0].jobs[job], sort_keys=True)
            by_definition.setdefault(key, []).extend(group)
    definitions = [_build_definition(job, instances) for instances in by_definition.values()]
    definitions.sort(key=lambda definition: (definition.alive > 0, definition.since), reverse=True)
    return tuple(definitions)


def _build_definition(job: str, instances: list[Instance]) -> JobDefinition:
    options = dict(sorted(instances[0].jobs[job].items()))
    schedule = options.pop("schedule")
    running = [instance.name for instance in instances if instance.alive]
    others = [instance.name for instance in instances if not instance.alive]
    return JobDefinition(
        schedule=schedule,
        options=options,
        instances=(*running, *others),
        alive=len(running),
        since=min(instance.since for instance in instances),
        until=max(instance.seen for instance in instances),
        stopped=all(instance.stopped for instance in instances),
    )


def _next_slot(status: JobStatus, schedule: Schedule, now: datetime) -> datetime | None:
    if status.paused is None:
        after_ms = to_ms(now)
    elif status.paused.until is not None:
        after_ms = to_ms(status.paused.until) - 1  # A slot exactly at the end of the pause runs.
    else:
        return None
    next_ms = schedule.next_ms(after_ms)
    return None if next_ms is None else from_ms(next_ms)


def _missed_slots(
    status: JobStatus,
    override_changed_ms: int,
    schedule: Schedule,
    definitions: tuple[JobDefinition, ...],
    now: datetime,
) -> _MissedSlots | None:
    """Return the range of slots that should have run or been skipped by now, or None if the job is up to date."""
    max_late_ms = max(definition.options.get("max_late_ms", DEFAULT_MAX_LATE_MS) for definition in definitions)
    latest_ms = schedule.latest_ms(to_ms(now) - max_late_ms - OVERDUE_GRACE_MS)
    newest = definitions[0]
    was_removed = newest.stopped and now - newest.until > REMOVED_AFTER
    if latest_ms is None or was_removed:
        return None

    # Slots from before this schedule was deployed, or before an operator's last change, were never due.
    same_schedule = takewhile(lambda definition: definition.schedule == newest.schedule, definitions)
    deployed_ms = min(to_ms(definition.since) for definition in same_schedule)
    accounted_ms = [max(deployed_ms, override_changed_ms) - 1]
    accounted_ms += [to_ms(run.slot) for run in (status.last, *status.unfinished) if run is not None]
    if status.skipped and status.skipped.reason != "late":  # A late claim is a miss rather than an intended skip.
        accounted_ms.append(to_ms(status.skipped.slot))
    if latest_ms <= max(accounted_ms):
        return None
    first_ms = schedule.next_ms(max(accounted_ms))
    return _MissedSlots(first=from_ms(latest_ms if first_ms is None else first_ms), latest=from_ms(latest_ms))


def _progress_by_slot(
    runs: Iterable[Run], reports: dict[RunKey, Progress], now: datetime
) -> dict[datetime, ProgressView]:
    views = {}
    for run in runs:
        report = reports.get(RunKey(run.job, to_ms(run.slot)))
        if report is not None:
            views[run.slot] = ProgressView(
                done=report.done,
                total=report.total,
                text=report.text[:MAX_PROGRESS_TEXT_LENGTH],
                at=from_ms(report.at_ms),
                left=_estimate_time_left(run, report, now),
            )
    return views


def _estimate_time_left(run: Run, report: Progress, now: datetime) -> timedelta | None:
    """Extrapolate linearly from the start of the first attempt, because later attempts resume its work."""
    if report.total is None or not 0 < report.done <= report.total:
        return None
    started_at = run.attempts[0].started_at
    try:
        expected_duration = (from_ms(report.at_ms) - started_at) * (report.total / report.done)
        left = expected_duration - (now - started_at)
    except OverflowError:
        return None
    return left if left > timedelta(0) else None
