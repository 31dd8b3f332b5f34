"""Pause and resume jobs. A pause applies at once, because the store checks it in every claim."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from typing import Any

from leaselib._model.metadata import Pause
from leaselib._model.records import JobState
from leaselib._model.requests import FindJobs, UpdateJobMetadata
from leaselib._operations.action import ALL_JOBS, Action
from leaselib._operations.storage import batched
from leaselib._operations.stored_jobs import MAX_UPDATE_TRIES
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.timeparse import to_datetime
from leaselib.errors import ConfigurationError, StoreError

BULK_KEY = "bulk_pause"
"""Marks a pause as part of a bulk pause. It holds the start, then the fields of the job's own pause if it had one."""
JOBS_PER_UPDATE = 100

Metadata = Mapping[str, Any]
Changes = dict[str, object]


class Pauses(Action):
    """Pauses and resumes one job or all jobs."""

    def pause(self, job: str | None, until: datetime | timedelta | str | None) -> list[str]:
        now_ms = self._now_ms()
        until_ms = None if until is None else _future_ms(until, now_ms)
        pause = Pause(until_ms=until_ms, since_ms=now_ms, actor=self._actor, reason=self._reason)
        if job is None:
            jobs = self._bulk_candidates(FindJobs("all"))
            if jobs:  # The entry comes first, so that an interrupted bulk pause is in the log too.
                self._audit(self._record(ALL_JOBS, "pause")._replace(until_ms=until_ms))
            self._update(jobs, lambda metadata: plan_bulk_pause(metadata, pause))
            return jobs
        self._check_known(job)
        self._store.send_request(UpdateJobMetadata.of(job, {"paused": list(pause), BULK_KEY: None}), self._timeout)
        self._audit(self._record(job, "pause")._replace(until_ms=until_ms))
        return [job]

    def resume(self, job: str | None, *, bulk_only: bool) -> list[str]:
        now_ms = self._now_ms()
        if job is None:
            jobs = self._bulk_candidates(FindJobs("paused", min_ms=now_ms + 1))
        else:
            self._check_known(job)
            jobs = [job]
        ended = Pause(until_ms=now_ms, since_ms=now_ms, actor=self._actor, reason=self._reason)
        resumed = self._update(jobs, lambda metadata: plan_resume(metadata, ended, bulk_only=bulk_only))
        if resumed:
            self._audit(self._record(job or ALL_JOBS, "resume"))
        return resumed

    def _update(self, jobs: list[str], plan: Callable[[Metadata], Changes | None]) -> list[str]:
        """Apply the planned changes unless a job's pause changes meanwhile, and return the changed jobs."""
        changed: list[str] = []
        failed: list[str] = []
        for batch in batched(jobs, JOBS_PER_UPDATE):
            remaining = list(batch)
            for _ in range(MAX_UPDATE_TRIES):
                updates = self._plan_updates(remaining, plan)
                results = list(zip(updates, self._store.send_batch(updates, self._timeout), strict=True))
                for _, result in results:
                    if isinstance(result, StoreError) and (result.job is None or len(jobs) == 1):
                        raise result
                changed += [update.job for update, result in results if result is True]
                remaining = [update.job for update, result in results if result is not True]
                if not remaining:
                    break
            failed += remaining
        if failed:
            raise StoreError(
                f"Cannot change the pause of {len(failed)} of {len(jobs)} jobs, such as {failed[0]!r}: their records "
                "are malformed or keep changing. The other jobs are done. Check `leaselib status`."
            )
        return sorted(changed)

    def _plan_updates(self, jobs: list[str], plan: Callable[[Metadata], Changes | None]) -> list[UpdateJobMetadata]:
        updates = []
        for job, state in self._store.job_states(jobs, 0, self._timeout).items():
            metadata: Metadata = state.metadata if isinstance(state, JobState) else {}
            if (changes := plan(metadata)) is not None:
                updates.append(UpdateJobMetadata.of(job, changes, {"paused": metadata.get("paused")}))
        return updates


def plan_bulk_pause(metadata: Metadata, pause: Pause) -> Changes | None:
    """Return the changes that add a job to a bulk pause, or None if it is already paused for at least as long."""
    current = _active_pause(metadata, pause.since_ms)
    if current is not None and (
        current.until_ms is None or (pause.until_ms is not None and pause.until_ms <= current.until_ms)
    ):
        return None
    own = _own_pause(metadata, pause.since_ms)
    return {"paused": list(pause), BULK_KEY: [pause.since_ms, *(own or ())]}


def plan_resume(metadata: Metadata, ended: Pause, *, bulk_only: bool) -> Changes | None:
    """Return the changes that end a job's pause, or None if there is nothing to end."""
    current = _active_pause(metadata, ended.since_ms)
    own = _own_pause(metadata, ended.since_ms) if bulk_only else None
    if current is None or current == own:
        return None
    return {"paused": list(own or ended), BULK_KEY: None}


def _active_pause(metadata: Metadata, now_ms: int) -> Pause | None:
    pause = Pause(*metadata["paused"]) if "paused" in metadata else None
    return pause if pause is not None and not pause.is_resume and pause.covers(now_ms) else None


def _own_pause(metadata: Metadata, now_ms: int) -> Pause | None:
    """Return the active pause that the job would have without a bulk pause."""
    current = _active_pause(metadata, now_ms)
    bulk_since_ms, *replaced = metadata.get(BULK_KEY, [None])
    if current is None or current.since_ms != bulk_since_ms:  # Older releases leave the marker behind.
        return current
    return _active_pause({"paused": replaced}, now_ms) if replaced else None


def _future_ms(until: datetime | timedelta | str, now_ms: int) -> int:
    now = from_ms(now_ms)
    until = to_datetime("until", until, now)
    if to_ms(until) <= now_ms:
        raise ConfigurationError(f"until must be in the future, got {until}. The store's time is {now}.")
    return to_ms(until)
