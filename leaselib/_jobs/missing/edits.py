"""Compute how a dismissal, a purge, an edit, an import or a registration changes a job's missing work, without I/O.

The functions mainly change three keys of the job's record:

- `lost` holds the *ranges* of consecutive missing slots: lost ones, and failed ones whose runs may have been deleted.
- `failures` lists recent failed runs. A slot is *open* if the work that such a run was to do is still missing.
- `failed` says that the job's latest outcome is a failure.

A slot can be both open and in a range, so a dismissal must remove it from both places. A `Review` (see `review.py`)
supplies the failed runs and the open slots.
"""

from collections.abc import Iterable, Sequence
from typing import Literal

from leaselib._jobs.definitions.slots import is_waiting_one_off
from leaselib._jobs.missing import closing, covering, failed_runs, old_failures, ranges
from leaselib._jobs.missing.kinds import has_covers_missed
from leaselib._jobs.missing.review import Review
from leaselib._jobs.missing.work import MissingWork
from leaselib._jobs.one_offs import run_requests
from leaselib._leases import rules
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.metadata import LAST_REQUEST_KEY, REPAIRED, LastSkip, MetadataChanges, MissingRange, removal
from leaselib._leases.records import JobState
from leaselib._leases.requests import Change, PutEntry
from leaselib._leases.rules.jobs import with_changes

Target = int | frozenset[int] | Literal["lost", "failures"]
"""What to dismiss: one slot, the failed slots that have a recurring job's last error, all lost or all failed slots."""

SWEEP_REQUEST = PutEntry(EntryKind.OVERDUE_SCAN, "sweep requested", "1")
"""Asks for a `_monitoring.sweep`. Send it after writing jobs whose failed slots may not be in their ranges."""


def guarded(state: JobState, changes: MetadataChanges) -> Change:
    """Return an update that fails if the ranges, or a key which it writes, have changed since `state` was read.

    The ranges always count, because a slot that the update takes out of `failures` may just have been copied there.
    Stores cannot compare the nested lists of `lost`, so `ranges.GUARD_KEY` stands for that key.
    """
    return Change(changes, state.facts.expected(ranges.GUARD_KEY, *(key for key in changes if key != "lost")))


def may_need_copying(state: JobState) -> bool:
    """Return False if the record alone shows that `copy_failed_slots` has nothing to do."""
    return old_failures.may_need_copying(state)


def copy_failed_slots(state: JobState, review: Review) -> Change | None:
    """Return the change that stores a review and copies the failed slots to the ranges, or None if there are none.

    Call this only for a job whose slots each need their own call. The change fails after an edit, a dismissal or the
    record of a successful rerun, so it never lists a slot that has stopped being missing.
    """
    copied = old_failures.copy(review)
    if not copied:
        return None
    changes, expected = guarded(state, review.changes | copied)
    return Change(changes, expected | state.facts.expected("version", "failures"))


def drop_copies(state: JobState) -> Change:
    """Undo `copy_failed_slots` for a job that becomes a one-off, or a repair would call that one-off for each slot."""
    kept = [entry for entry in state.facts.missing_ranges if not state.facts.is_copy(entry)]
    return guarded(state, ranges.replace(state.facts, kept))


def unlist_lost(state: JobState, slots: Iterable[int]) -> Change | None:
    """Return the change that takes slots off the list because they have run after all, or None if none is listed."""
    changes = ranges.remove(state, slots)
    return guarded(state, changes) if changes else None


def dismiss(state: JobState, review: Review, target: Target, now_ms: int) -> tuple[Change | None, int]:
    """Return the change that dismisses slots, which is None if there are none, and their number."""
    facts, open_slots = state.facts, set(review.open_slots(now_ms))
    count = 1
    if target == "failures":
        changes = ranges.replace(facts, facts.lost_ranges)
        if open_slots or facts.has_failed:
            changes |= _clear_failures(with_changes(state, changes), review)
        # Count at least 1, because a failed extra run makes the job count as failed without any missing slot.
        count = max(1, MissingWork(state, open_slots, "failed").failed_count)
    elif target == "lost":
        lost = MissingWork(state, part="lost")
        changes = _also_drop_failures(lost, ranges.replace(facts, facts.failed_ranges), state, review, open_slots)
        count = lost.lost_count
    elif isinstance(target, frozenset):
        changes = ranges.remove(state, target) | _close_failures(state, review, set(target)) | count_as_failed(False)
        count = len(target)
    else:
        # A rerun has a slot of its own. If the caller has named that of a failed rerun, dismiss the original slot.
        slot_ms = next((run.original_ms for run in review.failures if run.slot_ms == target), target)
        if review.is_try_of_one_off(slot_ms):
            changes = _dismiss_one_off(state, review, review.last_try_ms(slot_ms, now_ms))
        else:
            changes = _also_drop_failures({slot_ms}, ranges.remove(state, [slot_ms]), state, review, open_slots)
    if all(state.metadata.get(key) == value for key, value in changes.items()):
        return None, 0
    dismissed = with_changes(state, changes)
    dropped_reruns = _drop_reruns(review, dismissed, now_ms)
    changes |= _close_missed_last_slot(state, dismissed, now_ms) | dropped_reruns
    # A repair may be about to queue reruns of these slots. It expects this key to be unchanged, so it will read again.
    changes[LAST_REQUEST_KEY] = f"dismissed-{now_ms}"
    return Change(changes, facts.expected(ranges.GUARD_KEY, "failures", LAST_REQUEST_KEY, *dropped_reruns)), count


def was_dismissed_last(state: JobState) -> bool:
    """Return whether slots were dismissed after the job's last rerun was requested."""
    return str(state.metadata.get(LAST_REQUEST_KEY)).startswith("dismissed-")


def _close_missed_last_slot(state: JobState, dismissed: JobState, now_ms: int) -> MetadataChanges:
    """If a schedule's missed last slot is dismissed, change the record's last skip, which would still offer a rerun."""
    skip = state.facts.last_skip
    if skip is None or skip.slot_ms != failed_runs.missed_last_slot_ms(state, now_ms):
        return {}
    is_dismissed = ranges.contains(state, skip.slot_ms) and not ranges.contains(dismissed, skip.slot_ms)
    return {"skipped": list(skip._replace(reason=REPAIRED))} if is_dismissed else {}


def _drop_reruns(review: Review, dismissed: JobState, now_ms: int) -> MetadataChanges:
    """Drop the queued reruns whose work is no longer missing in `dismissed`, the job's state after a dismissal."""
    state = review.state
    still_failed = [run.original_ms for run in review.open_failures if run.slot_ms in dismissed.facts.failure_slots]
    was_missing, still_missing = review.work(now_ms), MissingWork(dismissed, still_failed)
    dropped = []
    for key, request in run_requests.queued(state, now_ms).items():
        slot_ms = request.rerun_of_ms
        if slot_ms is None:
            continue
        is_for_all_slots = has_covers_missed(state) or slot_ms in run_requests.single_call_slots(state)
        if is_for_all_slots:
            is_dismissed = not still_missing
        else:
            is_dismissed = slot_ms in was_missing and slot_ms not in still_missing
        if is_dismissed:
            dropped.append(key)
    return removal(dropped)


def _dismiss_one_off(state: JobState, review: Review, last_try_ms: int) -> MetadataChanges:
    """Dismiss all tries (scheduled runs) of a one-off, once the last one has failed or was lost."""
    if is_waiting_one_off(state) or any(not run.was_requested for run in state.unfinished):
        return {}  # A try is still waiting or running, and a dismissal does not stop it.
    changes = ranges.remove(state, [last_try_ms])
    # If the last try was not lost and the job has not failed, its work is done. The earlier failures are then not
    # missing work, so keep them for their errors.
    if changes or state.facts.has_failed:
        changes |= _clear_failures(with_changes(state, changes), review)
    return changes


def _also_drop_failures(
    slots: set[int] | MissingWork, changes: MetadataChanges, state: JobState, review: Review, open_slots: set[int]
) -> MetadataChanges:
    """Also drop the failed runs of dismissed slots. A lost slot whose rerun has failed would otherwise stay missing."""
    if open_slots and all(slot_ms in slots for slot_ms in open_slots):
        # All open slots are dismissed, so drop every failure. For a one-off or a job with `covers_missed`, only the
        # last failure gives an open slot, and an earlier failure could otherwise take its place.
        return changes | _clear_failures(with_changes(state, changes), review)
    failed_slots = open_slots | {run.original_ms for run in review.failures}
    return changes | _close_failures(state, review, {slot_ms for slot_ms in failed_slots if slot_ms in slots})


def _close_failures(state: JobState, review: Review, slots: set[int]) -> MetadataChanges:
    """Drop the failed runs of some slots. Failed extra runs go too, or the job would still count as failed."""
    runs = {run.slot_ms: run for run in review.failures}
    return closing.close_failures(state, runs, slots, extra_runs_before_ms=rules.MAX_TIME_MS) if slots else {}


def _clear_failures(state: JobState, review: Review) -> MetadataChanges:
    """Drop all failures, except the cancelled reruns of slots that are still listed in a range.

    Such a rerun can be the only sign that its slot was cancelled. Without it, a repair would run the slot again.
    """
    listed_slots = {slot_ms for slot_ms in review.cancelled_slots() if ranges.contains(state, slot_ms)}
    kept_runs = [run.slot_ms for run in review.failures if run.was_cancelled and run.rerun_of_ms in listed_slots]
    return {"failures": kept_runs or None, "failed": None}


def dismiss_until_success(state: JobState, review: Review) -> MetadataChanges:
    """Dismiss the slots before the last success of a function without `ctx`.

    All calls of such a function do the same work, so that success has made up for every earlier slot. That includes a
    slot whose rerun has failed after the success.
    """
    until_ms = review.done_until_ms
    changes = _close_failures(state, review, {run.original_ms for run in review.failures if run.original_ms < until_ms})
    return changes | covering.cover_all_before(with_changes(state, changes), until_ms)


def forget_old_failures(state: JobState, _now_ms: int) -> Change | None:
    """For a purge, drop the ranges of failed slots, so that only the ranges of lost slots remain."""
    changes = ranges.replace(state.facts, state.facts.lost_ranges)
    return guarded(state, changes) if changes else None


def forget_one_off(state: JobState, slot_ms: int, now_ms: int) -> Change:
    """Drop the queued reruns and missing work of a one-off that gets a new schedule, so that it does not run twice.

    `slot_ms` is the one-off's old time. Earlier slots stay listed as missing. They are normally from a time when the
    job recurred.
    """
    facts = state.facts
    changes = removal(run_requests.queued(state, now_ms))
    if facts.due_ms is None:  # The one-off is no longer due, so it has been started or lost.
        changes |= ranges.replace(facts, [entry for entry in facts.missing_ranges if entry.first_ms < slot_ms])
        earlier_failures = [failed_ms for failed_ms in facts.failure_slots if failed_ms < slot_ms]
        if earlier_failures != facts.failure_slots:
            changes["failures"] = earlier_failures or None
    return Change(changes, facts.expected(ranges.GUARD_KEY, LAST_REQUEST_KEY))


def forget_earlier_time(state: JobState, override_ms: int | None, now_ms: int) -> Change:
    """Drop the queued reruns of a one-off in code that gets a new time, and the lost slot of its earlier override.

    Its failures and a lost time in code stay in the record until it succeeds, because a reset of its schedule makes
    them missing work again. A repair leaves the job out while it waits.
    """
    changes = removal(run_requests.queued(state, now_ms))
    if override_ms is not None:
        changes |= ranges.remove(state, [override_ms])
    return Change(changes, state.facts.expected(ranges.GUARD_KEY, LAST_REQUEST_KEY))


def count_as_failed(is_failed: bool) -> MetadataChanges:
    """Set whether a job counts as failed. One that is waiting for a later try does not."""
    return {"failed": is_failed or None}


def record_failure_of_old_release(state: JobState) -> MetadataChanges:
    """Add the newest run to `failures` if it failed under a release that did not write that key.

    Do this when the job is registered. `failed_runs.has_unrecorded_failure` recognizes such a record by its lack of a
    definition, and the registration adds one.
    """
    if not failed_runs.has_unrecorded_failure(state):
        return {}
    return {"failed": True, "failures": failed_runs.kept_failure_slots(state)}


def import_work(
    failures: list[int], entries: Sequence[MissingRange], skip: LastSkip | None, done_until_ms: int | None
) -> MetadataChanges:
    """Give an imported job the missing work that it had in the old store."""
    changes: MetadataChanges = {"failures": failures[-rules.MAX_KEPT_FAILURES :] or None, "done_until": done_until_ms}
    if skip is not None:
        changes["skipped"] = list(skip)
    if entries:
        changes |= {"lost": [entry.to_json() for entry in entries], "lost_at": entries[-1].last_ms}
    return changes
