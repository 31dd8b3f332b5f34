"""Lists the slots that came due during a lapse: a freeze or an outage that outlasted the lease of an attempt.

The attempt may still renew or release that lease (rules 2 and 4). Its record then looks as if it had held the lease
throughout, and the slots would count as overlaps. Only the runner knows better, so it settles them first.
"""

from __future__ import annotations

import abc
from typing import Any

from leaselib._core.io.outbox import Channel, PendingRequest
from leaselib._core.jobs.skip_recorder import Recorder, Report
from leaselib._core.shard import ShardState
from leaselib._core.state.attempt import ActiveAttempt
from leaselib._model.records import JobState, Record
from leaselib._model.requests import AnyRequest, GetJobStates
from leaselib._model.settling import Settlement, settle_lapse
from leaselib._model.slots import latest_slot_ms, schedule_of
from leaselib.errors import StoreError
from leaselib.schedules import Schedule


class Lapses:
    """Creates the requests that record the lapses of one shard's attempts."""

    def __init__(self, shard: ShardState, recorder: Recorder) -> None:
        self._shard = shard
        self._recorder = recorder

    def guard(self, attempt: ActiveAttempt, channel: Channel, renewal: PendingRequest[Any]) -> PendingRequest[Any]:
        """Return the request to queue on a channel in place of a heartbeat or a release."""
        return _GuardedRenewal(self._shard, self._recorder, attempt, channel, renewal)

    def check(self, attempt: ActiveAttempt) -> None:
        """Look for a lapse before a renewal that was sent earlier, and that the store may have executed late."""
        self._shard.outbox.send(_LateRenewalCheck(self._shard, self._recorder, attempt, self._shard.health.main))


class _Recording(PendingRequest[Any]):
    """Reads the job, and then stores the settlement if there is one. After a conflict, it reads the job again."""

    def __init__(self, shard: ShardState, recorder: Recorder, attempt: ActiveAttempt, channel: Channel) -> None:
        self._shard = shard
        self._recorder = recorder
        self._attempt = attempt
        self._channel = channel
        self._lapse_from_ms = attempt.lapse_from_ms
        self._can_hide_slots = attempt.job.options.overlap == "skip" and shard.instance.keeps_metadata
        self._report: Report | None = None  # Set between the read and the response to the update.

    @abc.abstractmethod
    def _lapse_end_ms(self, run: Record, schedule: Schedule, store_ms: int) -> int:
        """Return the store time before which slots are settled."""

    def _on_done(self, now_ms: int, *, has_settled: bool) -> None:
        """Continue after the last step."""

    def _next_step(self) -> AnyRequest:
        self.uses_metadata_table = self._report is not None
        return GetJobStates((self._attempt.job.name,), counted=1) if self._report is None else self._report.request()

    def on_response(self, response: Any, sent_ms: int, now_ms: int) -> None:
        report, self._report = self._report, None
        if report is None:
            self._on_state(response[0], now_ms)
        elif response:
            self._recorder.report(report)
            self._on_done(now_ms, has_settled=True)
        else:
            self._channel.queue.append(self)

    def _on_state(self, state: JobState | StoreError, now_ms: int) -> None:
        if isinstance(state, StoreError):
            self.on_error(state, now_ms)
            return
        self._recorder.confirm(state)
        try:
            settlement = self._settle(state, self._shard.store_ms(now_ms))
        except Exception as error:  # A custom schedule that raises must not hold up a renewal.
            self._shard.effects.report_error(f"Cannot list the lost slots of job {state.job!r}.", error)
            settlement = None
        if settlement is None:
            self._on_done(now_ms, has_settled=False)
        else:
            self._report = self._recorder.prepare(self._attempt.job, settlement)
            self._channel.queue.append(self)

    def _settle(self, state: JobState, store_ms: int) -> Settlement | None:
        attempt = self._attempt
        run = next((run for run in state.unfinished if run.token == attempt.record.token), None)
        if run is None:
            return None  # The run has ended or has been taken over, so the store refuses a renewal.
        schedule = schedule_of(state) or attempt.job.schedule
        lapse = range(self._shard.store_ms(self._lapse_from_ms), self._lapse_end_ms(run, schedule, store_ms))
        handler_pause = self._shard.instance.handler_pauses.get(attempt.job.source)
        return settle_lapse(state, schedule, lapse, store_ms, handler_pause)

    def _note_error(self, error: StoreError) -> bool:
        """Go back to the first step. Return whether the error is an outage, rather than one of this job."""
        if self._report is not None:
            self._recorder.doubt(self._report)
            self._report = None
        return error.job is None or self._channel.is_down


class _LateRenewalCheck(_Recording):
    """Settles the slots up to the last renewal that the store has. It waits out an outage."""

    def _lapse_end_ms(self, run: Record, schedule: Schedule, store_ms: int) -> int:
        return run.lease_end_ms - run.lease_ms

    def build(self, now_ms: int) -> AnyRequest | None:
        return self._next_step() if self._can_hide_slots and not self._shard.stopping else None

    def on_error(self, error: StoreError, now_ms: int) -> None:
        if self._note_error(error):
            self._channel.queue.append(self)


class _GuardedRenewal(_Recording):
    """Sends a renewal at once or, after a lapse, in up to three steps: read the job, settle its slots, renew.

    Only the read shows whether a slot has come due, because the job may have been edited since the run started. All
    steps use the renewal's channel, because the other one may still be down.

    Once the latest slot has been given up for it, the renewal is sent even if the attempt has closed meanwhile.
    Otherwise the run would be too old for a takeover, and the job would do nothing until its next slot.
    """

    def __init__(
        self,
        shard: ShardState,
        recorder: Recorder,
        attempt: ActiveAttempt,
        channel: Channel,
        renewal: PendingRequest[Any],
    ) -> None:
        super().__init__(shard, recorder, attempt, channel)
        self.timeout_ms = renewal.timeout_ms
        self._renewal = renewal
        self._check_from_ms = self._lapse_from_ms
        self._held: AnyRequest | None = None  # The renewal, while a step of the recording is sent in its place.
        self._owed: AnyRequest | None = None  # The renewal, once slots have been given up for it.

    def _lapse_end_ms(self, run: Record, schedule: Schedule, store_ms: int) -> int:
        if self._attempt.ending.is_finishing:
            return latest_slot_ms(schedule, store_ms) or store_ms  # That slot can be caught up after the run.
        return store_ms + 1

    def build(self, now_ms: int) -> AnyRequest | None:
        request = self._renewal.build(now_ms) or (None if self._shard.stopping else self._owed)
        if request is not None and self._can_hide_slots and now_ms >= self._check_from_ms:
            self._held = request
            return self._next_step()
        self._held = None
        self.uses_metadata_table = False
        return request

    def _on_done(self, now_ms: int, *, has_settled: bool) -> None:
        if has_settled:
            self._owed = self._held
        self._check_from_ms = now_ms + self._attempt.record.lease_ms  # Only another lapse holds it up again.
        self._channel.queue.append(self)

    def on_response(self, response: Any, sent_ms: int, now_ms: int) -> None:
        if self._held is None:
            self._renewal.on_response(response, sent_ms, now_ms)
        else:
            super().on_response(response, sent_ms, now_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        if self._held is None or self._note_error(error):
            self._renewal.on_error(error, now_ms)  # Its retry gets a new guard.
        else:
            self._on_done(now_ms, has_settled=False)  # A locked or malformed record must not cost the attempt its run.
