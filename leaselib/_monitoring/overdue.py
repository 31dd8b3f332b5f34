"""Scan a store for overdue slots. One elected instance does this once a minute.

Each slot is reported once in the whole cluster, by the instance that first writes its marker to the store. A job that
no running instance registers is reported for one slot only. It is not reported if a deploy removed it, that is, if its
last instance shut down cleanly while instances that share other jobs with it keep running.

Each scan stores its time, so that the next one can skip the jobs that have not been due since.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import Any, NamedTuple

from leaselib._model.metadata import DECODE_ERRORS, EntryKind, InstanceInfo, RunKey, schedule_override_of, skip_invalid
from leaselib._model.records import JobState
from leaselib._model.requests import ListEntries, PutEntry
from leaselib._model.rules import MIN_TIME_MS
from leaselib._model.views import Instance
from leaselib._monitoring.overview import (
    DEFAULT_MAX_LATE_MS,
    OVERDUE_GRACE_MS,
    group_instances,
    overview,
    read_schedule,
)
from leaselib._monitoring.views import JobView
from leaselib._util.clock import from_ms, to_ms
from leaselib.stores import DEFAULT_TIMEOUT_S, Store

BATCH_SIZE = 500
GIVE_UP_MS = 60_000
"""The time after which the caller should abandon a scan."""
RETENTION_MS = 600_000
"""How long markers and orphaned progress reports are kept. The latest marker of each registered job always stays."""
FULL_SCAN_INTERVAL_MS = 3_600_000
_MARKER_TEXT = "-"
_DELETE = ""  # Writing an empty text deletes an entry.


class Overdue(NamedTuple):
    """A slot that neither ran nor was skipped, with the likely cause."""

    job: str
    slot_ms: int
    reason: str


class InstanceGroup:
    """The instances that register identical jobs, typically one release of one application."""

    def __init__(self, instances: list[Instance], added_by_start_ms: Mapping[int, int | None]) -> None:
        starts_ms = [to_ms(instance.since) for instance in instances]
        self.jobs = instances[0].jobs
        self.running = [instance for instance in instances if instance.alive]
        self.last_seen = max(instances, key=lambda instance: instance.seen)
        self.first_start_ms = min(starts_ms)
        self.last_start_ms = max(starts_ms)
        # The earliest time at which an instance had registered all of these jobs.
        self.registered_ms = min(added_by_start_ms.get(start_ms) or start_ms for start_ms in starts_ms)

    def as_instance(self) -> Instance:
        """Return one instance that stands for the whole group."""
        return replace(self.last_seen, since=from_ms(self.first_start_ms), alive=bool(self.running))


def find_overdue(store: Store, should_continue: Callable[[], bool]) -> Iterator[Overdue]:
    """Yield the overdue slots that no instance has reported yet, and mark them as reported.

    The scan ends early when `should_continue` returns False.
    """
    with store.temporary_connections():
        scan = _Scan(store)
        names = scan.select_jobs()
        for start in range(0, len(names), BATCH_SIZE):
            if not should_continue():
                return
            overdue = scan.check_jobs(names[start : start + BATCH_SIZE])
            if overdue and not should_continue():
                return
            yield from _mark_as_reported(store, overdue)
        if should_continue():
            scan.finish()


def _mark_as_reported(store: Store, slots: list[Overdue]) -> list[Overdue]:
    """Write a marker for each slot, and return the slots that did not have one yet."""
    if not slots:
        return []
    requests = [PutEntry(EntryKind.OVERDUE, RunKey(slot.job, slot.slot_ms).encode(), _MARKER_TEXT) for slot in slots]
    responses = store.send_requests(requests, DEFAULT_TIMEOUT_S)
    return [slot for slot, existed in zip(slots, responses, strict=True) if not existed]


class _Scan:
    """The state of one scan."""

    def __init__(self, store: Store) -> None:
        kinds = (EntryKind.INSTANCES, EntryKind.OVERDUE, EntryKind.OVERDUE_SCAN, EntryKind.AUDIT)
        responses = store.send_requests([ListEntries(kind) for kind in kinds], DEFAULT_TIMEOUT_S)
        self._store = store
        self._entries = dict(zip(kinds, responses, strict=True))

        reports = skip_invalid(InstanceInfo.decode, self._entries[EntryKind.INSTANCES])
        added_by_start_ms = {report.since_ms: report.added_ms for report in reports}
        self._groups = [InstanceGroup(group, added_by_start_ms) for group in group_instances(store.instances())]
        self._all_jobs = {job for group in self._groups for job in group.jobs}

        markers = skip_invalid(RunKey.decode, [entry.name for entry in self._entries[EntryKind.OVERDUE]])
        self._last_reported_ms = {marker.job: marker.slot_ms for marker in sorted(markers)}
        self._now_ms = to_ms(store.now())
        self._recheck: list[str] = []  # Unreadable and rescheduled jobs, which the next scan must not skip.

    def select_jobs(self) -> list[str]:
        """Return the jobs that may have become overdue since the last scan."""
        with suppress(*DECODE_ERRORS):  # The last scan's entry is missing or malformed.
            last_scan_ms, recheck = json.loads(self._entries[EntryKind.OVERDUE_SCAN][0].text)
            if self._full_scan_due_ms() < last_scan_ms <= self._now_ms:
                return sorted(self._jobs_due_since(last_scan_ms) | self._all_jobs.intersection(recheck))
        return sorted(self._all_jobs)

    def _full_scan_due_ms(self) -> int:
        """Return the time of the last event that requires checking all jobs."""
        period_start_ms = self._now_ms - self._now_ms % FULL_SCAN_INTERVAL_MS
        actions_ms = [entry.at_ms for entry in self._entries[EntryKind.AUDIT]]
        instance_starts_ms = [group.last_start_ms for group in self._groups]
        return max([period_start_ms, *actions_ms, *instance_starts_ms])

    def _jobs_due_since(self, since_ms: int) -> set[str]:
        return {
            job
            for group in self._groups
            for job, definition in group.jobs.items()
            if _last_expired_slot_ms(definition, self._now_ms) > _last_expired_slot_ms(definition, since_ms)
        }

    def check_jobs(self, names: list[str]) -> list[Overdue]:
        """Return the unreported overdue slots of these jobs. A cheap test rules out most jobs first."""
        candidates = []
        for name, state in self._store.job_states(names, 1, DEFAULT_TIMEOUT_S).items():
            if not isinstance(state, JobState):
                self._recheck.append(name)
            elif schedule_override_of(state.metadata) is not None:
                self._recheck.append(name)
                candidates.append(name)
            elif not self._is_up_to_date(state):
                candidates.append(name)
        instances = [group.as_instance() for group in self._groups]
        views = overview(self._store, candidates, instances, from_ms(self._now_ms))
        return [overdue for view in views if (overdue := self._unreported_slot(view)) is not None]

    def _groups_with(self, job: str) -> list[InstanceGroup]:
        return [group for group in self._groups if job in group.jobs]

    def _is_up_to_date(self, state: JobState) -> bool:
        groups = self._groups_with(state.job)
        slot_ms = max(_last_expired_slot_ms(group.jobs[state.job], self._now_ms) for group in groups)
        has_run = state.newest is not None and state.newest.slot_ms >= slot_ms
        return has_run or all(slot_ms < group.first_start_ms for group in groups)

    def _unreported_slot(self, view: JobView) -> Overdue | None:
        if view.overdue is None:
            return None
        slot_ms = to_ms(view.overdue)
        if self._was_reported_since(view.name, slot_ms) or slot_ms < self._scheduled_since_ms(view):
            return None
        reason = self._explain(view.name, view.overdue)
        return None if reason is None else Overdue(job=view.name, slot_ms=slot_ms, reason=reason)

    def _was_reported_since(self, job: str, time_ms: int) -> bool:
        return job in self._last_reported_ms and self._last_reported_ms[job] >= time_ms

    def _scheduled_since_ms(self, view: JobView) -> int:
        """Return when an instance first registered the job with its current schedule."""
        groups = [group for group in self._groups_with(view.name) if group.jobs[view.name]["schedule"] == view.schedule]
        if view.last is None:  # The job may have been added after its instances started.
            return min((group.registered_ms for group in groups), default=MIN_TIME_MS)
        return min((group.first_start_ms for group in groups), default=MIN_TIME_MS)

    def _explain(self, job: str, slot: datetime) -> str | None:
        """Return the likely cause of an overdue slot, or None if it should not be reported."""
        groups = self._groups_with(job)
        running = [instance for group in groups for instance in group.running]
        last = max((group.last_seen for group in groups), key=lambda instance: instance.seen)
        if running:
            first_start = min(instance.since for instance in running)
            if slot < first_start:
                return f"No instance with this job was running at the time. One started at {_format_utc(first_start)}."
            return (
                f"No instance started this run. The instances with this job ({len(running)}) may be busy or unable to "
                f"reach the store; {last.name} was last seen at {_format_utc(last.seen)}."
            )
        application_is_running = any(
            group.running and not group.jobs.keys().isdisjoint(last.jobs) for group in self._groups
        )
        removed_by_deploy = last.stopped and application_is_running
        if removed_by_deploy or self._was_reported_since(job, to_ms(last.seen)):
            return None
        ending = "shut down" if last.stopped else "was last seen"
        return f"No running instance has this job; {last.name} {ending} at {_format_utc(last.seen)}."

    def finish(self) -> None:
        """Delete obsolete entries, and record this scan for the next one."""
        cutoff_ms = self._now_ms - RETENTION_MS
        requests = [
            *(PutEntry(EntryKind.OVERDUE, name, _DELETE) for name in self._obsolete_markers(cutoff_ms)),
            *(PutEntry(EntryKind.PROGRESS, name, _DELETE) for name in self._orphaned_progress(cutoff_ms)),
            PutEntry(EntryKind.OVERDUE_SCAN, "last", json.dumps([self._now_ms, self._recheck])),
        ]
        for start in range(0, len(requests), BATCH_SIZE):
            self._store.send_requests(requests[start : start + BATCH_SIZE], DEFAULT_TIMEOUT_S)

    def _obsolete_markers(self, cutoff_ms: int) -> list[str]:
        old = {entry.name for entry in self._entries[EntryKind.OVERDUE] if entry.at_ms < cutoff_ms}
        latest = {
            RunKey(job, slot_ms).encode() for job, slot_ms in self._last_reported_ms.items() if job in self._all_jobs
        }
        return sorted(old - latest)

    def _orphaned_progress(self, cutoff_ms: int) -> list[str]:
        """Return the names of old progress entries whose runs have ended without their runners deleting them."""
        names = {entry.name for entry in self._store.list_entries(EntryKind.PROGRESS) if entry.at_ms < cutoff_ms}
        jobs = {key.job for key in skip_invalid(RunKey.decode, names)}
        for job, state in self._store.job_states(jobs, 0, DEFAULT_TIMEOUT_S).items():
            if isinstance(state, JobState):
                names -= {RunKey(job, run.slot_ms).encode() for run in state.unfinished}
        return sorted(names)


def _last_expired_slot_ms(definition: Mapping[str, Any], now_ms: int) -> int:
    """Return the job's latest slot that is too old to start."""
    max_late_ms = definition.get("max_late_ms", DEFAULT_MAX_LATE_MS)
    return _latest_slot_ms(definition["schedule"], now_ms - max_late_ms - OVERDUE_GRACE_MS)


@lru_cache(maxsize=1_000)
def _latest_slot_ms(schedule_text: str, at_ms: int) -> int:
    schedule = read_schedule(schedule_text)
    slot_ms = None if schedule is None else schedule.latest_ms(at_ms)
    return MIN_TIME_MS if slot_ms is None else slot_ms


def _format_utc(instant: datetime) -> str:
    return f"{instant:%Y-%m-%d %H:%M:%S} UTC"
