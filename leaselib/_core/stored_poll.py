"""Polls the job indexes for the stored jobs that this instance should load."""

from __future__ import annotations

from functools import partial

from leaselib._core.outbox import Query
from leaselib._core.recurring import RecurringRequest
from leaselib._core.shard import Shard
from leaselib._core.state import ScheduledJob
from leaselib._core.stored_rewind import StoredJobRewind
from leaselib._model.requests import FindJobs, FoundJobs
from leaselib.errors import StoreError

PAGE_SIZE = 500
MAX_OFFSET = 10_000
"""A pass over the due jobs ends here, because the cost of a page grows with its offset."""
MAX_WAITING_JOBS = 1_000
"""No more jobs are loaded while this many are due and wait for their jitter or a worker."""
MAX_EARLY_JOBS = 5_000
"""Jobs are not loaded ahead of their time while this many are loaded."""
BACKLOG_DELAY_MS = 50
"""The delay between polls while there are more due jobs than one page holds. It grows while none can be loaded."""


class StoredJobPoll(RecurringRequest[FoundJobs]):
    """Finds the jobs with a dead run, and sends one query per handler for the jobs that are due soon.

    An instance polls through its first shard, at least once per heartbeat so that takeovers stay within their bound.
    """

    uses_metadata_table = True

    def __init__(self, shard: Shard) -> None:
        super().__init__(shard)
        self._instance = shard.instance
        self._interval_ms = shard.timing.stored_poll_interval_ms
        self._offsets: dict[str, int] = {}  # By handler, where to continue in a backlog.
        self._backlog_delay_ms = BACKLOG_DELAY_MS
        self._abandoned_offset = 0
        self._was_suspended = False
        self._rewind = StoredJobRewind(shard)

    def job_added(self, job: ScheduledJob) -> None:
        super().job_added(job)
        if job.stored is not None:
            self._interval_ms = min(self._interval_ms, job.options.heartbeat_ms)

    def first_delay_ms(self) -> int:
        return 0

    def next_delay_ms(self) -> int:
        heartbeats_ms = [handler.options.heartbeat_ms for handler in self._instance.handlers.values()]
        interval_ms = min([self._interval_ms, *heartbeats_ms])
        return min(self._backlog_delay_ms, interval_ms) if self._offsets else self._shard.jittered_ms(interval_ms)

    def due_ms(self, now_ms: int) -> int | None:
        if not self._instance.handlers:
            return None
        due_ms = super().due_ms(now_ms)
        return now_ms if due_ms is not None and self._instance.stored_jobs_changed else due_ms

    def tick(self, now_ms: int) -> None:
        if not self._instance.handlers or self._in_progress:
            return
        if self._instance.stored_jobs_changed:
            self._instance.stored_jobs_changed = False
            self._due_ms = now_ms if self._due_ms is None else min(self._due_ms, now_ms)
        super().tick(now_ms)

    def start_round(self, late_ms: int, now_ms: int) -> None:
        # If this process was suspended, runners on the same machine were too. Let them renew first.
        self._was_suspended = late_ms > self._interval_ms
        until_ms = self._load_until_ms(now_ms)
        if until_ms is None:
            self._backlog_delay_ms = min(2 * self._backlog_delay_ms, self._interval_ms)
        else:
            self._backlog_delay_ms = BACKLOG_DELAY_MS
            self._find_due_jobs(until_ms)
        self._rewind.step(now_ms)
        super().start_round(late_ms, now_ms)

    def _find_due_jobs(self, until_ms: int) -> None:
        for handler in list(self._instance.handlers):
            if self._instance.is_handler_blocked(handler):
                self._offsets.pop(handler, None)  # Its jobs stay due, for other instances or for later.
                continue
            request = FindJobs("due", handler, max_ms=until_ms, offset=self._offsets.get(handler, 0), limit=PAGE_SIZE)
            self._shard.outbox.send(Query(request, partial(self._on_due, request), uses_metadata_table=True))

    def _load_until_ms(self, now_ms: int) -> int | None:
        """Return the latest due time of the jobs to load, or None if this instance has enough to do."""
        store_ms = self._shard.store_ms(now_ms)
        shards = self._instance.shards
        # The jobs of a blocked handler can wait forever, so they must not use up the limits of the others.
        loaded = [job for shard in shards for job in shard.stored_jobs.values() if not self._instance.is_blocked(job)]
        waiting = [job for job in loaded if job.next_claim is not None and job.next_claim.slot_ms <= store_ms]
        if len(waiting) + sum(len(shard.stale_jobs) for shard in shards) >= MAX_WAITING_JOBS:
            return None
        return store_ms if len(loaded) >= MAX_EARLY_JOBS else store_ms + self._shard.timing.stored_lookahead_ms

    def _on_due(self, request: FindJobs, found: FoundJobs, now_ms: int) -> None:
        for due_ms, name in found.jobs:
            if not self._is_planned_by(name, due_ms):
                self._shard.load_job(name)
        # Page on, so that jobs which cannot start hide no others. As jobs leave the index, a pass skips some of the
        # remaining ones, so a pass that has made progress is followed by another.
        if len(found.jobs) == PAGE_SIZE and request.offset < MAX_OFFSET:
            self._offsets[request.handler] = request.offset + PAGE_SIZE
        elif request.offset and self._instance.stored_runs_settled:
            self._instance.stored_runs_settled = False
            self._offsets[request.handler] = 0
        else:
            self._offsets.pop(request.handler, None)

    def _is_planned_by(self, name: str, due_ms: int) -> bool:
        job = self._instance.find_job(name)
        if job is None:
            return False
        return job.stored is None or (job.next_claim is not None and job.next_claim.slot_ms <= due_ms)

    def build(self, now_ms: int) -> FindJobs | None:
        if self._shard.stopping:
            return None
        return FindJobs("abandoned", offset=self._abandoned_offset, limit=PAGE_SIZE)

    def on_response(self, response: FoundJobs, sent_ms: int, now_ms: int) -> None:
        self.schedule_next(now_ms)
        if self._was_suspended or now_ms - sent_ms > self._interval_ms:
            return
        self._abandoned_offset = self._abandoned_offset + PAGE_SIZE if len(response.jobs) == PAGE_SIZE else 0
        for _, name in response.jobs:
            job = self._instance.find_job(name)
            if job is None or (job.stored is not None and not job.takeovers):
                self._shard.load_job(name)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self._offsets.clear()
        self.schedule_next(now_ms)
