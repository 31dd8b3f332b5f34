"""Handles claims that were won, were refused or failed."""

from __future__ import annotations

from leaselib._core.attempts import AttemptLifecycle
from leaselib._core.clock_sync import ClockSync
from leaselib._core.contention import Contention
from leaselib._core.run_requests import RETRY_MS, on_request_outcome
from leaselib._core.shard import Shard
from leaselib._core.state import ErrorScope, PendingClaim, ScheduledJob
from leaselib._core.stored_jobs import StoredJobLoader
from leaselib._core.takeover import Takeovers
from leaselib._core.timetable import Timetable
from leaselib._model.enums import SkipReason
from leaselib._model.records import ClaimResponse, Record
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError

PREDATES_RESET = "Not run: the slot was due before the store lost its data, so it may already have run."
ZONE_MISMATCH = (
    "The job already ran for this local time at a different instant, because instances have different time zone data. "
    "Update the system's data or the tzdata package on all machines; `leaselib check` shows the version in use."
)


class ClaimOutcomes:
    """Turns the result of a claim into an attempt, a takeover, an event or a retry."""

    def __init__(
        self,
        shard: Shard,
        timetable: Timetable,
        clock_sync: ClockSync,
        attempts: AttemptLifecycle,
        takeovers: Takeovers,
        stored_jobs: StoredJobLoader,
        contention: Contention,
    ) -> None:
        self._shard = shard
        self._timetable = timetable
        self._clock_sync = clock_sync
        self._attempts = attempts
        self._takeovers = takeovers
        self._stored_jobs = stored_jobs
        self._contention = contention

    def resolve_manual(self, claim: PendingClaim, outcome: str | StoreError, now_ms: int) -> None:
        """Pass the outcome of a manual claim to its caller, and free its worker unless an attempt has taken it."""
        claim.release_worker()
        if claim.request_id is not None:
            on_request_outcome(self._shard, claim, outcome, now_ms)
            return
        claim.outcome = outcome
        self._shard.effects.manual_claim_resolved(claim)

    def on_response(self, claim: PendingClaim, response: ClaimResponse, sent_ms: int, now_ms: int) -> None:
        """Handle the store's decision."""
        shard = self._shard
        job = claim.job
        claim.unconfirmed = False
        if response.job_epoch and job.stored is None:  # A stored job's definition is lost along with its runs.
            self._clock_sync.observe(response.now_ms, response.job_epoch, sent_ms, now_ms, job.name)
        else:
            self._clock_sync.observe(response.now_ms, response.epoch, sent_ms, now_ms)
        shard.health.clear_job_error(job, claim.error_scope)
        for slot_ms in response.interrupted:
            self._takeovers.forget_run(job, slot_ms)
            shard.effects.emit("interrupted", **job.event_fields(), slot_ms=slot_ms, reason="superseded")

        if response.outcome == "won" and response.record is not None:
            self._on_won(claim, response.record, sent_ms, now_ms)
        else:
            claim.release_worker()
            if not claim.withdrawn and not shard.stopping:
                self._on_refused(claim, response, now_ms)

        if claim.reason == "manual":
            self.resolve_manual(claim, response.outcome, now_ms)
        elif claim.is_one_off and response.outcome == "overlap" and job.run_requests:
            # Stay ahead of the requested runs. Their slots are later, so they would supersede this one.
            claim.token = None
            shard.outbox.claim_at(claim, now_ms + RETRY_MS)
        elif claim is job.next_claim:
            self._contention.observe(response.outcome)
            if claim.reason != "catch-up":
                shard.instance.last_claim_late_s = (response.now_ms - claim.slot_ms) / 1000
            self._timetable.advance(claim, response.now_ms, now_ms)
        if job.stored is not None:
            shard.instance.stored_runs_settled |= response.outcome in ("won", "running", "finished")
            self._stored_jobs.unload_if_idle(job, now_ms)

    def _on_won(self, claim: PendingClaim, record: Record, sent_ms: int, now_ms: int) -> None:
        shard = self._shard
        unwanted = claim.withdrawn or shard.stopping or not shard.instance.can_run(record)
        self._takeovers.forget_run(claim.job, claim.slot_ms)
        attempt = self._attempts.create(claim, record, sent_ms, now_ms)
        is_new_slot = record.attempt == 1 and record.reason != "manual" and claim.job.stored is None
        if is_new_slot and shard.health.predates_reset(record.job, record.slot_ms):
            # Record a failure. After a release, another instance would start the run.
            shard.emit_skip(claim, "missed", PREDATES_RESET)
            attempt.silent = True
            self._attempts.end(attempt, now_ms, PREDATES_RESET)
        elif record.cancel_request is not None:
            # An earlier send of this claim won, and the run was cancelled before this resend.
            attempt.cancel_message = record.cancel_request
            self._attempts.end(attempt, now_ms)
        elif unwanted:
            # As with an `AbandonedClaim`, no handler starts, so the release cannot add a start.
            attempt.abort_reason = "stopping"
            self._attempts.end(attempt, now_ms)
        else:
            shard.effects.start_attempt(attempt)

    def _on_refused(self, claim: PendingClaim, response: ClaimResponse, now_ms: int) -> None:
        outcome = response.outcome
        record = response.record
        if outcome in ("running", "gone") and record is not None:
            self._takeovers.watch(claim.job, record, now_ms, refused_claim=claim)
        elif outcome == "overlap" and record is not None and record.live(response.now_ms):
            self._on_overlap(claim, record, now_ms)
        elif outcome != "early":
            self._on_final_refusal(claim, response, now_ms)

    def _on_overlap(self, claim: PendingClaim, live_run: Record, now_ms: int) -> None:
        self._takeovers.watch(claim.job, live_run, now_ms)
        if claim.is_takeover:
            self._shard.claim_after_backup_delay(claim, now_ms)
            return
        slot = from_ms(live_run.slot_ms).isoformat()
        message = f"The run of {slot} is still running (attempt {live_run.attempt} on {live_run.runner})."
        self._report_skip(claim, "overlap", message)

    def _report_skip(self, claim: PendingClaim, reason: SkipReason, message: str | None = None) -> None:
        """Emit a skip, unless the refused work stays in the store and is claimed again."""
        waits = claim.request_id is not None or (claim.is_one_off and reason in ("overlap", "paused", "late"))
        if not waits:
            self._shard.emit_skip(claim, reason, message)

    def _on_final_refusal(self, claim: PendingClaim, response: ClaimResponse, now_ms: int) -> None:
        """Handle a run that has ended or will never start."""
        shard = self._shard
        job = claim.job
        outcome = response.outcome
        record = response.record
        self._takeovers.forget_run(job, claim.slot_ms)
        if outcome in ("overlap", "repeated") and record is not None:
            # The record is an earlier, unfinished run. This slot does not replace it, so it must continue.
            self._takeovers.watch(job, record, now_ms, due_ms=now_ms)

        if outcome == "finished":
            self._takeovers.drop_superseded(job, claim.slot_ms)
        elif outcome == "interrupted" and record is not None:
            self._report_closed_run(job, record)
        elif outcome == "repeated":
            shard.emit_skip(claim, outcome, None if shard.instance.zone_mismatch_reported else ZONE_MISMATCH)
            shard.instance.zone_mismatch_reported = True
        elif outcome in ("superseded", "late", "paused") and not claim.is_takeover:
            self._report_skip(claim, outcome)
        elif outcome == "rescheduled":
            shard.mark_stale([job.name])

    def _report_closed_run(self, job: ScheduledJob, record: Record) -> None:
        """Report a dead run that the claim closed instead of taking it over."""
        if record.status == "failed":
            self._shard.effects.emit("failed", record, reason="cancelled", error=record.error)
            return
        self._shard.effects.emit(
            "interrupted",
            **job.event_fields(),
            slot_ms=record.slot_ms,
            attempt=record.attempt,
            reason="max_attempts" if record.error == "max_attempts" else "superseded",
        )

    def on_error(self, claim: PendingClaim, error: StoreError, now_ms: int) -> None:
        """Resend a failed claim with the same token, or withdraw it if it is no longer wanted."""
        shard = self._shard
        claim.release_worker()
        claim.unconfirmed = True
        if claim.reason == "manual":
            self.resolve_manual(claim, error, now_ms)
            shard.outbox.withdraw(claim, now_ms)
        elif claim.withdrawn or shard.stopping:
            shard.outbox.withdraw(claim, now_ms)
        elif error.job is not None:
            self._on_job_error(claim, error, now_ms)
        elif claim.is_takeover:
            shard.claim_after_backup_delay(claim, now_ms)
        else:
            shard.outbox.ready_claims.append(claim)

    def _on_job_error(self, claim: PendingClaim, error: StoreError, now_ms: int) -> None:
        shard = self._shard
        job = claim.job
        if error.transient:
            shard.health.record_job_error(job, claim.error_scope, error, claim.slot_ms)
            shard.outbox.claim_at(claim, now_ms + shard.backup_delay_ms(job.options.heartbeat_ms) // 4)
            return
        # The claim is not retried, so only the claim for a later slot can clear this error.
        shard.health.record_job_error(job, ErrorScope.CLAIM, error, claim.slot_ms)
        if claim.is_takeover:
            self._takeovers.drop(job, claim.slot_ms)
        else:
            shard.emit_skip(claim, "missed", str(error))
            self._timetable.advance(claim, shard.store_ms(now_ms), now_ms)
