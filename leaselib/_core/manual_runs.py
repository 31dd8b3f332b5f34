"""Orders manual claims behind scheduled work, and chooses their slots."""

from __future__ import annotations

from leaselib._core.state import PendingClaim, ScheduledJob

MAX_MANUAL_LEAD_MS = 500
"""Manual slots stay unique by running ahead of the clock. A larger lead means that the clock was set back."""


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
    slot = job.next_claim
    if slot is None or job.options.overlap != "skip" or slot.slot_ms > manual.slot_ms:
        return None
    if slot.reason == "catch-up" and not job.has_run and job.stored is None:
        return None
    is_in_this_batch = slot.token is not None and not slot.unconfirmed
    # A one-off that is refused stays due, so it is safe only once it has started.
    return None if is_in_this_batch and not slot.is_one_off else slot
