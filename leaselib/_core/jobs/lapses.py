"""Lists the slots that came due during a lapse: a freeze or an outage that outlasted the lease of an attempt.

The attempt may still renew or release that lease (rules 2 and 4). Its record then looks as if it had held the lease
throughout, and the slots would count as overlaps. Only the runner knows better, so it settles them first.
"""

from __future__ import annotations

from typing import Any

from leaselib._core.io.outbox import Channel, PendingRequest
from leaselib._core.jobs.skip_recorder import Recorder, Report
from leaselib._core.shard import ShardState
from leaselib._core.state.attempt import ActiveAttempt
from leaselib._model.records import JobState
from leaselib._model.requests import AnyRequest, GetJobStates
from leaselib._model.settling import Settlement, settle_lapse
from leaselib._model.slots import latest_slot_ms, schedule_of
from leaselib.errors import StoreError


class LapseGuard(PendingRequest[Any]):
    """Sends a request that moves the end of a lease. After a lapse, it first reads the job and settles the slots.

    Args:
        channel: The channel of the request. The guard uses the same one, because the other may still be down.
        renewal: The heartbeat or release. None stands for one that was sent earlier and may yet reach the store.
    """

    def __init__(
        self,
        shard: ShardState,
        recorder: Recorder,
        attempt: ActiveAttempt,
        channel: Channel,
        renewal: PendingRequest[Any] | None,
    ) -> None:
        self.timeout_ms = None if renewal is None else renewal.timeout_ms
        self._shard = shard
        self._recorder = recorder
        self._attempt = attempt
        self._channel = channel
        self._renewal = renewal
        self._lapse_from_ms = attempt.lapse_from_ms
        self._check_from_ms = attempt.lapse_from_ms
        self._is_settling = False  # Whether the read or the update is in flight, instead of the renewal.
        self._report: Report | None = None  # The update that follows the read.
        self._has_settled = False
        self._request: AnyRequest | None = None  # The renewal, as it was last built.

    def build(self, now_ms: int) -> AnyRequest | None:
        request = None
        if self._renewal is None:
            self._is_settling = self._can_hide_slots() and not self._shard.stopping
        else:
            # Once slots have been given up for a renewal, it is sent even if the attempt has closed since.
            request = self._request = self._renewal.build(now_ms) or (self._request if self._has_settled else None)
            self._is_settling = request is not None and self._has_slot_in_lapse(now_ms)
        if not self._is_settling:
            self._report = None
        self.uses_metadata_table = self._report is not None
        if self._report is not None:
            return self._report.request()
        return GetJobStates((self._attempt.job.name,), counted=1) if self._is_settling else request

    def _can_hide_slots(self) -> bool:
        return self._attempt.job.options.overlap == "skip" and self._shard.instance.keeps_metadata

    def _has_slot_in_lapse(self, now_ms: int) -> bool:
        if now_ms < self._check_from_ms or not self._can_hide_slots():
            return False
        try:
            slot_ms = latest_slot_ms(self._attempt.job.schedule, self._shard.store_ms(now_ms))
        except Exception:
            return False  # Planning reports a schedule that raises.
        return slot_ms is not None and slot_ms >= self._shard.store_ms(self._lapse_from_ms)

    def on_response(self, response: Any, sent_ms: int, now_ms: int) -> None:
        if self._report is not None:
            self._on_written(self._report, response, now_ms)
        elif self._is_settling:
            self._on_state(response[0], now_ms)
        elif self._renewal is not None:
            self._renewal.on_response(response, sent_ms, now_ms)

    def _on_state(self, state: JobState | StoreError, now_ms: int) -> None:
        if isinstance(state, StoreError):
            self.on_error(state, now_ms)
            return
        self._recorder.confirm(state)
        settlement = self._settle(state, self._shard.store_ms(now_ms))
        if settlement is None:
            self._proceed(now_ms)
        else:
            self._report = self._recorder.prepare(self._attempt.job, settlement)
            self._channel.queue.append(self)

    def _settle(self, state: JobState, store_ms: int) -> Settlement | None:
        attempt = self._attempt
        run = next((run for run in state.unfinished if run.token == attempt.record.token), None)
        if run is None:
            return None  # The store will refuse the renewal.
        schedule = schedule_of(state) or attempt.job.schedule  # The job may have been edited since the run started.
        if self._renewal is None:
            until_ms = run.lease_end_ms - run.lease_ms  # The last renewal that has reached the store.
        elif attempt.ending.is_finishing:
            until_ms = latest_slot_ms(schedule, store_ms) or store_ms  # That slot can be caught up after the run.
        else:
            until_ms = store_ms + 1
        lapse = range(self._shard.store_ms(self._lapse_from_ms), until_ms)
        handler_pause = self._shard.instance.handler_pauses.get(attempt.job.source)
        return settle_lapse(state, schedule, lapse, store_ms, handler_pause)

    def _on_written(self, report: Report, updated: bool, now_ms: int) -> None:
        self._report = None
        if not updated:
            self._channel.queue.append(self)  # Read the job again.
            return
        self._has_settled = True
        self._recorder.report(report)
        self._proceed(now_ms)

    def _proceed(self, now_ms: int) -> None:
        if self._renewal is not None:
            self._check_from_ms = now_ms + self._attempt.record.lease_ms  # Only another lapse holds it up again.
            self._channel.queue.append(self)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        if self._report is not None:
            self._recorder.doubt(self._report)
            self._report = None
        is_outage = error.job is None or self._channel.is_down
        if self._is_settling and not is_outage:
            self._proceed(now_ms)  # A locked or malformed record must not cost the attempt its run.
        elif self._renewal is not None:
            self._renewal.on_error(error, now_ms)
        else:
            self._channel.queue.append(self)
