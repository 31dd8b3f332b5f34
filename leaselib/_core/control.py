"""Periodic requests to the store's metadata table: operator actions, presence and the overdue scan election.

The store itself enforces pauses and schedule overrides when it decides a claim. Polling only lets instances learn of
them sooner, and delivers run requests. An instance sends these requests through its first shard.
"""

from __future__ import annotations

import hashlib
import json
from enum import Enum, auto
from typing import Any, TypeVar

from leaselib._core.clock_sync import ClockSync
from leaselib._core.recurring import RecurringRequest
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim, ScheduledJob
from leaselib._model.metadata import DECODE_ERRORS, ActionRecord, Entry, EntryKind, InstanceInfo
from leaselib._model.requests import RUN_REQUEST_TTL_MS, ListEntries, PutEntry
from leaselib.errors import StoreError

T = TypeVar("T")

MAX_INSTANCE_ENTRIES = 1_000
MAX_JOB_LIST_ENTRIES = 20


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
    """Reads recent operator actions from the audit log, and applies each of them once."""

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
            if job is None or shard.stopping:
                continue
            if action.action == "run":
                _queue_requested_run(shard, job, action, entry.at_ms, now_ms)
            elif action.action == "cancel":
                _fetch_cancellation(shard, action, now_ms)
            else:
                shard.mark_stale([job.name])


def _queue_requested_run(shard: Shard, job: ScheduledJob, action: ActionRecord, requested_ms: int, now_ms: int) -> None:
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


class PresenceStep(Enum):
    """The two entries that a round of `Presence` writes, in order."""

    JOB_LIST = auto()
    INSTANCE = auto()


class Presence(ControlRequest[bool]):
    """Publishes that this instance is alive, and which jobs it has.

    The job list is stored under its digest, so instances with the same jobs share one entry.
    """

    def __init__(self, shard: Shard, interval_ms: int) -> None:
        super().__init__(shard, interval_ms)
        self._instance = shard.instance
        self._step = PresenceStep.JOB_LIST
        self._stored_digest: str | None = None
        self._encode_job_list()

    def first_delay_ms(self) -> int:
        return self._shard.timing.presence_debounce_ms

    def tick(self, now_ms: int) -> None:
        if self._instance.jobs_changed and self._due_ms is not None:
            self._due_ms = min(self._due_ms, now_ms + self._shard.timing.presence_debounce_ms)
        super().tick(now_ms)

    def stop(self) -> None:
        """Publish that the instance has shut down cleanly."""
        self._shard.outbox.send(self)

    def _encode_job_list(self) -> None:
        self._instance.jobs_changed = False
        jobs = {job.name: job.definition for shard in self._instance.shards for job in shard.jobs.values()}
        self._job_list = json.dumps(jobs, sort_keys=True)
        self._digest = hashlib.sha256(self._job_list.encode()).hexdigest()[:16]

    def build(self, now_ms: int) -> PutEntry:
        if self._shard.stopping:
            self._step = PresenceStep.INSTANCE
        if self._step is PresenceStep.INSTANCE:
            return self._instance_entry()
        if self._instance.jobs_changed:
            self._encode_job_list()
        text = None if self._stored_digest == self._digest else self._job_list  # None only renews the timestamp.
        return PutEntry(kind=EntryKind.JOB_DEFINITIONS, name=self._digest, text=text, keep=MAX_JOB_LIST_ENTRIES)

    def _instance_entry(self) -> PutEntry:
        instance = self._instance
        if self._shard.stopping and instance.jobs_changed:
            self._encode_job_list()  # No further round will follow.
        info = InstanceInfo(
            name=instance.runner,
            version=instance.info.get("version", ""),
            workers=instance.capacity.size,
            since_ms=instance.info.get("since", 0),
            jobs_digest=self._digest,
            added_ms=instance.info.get("added"),
            stopped=self._shard.stopping,
        )
        return PutEntry(kind=EntryKind.INSTANCES, name=info.entry_name, text=info.encode(), keep=MAX_INSTANCE_ENTRIES)

    def on_response(self, response: bool, sent_ms: int, now_ms: int) -> None:
        if self._step is PresenceStep.INSTANCE:
            self._step = PresenceStep.JOB_LIST
            self.schedule_next(now_ms)
            return
        entry_existed = response
        if entry_existed or self._stored_digest != self._digest:
            self._stored_digest = self._digest
            self._step = PresenceStep.INSTANCE
        else:
            self._stored_digest = None  # The store has lost the list, so send it in full.
        self._shard.outbox.send(self)


class OverdueScanElection(ControlRequest[bool]):
    """Elects one instance per interval to scan for overdue jobs: the first that writes the interval's entry.

    An instance does not scan right after its start, a suspension or an outage, because its jobs catch up first.
    """

    def start_round(self, late_ms: int, now_ms: int) -> None:
        if late_ms > self._shard.timing.overdue_scan_max_delay_ms:
            self.schedule_next(now_ms)
        else:
            super().start_round(late_ms, now_ms)

    def build(self, now_ms: int) -> PutEntry | None:
        if self._shard.stopping:
            return None
        interval_number = self._shard.store_ms(now_ms) // self._interval_ms
        return PutEntry(kind=EntryKind.OVERDUE_ELECTION, name=str(interval_number), text="-", keep=1)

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
