"""Finds runs whose runner has died or handed them over, and plans their takeover.

An instance is a backup for every run of its jobs, including runs that it has never heard of. Every one to two
heartbeats, a single scan asks the store for all expired or released leases of those jobs.
"""

from __future__ import annotations

from collections.abc import Iterable

from leaselib._core.clock_sync import ClockSync
from leaselib._core.recurring import RecurringRequest
from leaselib._core.shard import Shard
from leaselib._core.state import ActiveAttempt, ErrorScope, PendingClaim, ScheduledJob
from leaselib._model.records import Record
from leaselib._model.requests import ExpiredRuns, ScanExpired
from leaselib.errors import StoreError

MAX_LIVE_RUNS_PER_JOB = 100


def overlapped_times(job: ScheduledJob, record: Record, store_ms: int) -> range:
    """Return the store times at which a slot of the job would have been refused because it overlapped this run.

    An instance without a free worker does not claim such a slot, so the store has no record of a refusal. Claiming the
    slot after the runner has gone would supersede the run and discard its checkpoint.
    """
    if job.options.overlap != "skip":
        return range(0)
    started_ms = record.past[0].started_ms if record.past else record.started_ms
    if record.live(store_ms):
        last_alive_ms = store_ms
    elif record.released:
        last_alive_ms = record.lease_end_ms
    else:
        last_alive_ms = record.lease_end_ms - record.lease_ms  # The last heartbeat.
    return range(max(started_ms, record.slot_ms) + 1, last_alive_ms + 1)


class Takeovers:
    """Maintains each job's takeover claims.

    Attributes:
        live_runs: By job name, the slots that were last seen running elsewhere. They serve only `backups_held`.
    """

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self.live_runs: dict[str, set[int]] = {}
        self._running_in_store = 0

    def backups_held(self) -> int:
        """Estimate how many runs of this instance's jobs are running elsewhere."""
        seen = sum(len(slots) for slots in self.live_runs.values())
        running_elsewhere = max(0, self._running_in_store - len(self._shard.attempts))
        return min(seen, running_elsewhere)

    def update_live_runs(self, running: int, idle_jobs: Iterable[str]) -> None:
        """Forget the runs that a scan shows to have ended."""
        self._running_in_store = running
        if running == 0:
            self.live_runs.clear()
        for name in idle_jobs:
            self.live_runs.pop(name, None)

    def watch(
        self,
        job: ScheduledJob,
        record: Record,
        now_ms: int,
        *,
        due_ms: int | None = None,
        refused_claim: PendingClaim | None = None,
    ) -> None:
        """Act as a backup for an unfinished run.

        Args:
            job: The run's job.
            record: The run as last seen.
            now_ms: The current time.
            due_ms: When to claim the run. By default a dead run is claimed in one to two heartbeats, and a live run
                is left to the scan.
            refused_claim: The claim whose response contained the record, if any.
        """
        shard = self._shard
        if shard.is_runner_of(record) or job.removed or shard.stopping or not shard.instance.can_run(record):
            return
        planned = job.takeovers.get(record.slot_ms)
        if record.live(shard.store_ms(now_ms)):
            self.remember_live_run(job, record.slot_ms)
            if due_ms is None:
                if planned is not None and not planned.unconfirmed:
                    self.drop(job, record.slot_ms)
                return
        if due_ms is None:
            due_ms = now_ms + shard.backup_delay_ms(job.options.heartbeat_ms)

        if planned is None:
            claim = PendingClaim(job=job, slot_ms=record.slot_ms, reason="takeover", takeover_of=record.attempt)
            job.takeovers[record.slot_ms] = claim
            shard.outbox.claim_at(claim, due_ms)
            return
        if _is_outdated(planned, record):
            planned.retarget(record.attempt)
        # Any other claim without a timer is ready or in flight, and must not be queued twice.
        if planned is refused_claim or (planned.due_ms is not None and due_ms < planned.due_ms):
            shard.outbox.claim_at(planned, due_ms)

    def watch_and_protect(self, job: ScheduledJob, record: Record, now_ms: int, due_ms: int | None) -> None:
        """Watch a run that was just read from the store, and keep the slots that it overlapped from superseding it."""
        self.watch(job, record, now_ms, due_ms=due_ms)
        claim = job.takeovers.get(record.slot_ms)
        if claim is not None:
            claim.overlapped_ms = overlapped_times(job, record, self._shard.store_ms(now_ms))

    def watch_own_run(self, attempt: ActiveAttempt, now_ms: int) -> None:
        """Become a backup for a run that this instance has left unfinished."""
        job = self._shard.jobs.get(attempt.job.name, attempt.job)  # The job may have been replaced meanwhile.
        due_ms = now_ms + self._shard.backup_delay_ms(job.options.heartbeat_ms)
        self.watch(job, attempt.record, now_ms, due_ms=due_ms)

    def remember_live_run(self, job: ScheduledJob, slot_ms: int) -> None:
        """Record that another instance is running a slot."""
        slots = self.live_runs.setdefault(job.name, set())
        if job.options.overlap == "skip":
            slots.clear()
        slots.add(slot_ms)
        if len(slots) > MAX_LIVE_RUNS_PER_JOB:
            slots.remove(min(slots))
        self.drop_superseded(job, slot_ms)

    def drop_superseded(self, job: ScheduledJob, started_slot_ms: int) -> None:
        """Drop the takeovers of older runs. Under `overlap="skip"`, the start of a run has ended all of them."""
        if job.options.overlap != "skip":
            return
        for slot_ms, claim in list(job.takeovers.items()):
            if slot_ms < started_slot_ms and not claim.unconfirmed:
                self.drop(job, slot_ms)

    def drop(self, job: ScheduledJob, slot_ms: int) -> None:
        """Drop the takeover claim for a run, if there is one."""
        claim = job.takeovers.pop(slot_ms, None)
        if claim is not None:
            claim.withdrawn = True
            if not job.takeovers:
                self._shard.health.clear_job_error(job, ErrorScope.TAKEOVER)

    def forget_run(self, job: ScheduledJob, slot_ms: int) -> None:
        """Stop watching a run that has ended, or that this instance has won."""
        self.drop(job, slot_ms)
        slots = self.live_runs.get(job.name)
        if slots is not None:
            slots.discard(slot_ms)
            if not slots:
                del self.live_runs[job.name]

    def forget_job(self, job: ScheduledJob, now_ms: int) -> None:
        """Stop watching all runs of a job."""
        for claim in job.takeovers.values():
            self._shard.outbox.withdraw(claim, now_ms)
        job.takeovers.clear()
        self.live_runs.pop(job.name, None)


def _is_outdated(claim: PendingClaim, record: Record) -> bool:
    """Return whether a takeover claim can no longer win as it is."""
    if claim.token == record.token:
        # The claim won but its response was lost. A resend wins again, unless the lease was released.
        return record.released
    return claim.takeover_of != record.attempt


class ExpiredLeaseScan(RecurringRequest[ExpiredRuns]):
    """The periodic query for dead runs. It names every job, because some stores have no index across jobs."""

    def __init__(self, shard: Shard, takeovers: Takeovers, clock_sync: ClockSync) -> None:
        super().__init__(shard)
        self._takeovers = takeovers
        self._clock_sync = clock_sync
        self._heartbeat_ms = shard.timing.max_clock_sync_interval_ms  # Lowered to the shortest heartbeat of any job.
        self._last_scan_ms: int | None = None  # On the store's clock.
        self._started_late = False

    def job_added(self, job: ScheduledJob) -> None:
        super().job_added(job)
        if job.options.heartbeat_ms < self._heartbeat_ms:
            self._heartbeat_ms = job.options.heartbeat_ms
            self._due_ms = None

    def next_delay_ms(self) -> int:
        return self._shard.backup_delay_ms(self._heartbeat_ms)

    def start_round(self, late_ms: int, now_ms: int) -> None:
        self._started_late = late_ms > self._heartbeat_ms
        super().start_round(late_ms, now_ms)

    def tick(self, now_ms: int) -> None:
        if self._last_scan_ms is None:
            self._last_scan_ms = self._shard.store_ms(now_ms)  # Recovery finds the leases that expired earlier.
        super().tick(now_ms)

    def build(self, now_ms: int) -> ScanExpired | None:
        shard = self._shard
        if shard.stopping or not shard.jobs:
            self._last_scan_ms = None
            self.schedule_next(now_ms)
            return None
        since_ms = shard.store_ms(now_ms)
        if self._last_scan_ms is not None:
            since_ms = min(since_ms, self._last_scan_ms)
        return ScanExpired(since_ms=since_ms - shard.timing.scan_lookback_ms, jobs=tuple(shard.jobs))

    def on_response(self, response: ExpiredRuns, sent_ms: int, now_ms: int) -> None:
        self._clock_sync.observe(response.now_ms, response.epoch, sent_ms, now_ms)
        self._last_scan_ms = response.now_ms
        self._takeovers.update_live_runs(response.running, response.idle)
        self.schedule_next(now_ms)
        # If this process was suspended, runners on the same machine were too. Let them renew first.
        was_suspended = self._started_late or now_ms - sent_ms > self._heartbeat_ms
        for record in response.expired:
            job = self._shard.jobs.get(record.job)
            if job is not None:
                delay_ms = self._shard.backup_delay_ms(job.options.heartbeat_ms) if was_suspended else 0
                self._takeovers.watch_and_protect(job, record, now_ms, now_ms + delay_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self._shard.outbox.retry(self, error, now_ms)
