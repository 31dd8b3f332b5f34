"""Orders manual claims behind scheduled work, and chooses their slots."""

from __future__ import annotations

from leaselib._core.state import PendingClaim, ScheduledJob

MAX_MANUAL_LEAD_MS = 500
"""Manual runs that are requested in the same millisecond get consecutive slots, which may be ahead of the clock.

A lead of this size or more means that the clock was set back.
"""


def next_manual_slot_ms(job: ScheduledJob, store_ms: int) -> int:
    """Return the slot for a manual run: the current time, or the millisecond after the job's previous manual slot."""
    previous_ms = job.last_manual_slot_ms
    if previous_ms is not None and 0 <= previous_ms - store_ms < MAX_MANUAL_LEAD_MS:
        return previous_ms + 1
    return store_ms


def find_displaced_slot(manual: PendingClaim) -> PendingClaim | None:
    """Return the claim for a due slot that a manual run would supersede if it were sent first.

    The catch-up of a job that has never run is not protected, because the slot precedes the job itself.
    """
    job = manual.job
    due_claim = job.next_claim
    if due_claim is None or job.options.overlap != "skip" or due_claim.slot_ms > manual.slot_ms:
        return None
    if due_claim.reason == "catch-up" and not job.has_run and job.stored is None:
        return None
    # A claim that is already in this batch is decided before the manual one, so it is safe.
    # A one-off is the exception: if it is refused, it stays due and could still be superseded.
    is_in_this_batch = due_claim.token is not None and not due_claim.unconfirmed
    return None if is_in_this_batch and not due_claim.is_one_off else due_claim
