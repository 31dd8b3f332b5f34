"""Keeps a `DueScan` going for each handler whose jobs this instance can start."""

from __future__ import annotations

from leaselib._core.shard import InstanceState
from leaselib._core.stored_poll.due_scan import DueScan
from leaselib._model.entries import HANDLER_PREFIX


class DueJobs:
    """The scans of all handlers. Each begins with a round of the poll, and continues between rounds in a backlog."""

    def __init__(self, instance: InstanceState) -> None:
        self._instance = instance
        self._scans: dict[str, DueScan] = {}
        self._last_recovery_ms: int | None = None

    def start_round(self, now_ms: int) -> None:
        """Look for due jobs. Those of a paused or hung handler stay due, for later or for other instances."""
        instance = self._instance
        store_ms = instance.poll_shard.store_ms(now_ms)
        hung = instance.hung_keys()
        self._retry_unloadable_jobs(now_ms)
        enqueued, instance.enqueued = instance.enqueued, {}
        for handler in instance.handlers:
            # The first call records since when this instance has had the handler, which the planner needs later.
            instance.attendance.watching_since_ms(handler, store_ms)
            pause = instance.handler_pauses.get(handler)
            is_paused = pause is not None and pause.is_active(store_ms)
            if is_paused or HANDLER_PREFIX + handler in hung:
                self._scans.pop(handler, None)
                continue
            if handler not in self._scans:
                self._scans[handler] = DueScan(instance, handler)
            scan = self._scans[handler]
            # If this process has just enqueued a job, load it in the poll's own batch to save a round trip. Skip that
            # in a backlog, where the job would wait anyway. Also skip it on a sharded store, where the job could be
            # read before the handlers' pauses, and so start despite a pause.
            if handler in enqueued and not scan.has_more and not instance.poll_shard.is_sharded:
                instance.poll_shard.jobs_to_prefetch.append(enqueued[handler])
            scan.start_round(now_ms)

    def _retry_unloadable_jobs(self, now_ms: int) -> None:
        """Let the scans see the jobs that could not be loaded: each after its backoff, and all after an outage."""
        instance = self._instance
        recovery_ms = max(shard.health.recovered_ms or 0 for shard in instance.shards)
        if recovery_ms != self._last_recovery_ms:
            self._last_recovery_ms = recovery_ms
            instance.load_backoffs.clear()
        instance.load_backoffs.prune(now_ms)

    def scans_to_continue(self, now_ms: int) -> list[DueScan]:
        """Return the scans to continue now. All wait while jobs are loading, because those need threads first."""
        scans = [scan for scan in self._scans.values() if scan.has_more]
        if not scans or self._instance.poll_shard.stopping or self._is_loading_jobs(now_ms):
            return []
        return [scan for scan in scans if scan.needs_more(now_ms)]

    def _is_loading_jobs(self, now_ms: int) -> bool:
        """Return whether any job is about to be loaded. A slow or failed shard is ignored, so it delays no other."""
        if self._instance.awaiting_shard_lookup:
            return True
        for shard in self._instance.shards:
            has_jobs_to_load = shard.stale_jobs or shard.is_loading
            if has_jobs_to_load and shard.is_responsive(now_ms):
                return True
        return False
