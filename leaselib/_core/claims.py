"""Decides which of the due claims are sent, deferred or skipped."""

from __future__ import annotations

from collections import deque

from leaselib._core.claim_outcomes import PREDATES_RESET, ClaimOutcomes
from leaselib._core.leases import BLOCKED
from leaselib._core.manual_runs import find_displaced_slot, next_manual_slot_ms
from leaselib._core.outbox import Batch, PendingRequest
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim, ScheduledJob
from leaselib._core.timetable import Timetable
from leaselib._model import rules
from leaselib._model.enums import SkipReason
from leaselib._model.records import ClaimRequest, ClaimResponse, JobState
from leaselib._model.requests import GetJobStates
from leaselib._model.run_input import RunInput
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError

SLOT_IS_DUE = "A scheduled run is about to start."
NEXT_SLOT_DUE = "Not caught up, because the next slot is due."


class Claims:
    """Pairs due claims with free workers.

    Attributes:
        deferred_until_ms: When the last slot that was deferred after an outage becomes ready.
    """

    def __init__(self, shard: Shard, timetable: Timetable, outcomes: ClaimOutcomes) -> None:
        self._shard = shard
        self._timetable = timetable
        self._outcomes = outcomes
        self._outbox = shard.outbox
        self._capacity = shard.instance.capacity
        self._reserved: deque[PendingClaim] = deque()  # Claims from run_now, which already have a worker.
        self._busy_check_due_ms: int | None = None
        self.deferred_until_ms: int | None = None

    def can_send(self) -> bool:
        """Return whether a claim is ready and has a worker available."""
        return self._next_reserved() is not None or bool(self._outbox.ready_claims and self._capacity.free)

    def _next_reserved(self) -> PendingClaim | None:
        """Return the first claim from `run_now` whose job is loaded, so that its due slot is known."""
        for claim in self._reserved:
            if not claim.job.is_loading:
                return claim
        return None

    def tick(self, now_ms: int) -> None:
        """Process expired claim timers, and skip the slots that have waited too long for a worker."""
        while (claim := self._outbox.claim_timers.pop_due(now_ms)) is not None:
            if not claim.withdrawn and claim.due_ms is not None and claim.due_ms <= now_ms:
                self._on_timer(claim, now_ms - claim.due_ms, now_ms)
        check_is_due = self._busy_check_due_ms is None or now_ms >= self._busy_check_due_ms
        if check_is_due and self._outbox.ready_claims and not self._capacity.free:
            self._busy_check_due_ms = now_ms + self._shard.timing.poll_interval_ms
            self._skip_late_slots(now_ms)

    def _on_timer(self, claim: PendingClaim, late_ms: int, now_ms: int) -> None:
        was_suspended = late_ms > claim.job.options.heartbeat_ms
        if was_suspended and claim.is_takeover and not claim.deferred:
            # The runner may have been suspended together with this process. Let it renew first.
            claim.deferred = True
            self._shard.claim_after_backup_delay(claim, now_ms)
        else:
            claim.due_ms = None
            self._outbox.ready_claims.append(claim)

    def _skip_late_slots(self, now_ms: int) -> None:
        store_ms = self._shard.store_ms(now_ms)
        late = []
        for claim in self._outbox.ready_claims:
            if claim is claim.job.next_claim and not claim.unconfirmed and self._timetable.is_late(claim, store_ms):
                if claim.job.stored is None:
                    self._timetable.advance(claim, store_ms, now_ms)
                    late.append(claim)
                else:
                    self._timetable.reload(claim.job, now_ms)
        self._outbox.ready_claims = deque(claim for claim in self._outbox.ready_claims if not claim.withdrawn)
        if late:
            self._outbox.send(BusySlotCheck(self._shard, late))

    def run_now(self, job: ScheduledJob, now_ms: int) -> PendingClaim:
        """Queue a manual claim. Its worker is reserved here, so that the caller never waits for a handler.

        If no worker is free, the caller may ask another instance, and calls `report_busy` if that fails too.
        """
        shard = self._shard
        claim = PendingClaim(job=job, slot_ms=shard.store_ms(now_ms), reason="manual")
        if shard.health.main.is_down:
            self._outcomes.resolve_manual(claim, StoreError(str(shard.health.error), transient=True), now_ms)
            return claim
        if not shard.stopping:
            claim.reservation = self._capacity.reserve()
        if claim.reservation is None:
            self._outcomes.resolve_manual(claim, "busy", now_ms)
        else:
            self._reserved.append(claim)
        return claim

    def fail_manual_claims(self, error: StoreError, now_ms: int) -> None:
        """Resolve all unsent manual claims with an error."""
        queued = [*self._reserved, *self._outbox.ready_claims]
        self._reserved.clear()
        self._outbox.ready_claims.clear()
        for claim in queued:
            if claim.reason == "manual":
                self._outcomes.resolve_manual(claim, error, now_ms)
            else:
                self._outbox.ready_claims.append(claim)

    def on_outage(self, error: StoreError, now_ms: int) -> None:
        """Fail the manual claims. If only this shard is down, report that for each job that is kept waiting."""
        self.fail_manual_claims(error, now_ms)
        if error.job is None:
            return
        for claim in self._outbox.ready_claims:
            if not claim.withdrawn:
                self._shard.health.record_job_error(claim.job, claim.error_scope, error, claim.slot_ms)

    def on_exception(self, claim: PendingClaim, error: Exception, now_ms: int) -> None:
        """Recover from an exception in the handling of a claim's response."""
        if claim.token in self._shard.attempts:
            # The run was won. A resend would win it again and start it twice.
            self._timetable.suspend(claim.job, error, now_ms)
            return
        message = f"Cannot process the response to a claim: {type(error).__name__}."
        self._outcomes.on_error(claim, StoreError(message, transient=True, job=claim.job.name), now_ms)

    def add_next(self, batch: Batch, now_ms: int) -> bool:
        """Add one claim to the batch. Return False if none can be sent."""
        while (claim := self._take_next(now_ms)) is not None:
            try:
                if self._should_send(claim, now_ms):
                    batch.add(SentClaim(self._outcomes, claim, self._build_request(claim)))
                    return True
            except Exception as error:
                self._timetable.suspend(claim.job, error, now_ms)
            claim.release_worker()
        return False

    def _take_next(self, now_ms: int) -> PendingClaim | None:
        """Return the next ready claim, with a worker reserved for it."""
        claim = self._next_reserved()
        if claim is not None:
            self._reserved.remove(claim)
        elif self._outbox.ready_claims and (reservation := self._capacity.reserve()) is not None:
            claim = self._outbox.ready_claims.popleft()
            claim.reservation = reservation
        if claim is None or claim.reason != "manual":
            return claim
        if not claim.has_fixed_slot:
            claim.slot_ms = next_manual_slot_ms(claim.job, self._shard.store_ms(now_ms))
        return self._let_due_slot_go_first(claim, now_ms) or claim

    def _let_due_slot_go_first(self, manual: PendingClaim, now_ms: int) -> PendingClaim | None:
        """If a slot is waiting out its jitter, return its claim and put the manual claim back at the front."""
        slot = None if manual.yielded or manual.withdrawn else find_displaced_slot(manual)
        if slot is None or slot.token is not None or self._shard.instance.is_blocked(manual.job):
            return None
        slot = self._timetable.replace_claim(slot, now_ms)  # This cancels its timer.
        slot.reservation = self._capacity.reserve()
        manual.yielded = True
        if slot.reservation is None:
            slot.reservation = manual.reservation
            manual.reservation = None
            self._refuse_manual(manual, now_ms)
        else:
            self._reserved.appendleft(manual)
        return slot

    def _refuse_manual(self, claim: PendingClaim, now_ms: int) -> None:
        """Refuse a manual claim in favor of a due slot."""
        if claim.request_id is None:
            self._shard.emit_skip(claim, "overlap", SLOT_IS_DUE)
        self._outcomes.resolve_manual(claim, "overlap", now_ms)

    def _should_send(self, claim: PendingClaim, now_ms: int) -> bool:
        """Return whether to send a claim now. If not, the claim has been skipped, replaced or deferred."""
        if claim.withdrawn:
            return False
        if claim is claim.job.next_claim:
            admitted = self._admit_slot(claim, now_ms)
        elif claim.is_takeover:
            admitted = self._admit_takeover(claim, now_ms)
        else:
            admitted = self._admit_manual(claim, now_ms)
        return admitted and not self._defer_after_outage(claim, now_ms)

    def _admit_slot(self, claim: PendingClaim, now_ms: int) -> bool:
        store_ms = self._shard.store_ms(now_ms)
        is_late = self._timetable.is_late(claim, store_ms)
        if claim.unconfirmed:
            if is_late:
                self._outbox.ready_claims.appendleft(self._timetable.replace_claim(claim, now_ms))
            return not is_late
        if is_late and not self._timetable.catch_up(claim, now_ms):
            return False
        skip = self._find_skip_reason(claim, store_ms)
        if skip is None:
            return True
        if claim.is_one_off:
            self._shard.claim_after_backup_delay(claim, now_ms)
            return False
        self._shard.emit_skip(claim, *skip)
        self._timetable.advance(claim, store_ms, now_ms)
        return False

    def _find_skip_reason(self, claim: PendingClaim, store_ms: int) -> tuple[SkipReason, str] | None:
        job = claim.job
        if job.stored is None and self._shard.health.predates_reset(job.name, claim.slot_ms):
            return "missed", PREDATES_RESET
        if self._timetable.would_block_next_slot(claim, store_ms):
            return "missed", NEXT_SLOT_DUE
        if self._shard.instance.is_blocked(job):
            return "busy", BLOCKED
        for takeover in job.takeovers.values():
            if claim.slot_ms in takeover.overlapped_ms:
                slot = from_ms(takeover.slot_ms).isoformat()
                return "overlap", f"The run of {slot} was still running when this slot was due."
        return None

    def _admit_takeover(self, claim: PendingClaim, now_ms: int) -> bool:
        if self._shard.instance.is_blocked(claim.job):
            self._shard.claim_after_backup_delay(claim, now_ms)
            return False
        return True

    def _admit_manual(self, claim: PendingClaim, now_ms: int) -> bool:
        if claim.request_deadline_ms is not None:
            expired = self._shard.store_ms(now_ms) > claim.request_deadline_ms
            if expired or claim.job.removed:
                claim.job.run_requests.pop(claim.request_id or "", None)
                return False
        if self._shard.instance.is_blocked(claim.job):
            if claim.has_fixed_slot:
                self._shard.emit_skip(claim, "busy", BLOCKED)
            self._outcomes.resolve_manual(claim, "busy", now_ms)
            return False
        if find_displaced_slot(claim) is not None:
            self._refuse_manual(claim, now_ms)
            return False
        if not claim.has_fixed_slot:
            claim.job.last_manual_slot_ms = claim.slot_ms
        return True

    def _defer_after_outage(self, claim: PendingClaim, now_ms: int) -> bool:
        """Hold a claim back until runners have had time to renew their leases. Return whether it was held back.

        A long outage expires the leases of healthy runners, and any claim would take over or supersede their runs.
        A new run need not wait once the store has confirmed that its job has no runner.
        """
        shard = self._shard
        job = claim.job
        recovered_ms = shard.health.recovered_ms
        if recovered_ms is None or not shard.health.leases_in_doubt(job.options, now_ms):
            return False
        if not claim.is_takeover:
            if job.seen_idle_ms is not None and job.seen_idle_ms >= recovered_ms:
                return False
            if claim.reason == "manual":
                self._outcomes.resolve_manual(claim, "busy", now_ms)
                return True
            shard.mark_stale([job.name])

        due_ms = recovered_ms + shard.backup_delay_ms(job.options.heartbeat_ms)
        if due_ms <= now_ms:
            return False
        if not claim.is_takeover and (self.deferred_until_ms is None or due_ms > self.deferred_until_ms):
            self.deferred_until_ms = due_ms
        claim.deferred = True
        self._outbox.claim_at(claim, due_ms)
        return True

    def _build_request(self, claim: PendingClaim) -> ClaimRequest:
        job = claim.job
        options = job.options
        if claim.token is None:
            claim.token = self._shard.random.token()
        is_next_slot = claim is job.next_claim
        definition = None if job.stored is None else job.stored.definition
        needs_input = not claim.is_takeover and (definition is not None or claim.rerun_of_ms is not None)
        return ClaimRequest(
            job=job.name,
            slot_ms=claim.slot_ms,
            token=claim.token,
            runner=self._shard.instance.runner,
            lease_ms=options.lease_ms,
            max_attempts=options.max_attempts,
            overlap=options.overlap,
            max_late_ms=self._timetable.max_late_ms(claim),
            keep_ms=options.keep_ms,
            history_size=options.history_size,
            reason=claim.reason,
            takeover_of=claim.takeover_of,
            local=job.schedule.local(claim.slot_ms) if is_next_slot else None,
            schedule=job.schedule_text,
            overridden=job.schedule is not job.code_schedule,
            sets_due=is_next_slot,
            next_slot_ms=job.following_slot_ms if is_next_slot else None,
            version=None if job.stored is None else job.stored.version,
            request_id=claim.request_id,
            run_input=RunInput(claim.rerun_of_ms, definition).encode() if needs_input else None,
        )


class SentClaim(PendingRequest[ClaimResponse]):
    """One send of a claim."""

    def __init__(self, outcomes: ClaimOutcomes, claim: PendingClaim, request: ClaimRequest) -> None:
        self.timeout_ms = claim.job.options.call_timeout_ms
        self._outcomes = outcomes
        self.claim = claim
        self._request = request

    def build(self, now_ms: int) -> ClaimRequest:
        return self._request

    def on_response(self, response: ClaimResponse, sent_ms: int, now_ms: int) -> None:
        self._outcomes.on_response(self.claim, response, sent_ms, now_ms)

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self._outcomes.on_error(self.claim, error, now_ms)


class BusySlotCheck(PendingRequest[list[JobState | StoreError]]):
    """Reports the slots that found no free worker as skipped, unless another instance has run them."""

    def __init__(self, shard: Shard, claims: list[PendingClaim]) -> None:
        self._shard = shard
        self._claims = claims

    def build(self, now_ms: int) -> GetJobStates:
        return GetJobStates(jobs=tuple(claim.job.name for claim in self._claims), counted=1)

    def on_response(self, response: list[JobState | StoreError], sent_ms: int, now_ms: int) -> None:
        horizon_ms = rules.horizon_ms(self._shard.store_ms(now_ms))
        for claim, state in zip(self._claims, response, strict=True):
            if isinstance(state, StoreError) or not _has_scheduled_run(state, claim.slot_ms, horizon_ms):
                self._shard.emit_skip(claim, "busy")

    def on_error(self, error: StoreError, now_ms: int) -> None:
        self._shard.outbox.retry(self, error, now_ms)


def _has_scheduled_run(state: JobState, first_ms: int, last_ms: int) -> bool:
    runs = [run for run in (state.newest, *state.unfinished) if run is not None]
    return any(run.reason != "manual" and first_ms <= run.slot_ms <= last_ms for run in runs)
