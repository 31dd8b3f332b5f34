"""Saves the claims that would lose to other instances.

When many slots are due together, an instance that loses a claim does two things. It shuffles its ready claims, so that
instances stop competing for the same slots. And each batch of claims also asks which of the next slots have been
started, so that their claims can be dropped. No claim waits for that response, and an instance that loses no claims
does neither.

Dropping a claim does not affect takeovers, because the expired-lease scan covers runs that an instance never claimed.
"""

from __future__ import annotations

import itertools
from collections import deque
from functools import partial

from leaselib._core.outbox import Batch, Query
from leaselib._core.shard import Shard
from leaselib._core.state import PendingClaim
from leaselib._core.stored_jobs import StoredJobLoader
from leaselib._core.takeover import Takeovers
from leaselib._core.timetable import Timetable
from leaselib._model.enums import StartedOutcome
from leaselib._model.requests import PreviewClaims

MAX_PREVIEWED_CLAIMS = 500
BATCHES_AHEAD = 2
"""A preview is sized to leave about this many batches of claims that can still win."""


class Contention:
    """Tracks how many slots other instances have started, and previews claims accordingly."""

    def __init__(self, shard: Shard, timetable: Timetable, takeovers: Takeovers, stored_jobs: StoredJobLoader) -> None:
        self._shard = shard
        self._timetable = timetable
        self._takeovers = takeovers
        self._stored_jobs = stored_jobs
        self._shuffled = False
        # The slots that were claimed or previewed since the last batch of claims.
        self._open_slots = 0
        self._taken_slots = 0

    def observe(self, outcome: str | None) -> None:
        """Count the response to a claim for a slot, or to its preview."""
        if outcome in ("running", "finished"):
            self._taken_slots += 1
        else:
            self._open_slots += 1

    def shuffle_if_losing(self) -> None:
        """Shuffle the ready claims of each slot time, once per burst. Later slots inherit the order."""
        outbox = self._shard.outbox
        if not outbox.ready_claims:
            self._shuffled = False
        elif self._taken_slots and not self._shuffled:
            self._shuffled = True
            shuffled: deque[PendingClaim] = deque()
            for _, claims in itertools.groupby(outbox.ready_claims, key=lambda claim: claim.slot_ms):
                shuffled += sorted(claims, key=lambda _: self._shard.random.uniform(0, 1))
            outbox.ready_claims = shuffled

    def add_preview(self, batch: Batch, claim_count: int) -> None:
        """Add a preview of the next claims to a batch that has `claim_count` claims."""
        taken, still_open = self._taken_slots, self._open_slots
        self._taken_slots = self._open_slots = 0
        if not taken or not self._shard.instance.can_preview_claims:
            return
        limit = BATCHES_AHEAD * claim_count * (taken + still_open + 1) // (still_open + 1)
        if claims := self._next_claims(min(limit, MAX_PREVIEWED_CLAIMS), batch.sent_ms):
            request = PreviewClaims(tuple((claim.job.name, claim.slot_ms) for claim in claims))
            batch.add(Query(request, partial(self._on_preview, claims)))

    def _next_claims(self, limit: int, now_ms: int) -> list[PendingClaim]:
        """Return the claims for due slots that will be sent next: those that wait for a worker, then for jitter."""
        claims = list(itertools.islice(filter(_can_drop, self._shard.outbox.ready_claims), limit))
        return claims + list(filter(_can_drop, self._timetable.waiting_for_jitter(limit - len(claims), now_ms)))

    def _on_preview(self, claims: list[PendingClaim], outcomes: list[StartedOutcome | None], now_ms: int) -> None:
        for claim, outcome in zip(claims, outcomes, strict=True):
            self.observe(outcome)
            if outcome is not None and _can_drop(claim):
                self._drop(claim, outcome, now_ms)

    def _drop(self, claim: PendingClaim, outcome: StartedOutcome, now_ms: int) -> None:
        """Move on as if the claim had been refused."""
        job = claim.job
        if outcome == "running":
            self._takeovers.remember_live_run(job, claim.slot_ms)
        self._timetable.advance(claim, self._shard.store_ms(now_ms), now_ms)
        if job.stored is not None:
            self._shard.instance.stored_runs_settled = True
            self._stored_jobs.unload_if_idle(job, now_ms)


def _can_drop(claim: PendingClaim) -> bool:
    """Return whether a refusal of the claim would only move its job on to the next slot.

    A claim that was sent before may itself have started the run.
    """
    job = claim.job
    return claim is job.next_claim and claim.token is None and not job.takeovers and not job.store_errors
