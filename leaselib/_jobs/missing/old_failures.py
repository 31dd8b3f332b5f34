"""Add failed slots to a job's ranges, so that they outlast their runs and an index finds them.

A job's record names its latest failed runs under the key `failures`, whose length is limited. Before the store forgets
one of them, an instance normally *moves* its slot to the record's *ranges*. That is a list of consecutive missing
slots, which otherwise holds lost slots. A moved slot's range has the `reason` "failed" or "cancelled".

A stored job's failed slots are also *copied* to its ranges at once. Suppose that one of a million stored jobs fails at
09:00 and succeeds at 10:00. It has then left the index `failed`, but its range keeps it in the index `lost`. Jobs in
code need no copies, because they are few enough to be read.

Slots are moved or copied only for a recurring job whose slots each need their own call.
"""

from leaselib._jobs.definitions.slots import has_slot, schedule_of
from leaselib._jobs.missing import ranges
from leaselib._jobs.missing.review import Review
from leaselib._jobs.missing.work import MissingWork
from leaselib._leases.metadata import CANCELLED, FAILED, MAX_MISSING_RANGES, MetadataChanges, MissingRange
from leaselib._leases.records import JobState
from leaselib._leases.rules import MAX_KEPT_FAILURES
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import At, Schedule

_FULL_SHARE = 0.9
"""A move begins when `failures` is fuller than this. The rest is room for runs that fail before the move is stored."""
_KEPT_SHARE = 0.8
"""How full `failures` is after a move. A move reads every run in that list, so it makes room for several more."""


def need_moving(state: JobState, history_size: int) -> bool:
    """Return whether the store will soon forget one of a job's failures."""
    return len(state.facts.failure_slots) > _share_of_limit(history_size, _FULL_SHARE)


def move(review: Review, history_size: int, schedule: Schedule) -> tuple[MetadataChanges, list[MissingRange]]:
    """Return the changes that move the oldest failures, and the ranges that they push off the list."""
    state = review.state
    failed_runs = state.facts.failure_slots
    moved_count = max(0, len(failed_runs) - _share_of_limit(history_size, _KEPT_SHARE))
    moved_runs, kept_runs = failed_runs[:moved_count], failed_runs[moved_count:]
    failed_slots = _missing_slots(review, moved_runs, schedule)

    # Give each cancelled slot the reason "cancelled", so that repairs still omit it once its run is gone. The slot may
    # be in a range with another reason already, so remove it here, and add it again below.
    tried_slots = {run.original_ms for run in review.failures if run.slot_ms in moved_runs}
    cancelled_slots = set()
    for slot_ms in review.cancelled_slots() & tried_slots:
        if slot_ms in failed_slots or ranges.contains(state, slot_ms):
            cancelled_slots.add(slot_ms)
    changes = ranges.remove(state, cancelled_slots, schedule)
    changes["failures"] = kept_runs or None
    state = with_changes(state, changes)

    reasons = dict.fromkeys(failed_slots, FAILED) | dict.fromkeys(cancelled_slots, CANCELLED)
    unlisted = {slot_ms: reason for slot_ms, reason in reasons.items() if not ranges.contains(state, slot_ms)}
    dropped: list[MissingRange] = []
    if unlisted:
        listing, dropped = ranges.add_failures(state.facts, unlisted, schedule)
        changes |= listing
    return changes, dropped


def may_need_copying(state: JobState) -> bool:
    """Return False if the record alone shows that a job has no failed slot to copy."""
    facts = state.facts
    if not facts.is_stored or not facts.failure_slots or not _room(state):
        return False
    schedule = schedule_of(state)
    if schedule is None or isinstance(schedule, At):
        return False
    if not facts.missing_ranges:
        return True
    # Ignore a run whose time is no slot. It is normally a rerun or an extra run, and so will never be in a range.
    return any(has_slot(schedule, run_ms) for run_ms in uncopied_failures(state))


def uncopied_failures(state: JobState) -> list[int]:
    """Return the slots of the failed runs that are in no range. `copy` needs no other runs in its review."""
    return MissingWork(state, state.facts.failure_slots).failures


def copy(review: Review) -> MetadataChanges:
    """Return the changes that copy the open slots to the ranges, as far as those have room."""
    state = review.state
    if not may_need_copying(state):
        return {}
    schedule, cancelled_slots = schedule_of(state), review.cancelled_slots()
    assert schedule is not None
    open_slots = {run.original_ms for run in review.open_failures}
    copied_slots = MissingWork(state, open_slots).failures[: _room(state)]
    if not copied_slots:
        return {}
    reasons = {slot_ms: CANCELLED if slot_ms in cancelled_slots else FAILED for slot_ms in copied_slots}
    changes, _ = ranges.add_failures(state.facts, reasons, schedule)
    return changes


def _room(state: JobState) -> int:
    """Return how many ranges can be added without pushing another off the list."""
    return max(0, MAX_MISSING_RANGES - len(state.facts.missing_ranges))


def _missing_slots(review: Review, failed_runs: list[int], schedule: Schedule) -> set[int]:
    """Return the slots whose work is missing because the runs at these times have failed."""
    slots = {run.original_ms for run in review.open_failures if run.slot_ms in failed_runs}
    still_stored = {run.slot_ms for run in review.failures}
    for run_ms in failed_runs:
        # With a small history, the run may be deleted already. If its time is a slot, assume that it was scheduled.
        if run_ms not in still_stored and has_slot(schedule, run_ms):
            slots.add(run_ms)
    return slots


def _share_of_limit(history_size: int, share: float) -> int:
    """Return a share of the number of failures that the store keeps. It is at least one, unless it keeps none."""
    if history_size == 0:
        return 0
    return max(1, int(share * min(history_size, MAX_KEPT_FAILURES)))
