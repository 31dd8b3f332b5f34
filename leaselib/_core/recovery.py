"""Loads the stored state of jobs: unfinished runs, pauses and schedule overrides.

A job is loaded before its first slot is planned, whenever its state may have changed, and periodically.
"""

from __future__ import annotations

import itertools

from leaselib._core.outbox import PendingRequest
from leaselib._core.registration import schedule_changed_ms
from leaselib._core.run_requests import queue_run_requests
from leaselib._core.shard import Shard
from leaselib._core.state import ErrorScope, ScheduledJob
from leaselib._core.store_health import CLOCK_STEP_MS
from leaselib._core.stored_jobs import StoredJobLoader
from leaselib._core.takeover import Takeovers, overlapped_times
from leaselib._core.timetable import NOMINAL_GAP_MS, Timetable, latest_slot_ms
from leaselib._model import rules
from leaselib._model.metadata import JobMetadata, last_skip_of, pause_of, schedule_override_of
from leaselib._model.records import JobState, Record
from leaselib._model.requests import GetJobStates
from leaselib.errors import StoreError

MAX_JOBS_PER_QUERY = 500


def settled_until_ms(metadata: JobMetadata, store_ms: int) -> int:
    """Return the time up to which slots were skipped on purpose: by an overlap, a pause or a schedule change."""
    limits_ms = [rules.MIN_TIME_MS]
    skip = last_skip_of(metadata)
    # A skip in the future is void, because the store's clock has been set back since.
    if skip is not None and skip.reason == "overlap" and skip.slot_ms <= rules.horizon_ms(store_ms):
        limits_ms.append(skip.slot_ms)
    if (pause := pause_of(metadata)) is not None:
        pause_end_ms = store_ms if pause.until_ms is None else pause.until_ms
        limits_ms.append(pause_end_ms - 1)
    if (override := schedule_override_of(metadata)) is not None:
        limits_ms.append(override.since_ms - 1)
    return max(limits_ms)


class Recovery:
    """Queries the state of stale jobs and applies it."""

    def __init__(self, shard: Shard, timetable: Timetable, takeovers: Takeovers, stored_jobs: StoredJobLoader) -> None:
        self._stored_jobs = stored_jobs
        self._shard = shard
        self._timetable = timetable
        self._takeovers = takeovers
        self._refresh_due_ms: int | None = None

    def tick(self, now_ms: int) -> None:
        """Queue a query for the next group of stale jobs."""
        shard = self._shard
        if self._refresh_due_ms is None or now_ms >= self._refresh_due_ms:
            self._refresh_all(now_ms)
        if shard.stale_jobs:
            names = list(itertools.islice(shard.stale_jobs, MAX_JOBS_PER_QUERY))
            for name in names:
                del shard.stale_jobs[name]
            shard.outbox.send(RecoveryQuery(shard, self, names))

    def _refresh_all(self, now_ms: int) -> None:
        shard = self._shard
        timing = shard.timing
        interval_ms = timing.shard_job_refresh_interval_ms if shard.is_one_of_many else timing.job_refresh_interval_ms
        self._refresh_due_ms = now_ms + shard.jittered_ms(interval_ms)
        # A job whose query failed already has a retry planned.
        shard.mark_stale(job.name for job in shard.jobs.values() if ErrorScope.RECOVERY not in job.store_errors)

    def apply(self, state: JobState, now_ms: int) -> None:
        """Bring a job in line with its stored state, and plan its first slot if it has none yet."""
        shard = self._shard
        job = shard.jobs.get(state.job)
        if job is None or job.stored is not None:
            job = self._stored_jobs.load(state, now_ms)
        if job is None:
            return
        shard.health.clear_job_error(job, ErrorScope.RECOVERY)
        job.has_run = "keep" in state.metadata
        if job.defined_ms is None:
            job.defined_ms = shard.store_ms(now_ms)
        try:
            self._plan_job(job, state, now_ms)
            queue_run_requests(shard, job, state.metadata, now_ms)
        except Exception as error:
            self._timetable.suspend(job, error, now_ms)
        self._detect_idle(job, state, now_ms)
        self._stored_jobs.unload_if_idle(job, now_ms)

    def report_unloadable(self, name: str, error: StoreError) -> None:
        """Handle a failed query for a stored job. The next poll requests it again."""
        if not error.transient:
            self._stored_jobs.report_unreadable(name, error)

    def _plan_job(self, job: ScheduledJob, state: JobState, now_ms: int) -> None:
        shard = self._shard
        store_ms = shard.store_ms(now_ms)
        runs = [record for record in state.unfinished if not shard.is_runner_of(record)]
        settled_ms = settled_until_ms(state.metadata, store_ms)
        if job.stored is not None:
            self._stored_jobs.plan(job, state, now_ms)
            self._watch_stored_runs(job, runs, now_ms)
            return
        if not job.started and (changed_ms := schedule_changed_ms(job, state, job.defined_ms or store_ms)):
            settled_ms = max(settled_ms, changed_ms - 1)
        self._timetable.apply_override(job, schedule_override_of(state.metadata), now_ms)
        if runs:
            self._watch_runs(job, runs, settled_ms, now_ms)
        if not job.started:
            self._timetable.start(job, [record.slot_ms for record in runs], settled_ms, now_ms)

    def _watch_stored_runs(self, job: ScheduledJob, runs: list[Record], now_ms: int) -> None:
        """Claim the dead runs that no due slot replaces. The poll finds a live run again if its runner dies."""
        store_ms = self._shard.store_ms(now_ms)
        settled_ms = store_ms if job.next_claim is None else job.next_claim.slot_ms - 1
        for record in runs:
            if not record.live(store_ms) and not _is_replaced(job, record, settled_ms, store_ms):
                self._takeovers.watch_and_protect(job, record, now_ms, now_ms)

    def _watch_runs(self, job: ScheduledJob, runs: list[Record], settled_ms: int, now_ms: int) -> None:
        """Watch the live runs, and take over the newest run if it is dead and no newer slot replaces it."""
        store_ms = self._shard.store_ms(now_ms)
        horizon_ms = rules.horizon_ms(store_ms)
        newest_ms = max((record.slot_ms for record in runs if record.slot_ms <= horizon_ms), default=None)
        next_claim_ms = None if job.next_claim is None else job.next_claim.slot_ms
        for record in runs:
            if record.slot_ms in job.takeovers or record.slot_ms == next_claim_ms:
                continue  # The response to the planned claim will describe this run.
            if record.live(store_ms):
                self._takeovers.watch_and_protect(job, record, now_ms, self._live_run_due_ms(job, record, now_ms))
            elif record.slot_ms == newest_ms and not _is_replaced(job, record, settled_ms, store_ms):
                self._takeovers.watch_and_protect(job, record, now_ms, self._dead_run_due_ms(job, now_ms))

    def _live_run_due_ms(self, job: ScheduledJob, record: Record, now_ms: int) -> int:
        """Return a time within one heartbeat after the run's lease ends."""
        remaining_ms = record.lease_end_ms - self._shard.store_ms(now_ms)
        if remaining_ms > record.lease_ms + CLOCK_STEP_MS:
            remaining_ms = 0  # The store's clock was set back. A claim makes the store shorten the lease.
        heartbeat_ms = job.options.heartbeat_ms
        return now_ms + remaining_ms + self._shard.backup_delay_ms(heartbeat_ms) - heartbeat_ms

    def _dead_run_due_ms(self, job: ScheduledJob, now_ms: int) -> int:
        shard = self._shard
        if shard.health.leases_in_doubt(job.options, now_ms):
            return now_ms + shard.backup_delay_ms(job.options.heartbeat_ms)
        return now_ms + round(shard.random.uniform(0, job.options.jitter(NOMINAL_GAP_MS)))

    def _detect_idle(self, job: ScheduledJob, state: JobState, now_ms: int) -> None:
        """If no runner has a lease to renew, end the wait of a slot that was deferred after an outage."""
        claim = job.next_claim
        own_token = None if claim is None else claim.token
        if all(record.released or record.token == own_token for record in state.unfinished):
            job.seen_idle_ms = now_ms
            if claim is not None and claim.due_ms is not None and claim.due_ms > now_ms:
                self._shard.outbox.claim_at(claim, now_ms)


def _is_replaced(job: ScheduledJob, dead_run: Record, settled_ms: int, store_ms: int) -> bool:
    """Return whether a newer slot is due that takes the place of a dead run."""
    latest_ms = latest_slot_ms(job, store_ms)
    if latest_ms is None or latest_ms <= max(dead_run.slot_ms, settled_ms):
        return False
    return latest_ms not in overlapped_times(job, dead_run, store_ms)


class RecoveryQuery(PendingRequest[list[JobState | StoreError]]):
    """Requests the state of a group of jobs. Each job can fail on its own."""

    def __init__(self, shard: Shard, recovery: Recovery, names: list[str]) -> None:
        self._shard = shard
        self._recovery = recovery
        self._names = names

    def build(self, now_ms: int) -> GetJobStates | None:
        if not self._shard.instance.handlers:  # Otherwise any name may be that of a stored job.
            self._names = [name for name in self._names if name in self._shard.jobs]
        if self._shard.stopping or not self._names:
            return None
        return GetJobStates(jobs=tuple(self._names))

    def on_response(self, response: list[JobState | StoreError], sent_ms: int, now_ms: int) -> None:
        shard = self._shard
        if shard.stopping:
            return
        hit_by_outage = []
        for name, state in zip(self._names, response, strict=True):
            job = shard.jobs.get(name)
            if not isinstance(state, StoreError):
                self._recovery.apply(state, now_ms)
            elif job is None:
                self._recovery.report_unloadable(name, state)
            elif state.transient and shard.health.main.is_down:
                hit_by_outage.append(name)
            else:
                self._retry_job(job, state, now_ms)
        if hit_by_outage:
            shard.outbox.send(RecoveryQuery(shard, self._recovery, hit_by_outage))

    def _retry_job(self, job: ScheduledJob, error: StoreError, now_ms: int) -> None:
        shard = self._shard
        shard.health.record_job_error(job, ErrorScope.RECOVERY, error)
        delay_ms = shard.timing.permanent_backoff_ms
        if error.transient:
            delay_ms = shard.backup_delay_ms(job.options.heartbeat_ms)
        shard.outbox.delayed.push(RecoveryQuery(shard, self._recovery, [job.name]), now_ms + delay_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self._shard.outbox.retry(self, error, now_ms)
