"""Operator actions: pause, resume, reschedule, run and cancel.

They need only a store, not a running scheduler. Instances learn of an action within seconds by polling the audit log.
Pauses and schedule overrides apply even before that, because the store checks them in every claim.
"""

from __future__ import annotations

import functools
import getpass
import socket
from datetime import datetime, timedelta

from leaselib._model.metadata import ActionRecord, EntryKind, Pause, ScheduleOverride
from leaselib._model.requests import MAX_AUDIT_ENTRIES, Cancel, PutEntry, Request, UpdateJobMetadata
from leaselib._model.views import Run
from leaselib._process import registry
from leaselib._util import clock, randomness
from leaselib._util.clock import to_ms
from leaselib._util.logs import get_logger
from leaselib._util.timeparse import to_datetime
from leaselib._util.validation import MAX_NAME_LENGTH, Duration, check_name, duration_ms, suggest_name
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, parse_schedule, schedule_warnings
from leaselib.schedules._typed import parse_typed_schedule
from leaselib.stores._queries import StoreQueries, batched

_log = get_logger("leaselib.store")

MAX_REASON_LENGTH = 500
JOBS_PER_UPDATE = 100
RUN_POLL_INTERVAL_S = 0.1
CLAIM_MARGIN_MS = 500
"""A run request expires this long before its caller stops waiting, so that a last-moment start is still seen."""
_ENTRY_NAME_LENGTH = 16


@functools.cache
def default_actor() -> str:
    """Return `user@host` for this process."""
    try:
        user = getpass.getuser()
    except (OSError, KeyError, ImportError):  # In a container, the user ID may have no name.
        user = "unknown"
    return f"{user}@{socket.gethostname()}"[:MAX_NAME_LENGTH]


def audit_request(record: ActionRecord) -> PutEntry:
    """Return the request that appends an action to the audit log."""
    name = randomness.SYSTEM.token()[:_ENTRY_NAME_LENGTH]
    return PutEntry(kind=EntryKind.AUDIT, name=name, text=record.encode(), keep=MAX_AUDIT_ENTRIES)


class Admin:
    """Performs actions on behalf of one actor. The `Store` methods of the same names document them."""

    def __init__(self, store: StoreQueries, *, actor: str | None, reason: str, timeout: float) -> None:
        self._store = store
        self._actor = default_actor() if actor is None else check_name("actor", actor)
        self._reason = _clean_reason(reason)
        self._timeout = timeout

    def pause(self, job: str | None, until: datetime | timedelta | str | None) -> list[str]:
        now = self._now()
        until_ms = None
        if until is not None:
            until = to_datetime("until", until, now)
            until_ms = to_ms(until)
            if until_ms <= to_ms(now):
                raise ConfigurationError(f"until must be in the future, got {until}. The store's time is {now}.")
        jobs = self._known_jobs() if job is None else [self._check_known(job)]
        pause = Pause(until_ms=until_ms, since_ms=to_ms(now), actor=self._actor, reason=self._reason)
        records = [self._record(name, "pause")._replace(until_ms=until_ms) for name in jobs]
        self._update_metadata(records, pause.encode_change())
        return jobs

    def resume(self, job: str | None) -> list[str]:
        now_ms = to_ms(self._now())
        selection = None if job is None else [self._check_known(job)]
        jobs = [status.job for status in self._store.status(selection, timeout=self._timeout) if status.paused]
        ended_pause = Pause(until_ms=now_ms, since_ms=now_ms, actor=self._actor, reason=self._reason)
        self._update_metadata([self._record(name, "resume") for name in jobs], ended_pause.encode_change())
        return jobs

    def reschedule(self, job: str, schedule: Schedule | str | None) -> None:
        text = _describe_schedule(schedule)
        self._check_known(job)
        record = self._record(job, "reschedule")._replace(schedule=text)
        (status,) = self._store.status([job], timeout=self._timeout)
        current = None if status.rescheduled is None else status.rescheduled.schedule
        if text == current and status.error is None:
            # Storing the same schedule with a new time would refuse a slot that is already due.
            self._audit(record)
            return
        override = ScheduleOverride(schedule=text, since_ms=to_ms(self._now()), actor=self._actor, reason=self._reason)
        self._update_metadata([record], override.encode_change())

    def run_now(self, job: str, wait: Duration) -> Run:
        wait_ms = duration_ms("wait", wait, min_ms=0)
        slot = self._now()
        allows_overlap = self._allows_overlap(job)
        if not allows_overlap:
            self._check_not_running(job, slot)
        deadline_ms = to_ms(slot) + wait_ms - CLAIM_MARGIN_MS
        self._audit(self._record(job, "run")._replace(slot_ms=to_ms(slot), deadline_ms=deadline_ms))

        give_up_ms = clock.SYSTEM.boot_ms() + wait_ms
        while clock.SYSTEM.boot_ms() < give_up_ms:
            run = self._store.get(job, slot, timeout=self._timeout) if allows_overlap else self._newest_run(job)
            if run is not None and run.started_at >= slot:
                return run
            clock.sleep(RUN_POLL_INTERVAL_S)
        raise StoreError(
            f"Job {job!r} did not start within {wait_ms / 1000:g} s. "
            "All instances that have it are busy or have crashed. Check `leaselib instances`.",
            transient=True,
        )

    def cancel(self, job: str, slot: datetime | str | None) -> list[Run]:
        self._check_known(job)
        if slot is not None:
            slot = to_datetime("slot", slot, self._now(), upcoming=False)
        error = f"cancelled by {self._actor}"
        if self._reason:
            error += f": {self._reason}"
        cancelled = []
        for run in self._store.unfinished([job], timeout=self._timeout):
            if slot is not None and run.slot != slot:
                continue
            slot_ms = to_ms(run.slot)
            if self._store.send_request(Cancel(job=job, slot_ms=slot_ms, error=error), self._timeout):
                cancelled.append(run)
                self._audit(self._record(job, "cancel")._replace(slot_ms=slot_ms))
        return cancelled

    def log_purge(self, job: str) -> None:
        """Record a purge if possible. A full store rejects the entry, but purging it must still succeed."""
        try:
            self._audit(self._record(job, "purge"))
        except StoreError as error:
            _log.warning("Job %r was purged, but the audit log entry could not be written: %s", job, error)

    def _now(self) -> datetime:
        return self._store.now(timeout=self._timeout)

    def _record(self, job: str, action: str) -> ActionRecord:
        return ActionRecord(job=job, action=action, actor=self._actor, reason=self._reason)

    def _audit(self, record: ActionRecord) -> None:
        self._store.send_request(audit_request(record), self._timeout)

    def _update_metadata(self, records: list[ActionRecord], changes: str) -> None:
        """Apply the changes to the job of each record, and log as many records as the audit log retains."""
        logged = {record.job: record for record in records[-MAX_AUDIT_ENTRIES:]}
        for jobs in batched([record.job for record in records], JOBS_PER_UPDATE):
            requests: list[Request[bool]] = [UpdateJobMetadata(job, changes) for job in jobs]
            requests.extend(audit_request(logged[job]) for job in jobs if job in logged)
            self._store.send_requests(requests, self._timeout)

    def _known_jobs(self) -> list[str]:
        jobs = set(self._store.jobs(timeout=self._timeout))
        for instance in self._store.instances(timeout=self._timeout):
            jobs.update(instance.jobs)
        # A scheduler in this process may not have reported its jobs yet.
        for scheduler in registry.schedulers:
            if scheduler.store is self._store:
                jobs.update(scheduler.jobs)
        return sorted(jobs)

    def _check_known(self, job: str) -> str:
        name = check_name("job", job)
        known = self._known_jobs()
        if name not in known:
            raise ConfigurationError(f"This store has no job {job!r}. {suggest_name(job, known)}")
        return job

    def _allows_overlap(self, job: str) -> bool:
        """Read the job's overlap option from a running instance, or raise if no running instance has the job."""
        for instance in self._store.instances(timeout=self._timeout):
            if instance.alive and job in instance.jobs:
                return instance.jobs[job].get("overlap") == "allow"
        self._check_known(job)
        raise StoreError(f"No running instance has job {job!r}. Start the application that registers it.")

    def _check_not_running(self, job: str, now: datetime) -> None:
        for run in self._store.unfinished([job], timeout=self._timeout):
            if not run.released and run.lease_end > now:
                raise StoreError(
                    f"Job {job!r} is already running on {run.runner} (slot {run.slot}). Wait for that run or cancel it."
                )

    def _newest_run(self, job: str) -> Run | None:
        runs = self._store.runs(job, 1, timeout=self._timeout)
        return runs[0] if runs else None


def _clean_reason(reason: str) -> str:
    """Reduce a reason to one line of limited length that every store accepts."""
    words = str(reason or "").replace("\0", "").split(maxsplit=MAX_REASON_LENGTH)
    line = " ".join(words)[:MAX_REASON_LENGTH]
    return line.encode(errors="replace").decode()


def _describe_schedule(schedule: Schedule | str | None) -> str | None:
    if schedule is None:
        return None
    if isinstance(schedule, str):
        schedule = parse_typed_schedule(schedule)
    if not isinstance(schedule, Schedule):
        raise ConfigurationError(
            f"schedule must be a Schedule such as Every(minutes=5), a string or None, got {schedule!r:.100}."
        )
    for message in schedule_warnings(schedule):
        _log.warning("%s", message)
    # Parsing the description proves that other instances can rebuild the schedule from it.
    return parse_schedule(schedule.describe()).describe()


# fmt: off
