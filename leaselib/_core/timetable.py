"""Which slot of each job is claimed next, and what happens to missed slots.

A job has one slot at a time: `job.next_claim`. Schedules can be user code, so every loop over jobs catches exceptions
per job and passes them to `Timetable.suspend`.
"""

from __future__ import annotations

import operator
from collections.abc import Collection

from leaselib._core.outbox import TimerQueue
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim, ScheduledJob
from leaselib._core.timing import earliest, is_due
from leaselib._model import rules
from leaselib._model.enums import Reason
from leaselib._model.metadata import ScheduleOverride
from leaselib.errors import ConfigurationError
from leaselib.schedules import Schedule, parse_schedule

MAX_MISSED_COUNT = 1_000
"""Missed slots are counted up to this limit, so that a clock step of years costs no more than one of minutes."""
NOMINAL_GAP_MS = 10_000
"""The gap between slots from which jitter is derived when no following slot applies."""


def next_slot_ms(job: ScheduledJob, after_ms: int) -> int | None:
    """Return the job's next slot. Reject a result that would corrupt the queue or repeat a slot forever."""
    slot_ms = job.schedule.next_ms(after_ms)
    if slot_ms is None:
        return None
    if slot_ms <= after_ms:
        raise ValueError(f"Schedule.next_ms({after_ms}) must return a later time, got {slot_ms}.")
    return operator.index(slot_ms)


def latest_slot_ms(job: ScheduledJob, at_ms: int) -> int | None:
    """Return the job's last slot at or before a time. Reject a result that is not an integer."""
    slot_ms = job.schedule.latest_ms(at_ms)
    return None if slot_ms is None else operator.index(slot_ms)


class _UnreadableSchedule(Schedule):
    """Stands in for an override that this instance cannot parse. It has no slots."""

    def next_ms(self, after_ms: int) -> None:
        return None

    def latest_ms(self, at_ms: int) -> None:
        return None

    def count_ms(self, first_ms: int, last_ms: int, limit: int) -> int:
        return 0

    def describe(self) -> str:
        return "unreadable"


class Timetable:
    """Queues a claim for each slot when the slot is due."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._slots: TimerQueue[PendingClaim] = TimerQueue()  # On the store's clock.
        self._suspended: TimerQueue[str] = TimerQueue()

    def due_ms(self, now_ms: int) -> int | None:
        """Return when `tick` must be called."""
        slot_due_ms = self._slots.due_ms()
        if slot_due_ms is not None:
            slot_due_ms += now_ms - self._shard.store_ms(now_ms)
        return earliest(slot_due_ms, self._suspended.due_ms())

    def tick(self, now_ms: int) -> None:
        """Make the claims of due slots ready, and restart suspended jobs."""
        store_ms = self._shard.store_ms(now_ms)
        while (claim := self._slots.pop_due(store_ms)) is not None:
            if claim.withdrawn:
                continue
            try:
                if not self.is_late(claim, store_ms) or self.catch_up(claim, now_ms):
                    self._shard.outbox.ready_claims.append(claim)
            except Exception as error:
                self.suspend(claim.job, error, now_ms)
        while (name := self._suspended.pop_due(now_ms)) is not None:
            self._shard.mark_stale([name])

    def waiting_for_jitter(self, limit: int, now_ms: int) -> list[PendingClaim]:
        """Return those of the next `limit` claims to become ready whose slots are already due."""
        store_ms = self._shard.store_ms(now_ms)
        return [claim for claim in self._slots.peek(limit, lambda claim: claim.withdrawn) if claim.slot_ms <= store_ms]

    def start(self, job: ScheduledJob, unfinished_slots: Collection[int], settled_ms: int, now_ms: int) -> None:
        """Choose a job's first slot: the latest one if it was missed recently, otherwise the next one.

        Slots up to `settled_ms` were skipped on purpose and do not count as missed.
        """
        store_ms = self._shard.store_ms(now_ms)
        latest_ms = latest_slot_ms(job, store_ms)
        if job.resume_from_ms is not None:
            settled_ms = max(settled_ms, job.resume_from_ms - 1)
        if latest_ms is None or latest_ms <= settled_ms or latest_ms in unfinished_slots:
            self._plan(job, next_slot_ms(job, store_ms), now_ms)
        elif job.resume_from_ms is not None:
            self._plan(job, latest_ms, now_ms)
        elif store_ms - latest_ms < job.options.catch_up_ms:
            self._plan(job, latest_ms, now_ms, reason="catch-up", jitter_from_ms=store_ms)
        else:
            self._plan(job, next_slot_ms(job, store_ms), now_ms)
        job.started = True
        job.resume_from_ms = None

    def plan_stored(self, job: ScheduledJob, slot_ms: int | None, now_ms: int) -> None:
        """Make a slot the next one of a stored job, unless it already is."""
        store_ms = self._shard.store_ms(now_ms)
        claim = job.next_claim
        if claim is not None and claim.slot_ms == slot_ms and not self.is_late(claim, store_ms):
            return
        has_limit = job.stored is not None and not job.stored.runs_however_late
        is_catch_up = has_limit and slot_ms is not None and store_ms - slot_ms > job.options.max_late_ms
        self._plan(job, slot_ms, now_ms, reason="catch-up" if is_catch_up else "scheduled")

    def advance(self, claim: PendingClaim, store_ms: int, now_ms: int) -> None:
        """Move on from a slot that has been claimed or skipped."""
        job = claim.job
        clock_was_set_back = claim.slot_ms > rules.horizon_ms(store_ms)
        try:
            slot_ms = next_slot_ms(job, store_ms) if clock_was_set_back else job.following_slot_ms
            self._plan(job, slot_ms, now_ms)
        except Exception as error:
            self.suspend(job, error, now_ms)
        else:
            job.retry_delay_ms = None

    def replace_claim(self, claim: PendingClaim, now_ms: int) -> PendingClaim:
        """Withdraw a slot's claim and return a new claim for the same slot."""
        self._shard.outbox.withdraw(claim, now_ms)
        claim.job.next_claim = PendingClaim(job=claim.job, slot_ms=claim.slot_ms, reason=claim.reason)
        return claim.job.next_claim

    def _plan(
        self,
        job: ScheduledJob,
        slot_ms: int | None,
        now_ms: int,
        *,
        reason: Reason = "scheduled",
        jitter_from_ms: int | None = None,
    ) -> None:
        """Make a slot the job's next one. Its claim becomes ready after a random jitter."""
        self._withdraw_next_claim(job, now_ms)
        if slot_ms is None or job.removed or self._shard.stopping:
            return
        job.next_claim = PendingClaim(job=job, slot_ms=slot_ms, reason=reason)
        job.following_slot_ms = next_slot_ms(job, slot_ms)
        gap_ms = NOMINAL_GAP_MS if job.following_slot_ms is None else job.following_slot_ms - slot_ms
        due_ms = slot_ms if jitter_from_ms is None else max(slot_ms, jitter_from_ms)
        if max_jitter_ms := job.options.jitter(gap_ms):
            due_ms += round(self._shard.random.uniform(0, max_jitter_ms))
        self._slots.push(job.next_claim, due_ms)

    def _withdraw_next_claim(self, job: ScheduledJob, now_ms: int) -> None:
        if job.next_claim is not None:
            self._shard.outbox.withdraw(job.next_claim, now_ms)
            job.next_claim = None

    def remove(self, job: ScheduledJob, now_ms: int) -> None:
        """Stop planning slots for a job."""
        self._withdraw_next_claim(job, now_ms)
        if len(self._slots) > 2 * len(self._shard.jobs):
            # A withdrawn claim would keep its job and handler in memory until its slot is due.
            self._slots.discard_if(lambda claim: claim.withdrawn)

    def stop(self, now_ms: int) -> None:
        """Stop planning slots for all jobs."""
        for job in self._shard.jobs.values():
            self._withdraw_next_claim(job, now_ms)
        self._slots.pop_all()
        self._suspended.pop_all()

    def suspend(self, job: ScheduledJob, error: Exception, now_ms: int) -> None:
        """Report an exception that concerns one job, and restart the job after a growing delay."""
        timing = self._shard.timing
        if job.started:
            unclaimed_ms = None if job.next_claim is None else job.next_claim.slot_ms
            job.resume_from_ms = earliest(unclaimed_ms, self._shard.store_ms(now_ms) + 1)
        job.started = False
        self._withdraw_next_claim(job, now_ms)

        delay_ms = timing.min_job_retry_ms if job.retry_delay_ms is None else 2 * job.retry_delay_ms
        job.retry_delay_ms = min(delay_ms, timing.max_job_retry_ms)
        # A periodic refresh can fail while a retry is planned. Keep a single retry per job.
        self._suspended.discard_if(lambda name: name == job.name)
        self._suspended.push(job.name, now_ms + job.retry_delay_ms)
        message = f"Cannot schedule job {job.name!r}; check its schedule. Retrying in {job.retry_delay_ms / 1000:g} s."
        self._shard.effects.report_error(message, error)

    def max_late_ms(self, claim: PendingClaim) -> int:
        """Return how long after its slot a claim may be sent. Being deferred does not make a claim late."""
        options = claim.job.options
        if claim.job.stored is not None and claim.job.stored.runs_however_late:
            return rules.MAX_TIME_MS - rules.MIN_TIME_MS
        if claim.request_deadline_ms is not None:
            return max(options.max_late_ms, claim.request_deadline_ms - claim.slot_ms)
        allowed_ms = options.catch_up_ms if claim.reason == "catch-up" else options.max_late_ms
        if claim.deferred:
            allowed_ms += 2 * options.heartbeat_ms + self._shard.timing.deferred_claim_slack_ms
        return allowed_ms

    def is_late(self, claim: PendingClaim, store_ms: int) -> bool:
        """Return whether it is too late to send a claim as it is."""
        job = claim.job
        if job.stored is not None and claim.reason == "catch-up" and is_due(job.following_slot_ms, store_ms):
            return True  # The slot was missed. Reloading the job records that, so that it is reported only once.
        return store_ms - claim.slot_ms > self.max_late_ms(claim)

    def catch_up(self, claim: PendingClaim, now_ms: int) -> bool:
        """Handle a claim that a stall, an outage or a clock step has made late. Return whether to send it anyway.

        Only the latest missed slot runs, and only if it is recent enough. The others are reported in one `skip`.
        """
        job = claim.job
        if job.stored is not None:
            self.reload(job, now_ms)
            return False
        store_ms = self._shard.store_ms(now_ms)
        latest_ms = latest_slot_ms(job, store_ms)
        if latest_ms is None or latest_ms < claim.slot_ms:
            latest_ms = claim.slot_ms
        on_time = store_ms - latest_ms <= job.options.max_late_ms
        runs_latest = on_time or store_ms - latest_ms < job.options.catch_up_ms

        missed = job.schedule.count_ms(claim.slot_ms, latest_ms, MAX_MISSED_COUNT)
        if runs_latest:
            missed -= 1
        if missed:
            self._shard.emit_skip(claim, "missed", count=missed)

        if not runs_latest:
            self._plan(job, next_slot_ms(job, max(latest_ms, store_ms)), now_ms)
            return False
        reason: Reason = "scheduled" if on_time else "catch-up"
        if latest_ms != claim.slot_ms:
            self._plan(job, latest_ms, now_ms, reason=reason, jitter_from_ms=store_ms)
            return False
        claim.reason = reason
        return True

    def reload(self, job: ScheduledJob, now_ms: int) -> None:
        """Drop a stored job's late slot, and plan again from its record, which shows whether the slot was missed."""
        self._withdraw_next_claim(job, now_ms)
        self._shard.mark_stale([job.name])

    def would_block_next_slot(self, claim: PendingClaim, store_ms: int) -> bool:
        """Return whether the claim is a catch-up and the job's next slot is due, or nearly due."""
        following_ms = claim.job.following_slot_ms
        if claim.reason != "catch-up" or following_ms is None:
            return False
        half_gap_ms = (following_ms - claim.slot_ms) // 2
        return following_ms - store_ms < min(self._shard.timing.catch_up_cutoff_ms, half_gap_ms)

    def rewind(self, now_ms: int) -> None:
        """Plan earlier slots again after the store's clock was set back. The store refuses those that already ran."""
        for job in self._shard.jobs.values():
            claim = job.next_claim
            already_sent = claim is not None and claim.token is not None
            if already_sent or not job.started or job.stored is not None:
                continue
            try:
                slot_ms = next_slot_ms(job, self._shard.store_ms(now_ms))
                if slot_ms is not None and (claim is None or slot_ms < claim.slot_ms):
                    self._plan(job, slot_ms, now_ms)
            except Exception as error:
                self.suspend(job, error, now_ms)

    def apply_override(self, job: ScheduledJob, override: ScheduleOverride | None, now_ms: int) -> None:
        """Switch to the schedule that an operator has set, or back to the one defined in code."""
        text = None if override is None else override.schedule
        if text == job.schedule_text or (text is None and job.schedule is job.code_schedule):
            return
        self._switch_schedule(job, text, None if override is None else override.actor)
        if not job.started:
            return
        store_ms = self._shard.store_ms(now_ms)
        latest_ms = latest_slot_ms(job, store_ms)
        due_since_change = override is not None and latest_ms is not None and latest_ms > override.since_ms
        self._plan(job, latest_ms if due_since_change else next_slot_ms(job, store_ms), now_ms)

    def _switch_schedule(self, job: ScheduledJob, text: str | None, actor: str | None) -> None:
        code_text = job.definition["schedule"]
        job.schedule_text = text or code_text
        try:
            job.schedule = job.code_schedule if text is None else parse_schedule(text)
        except ConfigurationError as error:
            job.schedule = _UnreadableSchedule()
            change = f"This instance cannot read the schedule set by {actor}, so it does not run the job. {error}"
        else:
            cause = f"changed by {actor}" if actor else "the override is no longer in the store"
            change = f"The schedule is now {job.schedule_text} ({cause})."
        message = f"{change} The schedule defined in code is {code_text}."
        self._shard.effects.emit("rescheduled", job=job.name, error=message)
