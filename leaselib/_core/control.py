"""Periodic requests to the store's metadata table: operator actions, presence and the overdue scan election.

The store itself enforces pauses and schedule overrides when it decides a claim. Polling only lets instances learn of
them sooner, and delivers run requests. An instance sends these requests through its first shard.
"""

from __future__ import annotations

import json
from typing import Any, TypeVar

from leaselib._core.clock_sync import ClockSync
from leaselib._core.recurring import RecurringRequest
from leaselib._core.run_requests import poll_run_requests
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim, ScheduledJob
from leaselib._core.timing import is_due
from leaselib._model.metadata import DECODE_ERRORS, ActionRecord, Entry, EntryKind, short_digest
from leaselib._model.requests import RUN_REQUEST_TTL_MS, ListEntries, PutEntry
from leaselib.errors import StoreError

T = TypeVar("T")

MAX_INSTANCE_ENTRIES = 1_000


class ControlRequest(RecurringRequest[T]):
    """A periodic request that is not retried, because the next round replaces it."""

    uses_metadata_table = True

    def __init__(self, shard: Shard, interval_ms: int) -> None:
        super().__init__(shard)
        self._interval_ms = interval_ms

    def next_delay_ms(self) -> int:
        return self._shard.jittered_ms(self._interval_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self.schedule_next(now_ms)


class ActionPoller(ControlRequest[list[Entry]]):
    """Polls for run requests, and applies each recent action in the audit log once."""

    def __init__(self, shard: Shard, interval_ms: int, clock_sync: ClockSync) -> None:
        super().__init__(shard, interval_ms)
        self._clock_sync = clock_sync
        self._read_until_ms: int | None = None  # On the store's clock.
        self._applied: set[str] = set()

    def first_delay_ms(self) -> int:
        return 0

    def start_round(self, late_ms: int, now_ms: int) -> None:
        if self._shard.health.clock.is_older_than(self._interval_ms // 2, now_ms):
            self._clock_sync.send_probe()  # It shares the batch, and so costs no round trip.
        poll_run_requests(self._shard)
        super().start_round(late_ms, now_ms)

    def build(self, now_ms: int) -> ListEntries | None:
        if self._shard.stopping:
            return None
        since_ms = self._shard.store_ms(now_ms)
        if self._read_until_ms is not None:
            since_ms = min(since_ms, self._read_until_ms)
        return ListEntries(kind=EntryKind.AUDIT, since_ms=since_ms - self._shard.timing.action_lookback_ms)

    def on_response(self, response: list[Entry], sent_ms: int, now_ms: int) -> None:
        if self._shard.stopping:
            return
        new_entries = [entry for entry in response if entry.name not in self._applied]
        self._applied = {entry.name for entry in response}
        self._read_until_ms = max([self._shard.store_ms(sent_ms), *(entry.at_ms for entry in response)])
        for entry in new_entries:
            self._apply(entry, now_ms)
        self.schedule_next(now_ms)

    def _apply(self, entry: Entry, now_ms: int) -> None:
        try:
            action = ActionRecord.decode(entry.text)
        except DECODE_ERRORS:
            return  # Other programs and other versions can write to the table too.
        for shard in self._shard.instance.shards:
            job = shard.jobs.get(action.job)
            if action.action == "cancel":
                _fetch_cancellation(shard, action, now_ms)
            elif job is not None and action.action == "run":
                _queue_requested_run(shard, job, action, entry.at_ms, now_ms)
            elif job is not None:
                shard.mark_stale([job.name])


def _queue_requested_run(shard: Shard, job: ScheduledJob, action: ActionRecord, requested_ms: int, now_ms: int) -> None:
    """Queue the claim for a run that a client of an older release has requested through the audit log."""
    deadline_ms = requested_ms + RUN_REQUEST_TTL_MS if action.deadline_ms is None else action.deadline_ms
    store_ms = shard.health.clock.store_ms(now_ms)
    if action.slot_ms is not None and store_ms is not None and store_ms < deadline_ms:
        claim = PendingClaim(job=job, slot_ms=action.slot_ms, reason="manual", request_deadline_ms=deadline_ms)
        shard.outbox.ready_claims.append(claim)


def _fetch_cancellation(shard: Shard, action: ActionRecord, now_ms: int) -> None:
    """Send the run's next heartbeat now. Its response carries the cancellation."""
    for attempt in shard.attempts.values():
        if attempt.record.job == action.job and attempt.record.slot_ms == action.slot_ms:
            attempt.request_heartbeat(now_ms)


class Presence(ControlRequest[bool]):
    """Publishes that this instance is alive, and has its jobs registered whenever their records may be incomplete."""

    def __init__(self, shard: Shard, interval_ms: int) -> None:
        super().__init__(shard, interval_ms)
        self._instance = shard.instance
        self._last_report_ms = 0
        self._registration_due_ms: int | None = None

    def first_delay_ms(self) -> int:
        return self._shard.timing.presence_debounce_ms

    def due_ms(self, now_ms: int) -> int | None:
        self._bring_forward_if_outdated(now_ms)
        return super().due_ms(now_ms)

    def tick(self, now_ms: int) -> None:
        self._bring_forward_if_outdated(now_ms)
        super().tick(now_ms)

    def _bring_forward_if_outdated(self, now_ms: int) -> None:
        if self._instance.report_outdated and self._due_ms is not None:
            self._due_ms = min(self._due_ms, now_ms + self._shard.timing.presence_debounce_ms)

    def stop(self) -> None:
        """Publish that the instance has shut down cleanly."""
        self._shard.outbox.send(self)

    def build(self, now_ms: int) -> PutEntry:
        instance = self._instance
        if instance.group is None:
            instance.group = self._form_group()
        instance.report_outdated = False
        report = instance.report(stopped=self._shard.stopping)
        return PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode(), keep=MAX_INSTANCE_ENTRIES)

    def _form_group(self) -> str:
        jobs = [job for shard in self._instance.shards for job in shard.jobs.values() if job.stored is None]
        for job in jobs:
            job.in_group = True
        return short_digest(json.dumps(sorted((job.name, job.definition_text) for job in jobs)))

    def on_response(self, response: bool, sent_ms: int, now_ms: int) -> None:
        self.schedule_next(now_ms)
        self._instance.announced = True
        # Other instances drop the registrations of an instance that seems to be dead, or that they have not seen yet.
        seemed_dead = not response or now_ms - self._last_report_ms > 2 * self._interval_ms
        self._last_report_ms = sent_ms
        if seemed_dead or is_due(self._registration_due_ms, now_ms):
            delay_ms = self._interval_ms // 2 if seemed_dead else self._shard.timing.job_refresh_interval_ms
            self._registration_due_ms = now_ms + delay_ms
            for shard in self._instance.shards:
                shard.mark_unregistered(shard.jobs)


class OverdueScanElection(ControlRequest[bool]):
    """Elects one instance per interval to scan for overdue jobs: the first that writes the interval's entry.

    An instance does not scan right after its start, a suspension or an outage, because its jobs catch up first.
    """

    def first_delay_ms(self) -> int:
        return self._shard.jittered_ms(min(self._interval_ms, self._shard.timing.first_overdue_scan_ms))

    def start_round(self, late_ms: int, now_ms: int) -> None:
        if late_ms > self._shard.timing.overdue_scan_max_delay_ms:
            self.schedule_next(now_ms)
        else:
            super().start_round(late_ms, now_ms)

    def build(self, now_ms: int) -> PutEntry | None:
        if self._shard.stopping:
            return None
        interval_number = self._shard.store_ms(now_ms) // self._interval_ms
        return PutEntry(kind=EntryKind.SCAN_ELECTION, name=str(interval_number), text="-", keep=1)

    def on_response(self, response: bool, sent_ms: int, now_ms: int) -> None:
        self.schedule_next(now_ms)
        entry_existed = response
        if not entry_existed and not self._shard.health.recovered_within(self._interval_ms, now_ms):
            self._shard.effects.start_overdue_scan()


def control_requests(shard: Shard, clock_sync: ClockSync) -> list[RecurringRequest[Any]]:
    """Create the control requests that the timing settings enable."""
    timing = shard.timing
    requests: list[RecurringRequest[Any]] = []
    if timing.action_poll_interval_ms is not None:
        requests.append(ActionPoller(shard, timing.action_poll_interval_ms, clock_sync))
    if timing.presence_interval_ms is not None:
        requests.append(Presence(shard, timing.presence_interval_ms))
    if timing.overdue_scan_interval_ms is not None:
        requests.append(OverdueScanElection(shard, timing.overdue_scan_interval_ms))
    return requests
