"""Keep the work of a restored job from running until an operator has reviewed it. These functions do no I/O.

A backup cannot show what happened after it was made. So a restore moves two things to the job's `Doubt`:

- The due time of a stored job, which may have run or been withdrawn. The job is then *held*. No release of leaselib
  starts a stored job without a due time, and no pause or resume gives it one.
- The job's missing work, and its slots up to the restore, which may have been done. No repair reads the `Doubt`.

Suppose that a backup of 02:30 is restored at 05:30. An hourly job gets the slots 03:00 to 05:00 in doubt, and is held
with the due time 06:00. To *release* that work is to list the slots as missing, and to give the due time back. To
*drop* it is to forget the slots, and to delete the job. Only a withdrawal or a new schedule also ends a hold.
"""

from collections.abc import Iterable, Mapping
from typing import Any, cast

from leaselib._jobs.definitions.slots import is_waiting_one_off, read_schedule, schedule_of, schedule_text_of
from leaselib._jobs.missing import delays, ranges
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.missing.review import Review
from leaselib._jobs.missing.settling import Inherited, give_reasons, settle_before_extra_run
from leaselib._jobs.one_offs import run_requests
from leaselib._jobs.pauses.plans import bulk_pause_changes, pause_changes
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import (
    CANCELLED,
    FAILED,
    LAST_REQUEST_KEY,
    REPAIRED,
    REQUEST_KEY_PREFIX,
    RESTORE_ACTOR,
    UNFINISHED,
    Doubt,
    MetadataChanges,
    MissingRange,
    Pause,
    removal,
)
from leaselib._leases.records import CANCELLED_PREFIX, JobState, RunRecord
from leaselib._leases.requests import Change
from leaselib._leases.rules.jobs import with_changes
from leaselib._leases.rules.limits import MAX_TIME_MS
from leaselib.schedules import At, Schedule

RUN_ERROR = f"{CANCELLED_PREFIX}{RESTORE_ACTOR}: The run was unfinished in the backup, so its outcome is unknown."
RELEASED_RETENTION_MS = 7 * 86_400_000
"""A finished job is kept at least this long after the release of its slots, so that a repair can still run them."""
_DROP_MARK = "dismissed-in-review-"
"""Starts `LAST_REQUEST_KEY` after the drop of a one-off's slot. It extends the mark that a dismissal leaves there."""
_GUARDED_KEYS = ("version", "due", "paused", "schedule", "failures", "doubt", ranges.GUARD_KEY, LAST_REQUEST_KEY)


def of_job(state: JobState) -> Doubt | None:
    """Return what is in doubt of a job.

    Release 2.0.0 left the key behind when it deleted a job or gave it a new schedule, so leave out what that ended.
    """
    facts, found = state.facts, state.facts.doubt
    if found is None or is_deleted(state):
        return None
    if facts.is_stored and (facts.since_ms or 0) > found.since_ms:
        return None if is_one_off(state) or not found.slots else found._replace(due_ms=None)
    return found


def times_in_doubt(state: JobState) -> tuple[range, ...]:
    """Return the periods whose slots only a review may start. A held job's slots count from its due time onward."""
    found = of_job(state)
    if found is None:
        return ()
    periods = [range(entry.first_ms, entry.last_ms + 1) for entry in found.slots]
    if found.due_ms is not None:
        periods.append(range(found.due_ms, MAX_TIME_MS))
    return tuple(periods)


def past_slots(state: JobState, now_ms: int) -> list[MissingRange]:
    """Return the slots in doubt, with those that have passed while a recurring job was held."""
    found = of_job(state)
    if found is None:
        return []
    if found.due_ms is None or is_one_off(state):
        return list(found.slots)
    return [*found.slots, *slots_between(schedule_text_of(state), found.due_ms, now_ms)]


def has_slot(state: JobState, slot_ms: int) -> bool:
    """Return whether a slot of a job is in doubt."""
    return any(slot_ms in times for times in times_in_doubt(state))


def was_dropped(state: JobState) -> bool:
    """Return whether a review has dropped a one-off's slot, and the job has had no run or new time since."""
    mark = str(state.metadata.get(LAST_REQUEST_KEY))
    if not mark.startswith(_DROP_MARK):
        return False
    last_change_ms = max(state.facts.since_ms or 0, state.newest.started_ms if state.newest else 0)
    return last_change_ms <= int(mark.removeprefix(_DROP_MARK))


def is_deleted(state: JobState) -> bool:
    """Return whether a record is only the remainder of a deleted job. A hidden job in code may come back."""
    facts = state.facts
    return facts.is_unlisted and not facts.is_defined and facts.due_ms is None


def changes_for(found: Doubt | None) -> MetadataChanges:
    """Return the change that stores a job's doubt, or removes the key if no work is in doubt."""
    has_work = found is not None and (found.due_ms is not None or found.slots)
    return {"doubt": found.encode() if found and has_work else None}


def change_between(before: JobState, after: JobState) -> Change | None:
    """Return the update that turns one record into the other, or None if they are equal."""
    old: Mapping[str, Any] = before.metadata
    new: Mapping[str, Any] = after.metadata
    changes = {key: new.get(key) for key in {*old, *new} if old.get(key) != new.get(key)}
    return Change(cast("MetadataChanges", changes), before.facts.expected(*_GUARDED_KEYS)) if changes else None


def without_hold(state: JobState) -> JobState:
    """Return a job with the due time that it had before it was held."""
    due_ms = state.facts.held_due_ms
    return state if due_ms is None else with_changes(state, {"due": due_ms})


# Putting work in doubt


def hold(review: Review, handler_pause: Pause | None, new: Doubt) -> JobState:
    """Return a job with everything in doubt that may have happened until `new.since_ms`.

    The review must be of the job `without_hold`, whose runs must all have ended. Earlier slots in doubt stay so.
    """
    state, now_ms = review.state, new.since_ms
    reasons = {run.original_ms: reason_of_failure(run.error) for run in review.open_failures}
    slots = [*review.work(now_ms).failures, *run_requests.slots_being_rerun(state, now_ms)]
    earlier = of_job(state) or new
    entries = [*earlier.slots, *state.facts.missing_ranges]
    entries += [MissingRange(slot_ms, slot_ms, reasons.get(slot_ms, "missed"), 1) for slot_ms in slots]
    state = with_changes(state, removal(key for key in state.metadata if key.startswith(REQUEST_KEY_PREFIX)))
    # Empty the list of missing slots first, so that it has room for all the slots up to now.
    state = settled(with_changes(state, {"lost": None, "lost_at": None}), handler_pause, now_ms)
    facts = state.facts
    new = add_slots(new, [*entries, *facts.missing_ranges])
    new = new._replace(since_ms=max(now_ms, facts.since_ms or 0), checkpoint=new.checkpoint or earlier.checkpoint)

    changes: MetadataChanges = {"lost": None, "lost_at": None, "failed": None}
    if not is_waiting_one_off(state):  # A waiting one-off keeps its earlier tries, which are not missing work.
        changes["failures"] = None
    if (skip := facts.last_skip) is not None and skip.reason == "missed":
        changes["skipped"] = list(skip._replace(reason=REPAIRED))  # A missed last slot would count as missing work.
    if facts.is_stored:
        new = new._replace(due_ms=facts.due_ms)
        if new.due_ms is not None or new.slots:
            changes |= {"due": None, "expires": None}  # Even a finished job is kept until it has been reviewed.
    elif facts.own_pause(now_ms) is None:
        changes |= no_catch_up(facts, now_ms)
    return with_changes(state, changes | changes_for(_without_needless_checkpoint(new)))


def no_catch_up(facts: JobFacts, before_ms: int) -> MetadataChanges:
    """Return the changes that keep a job in code from catching up on a slot before a time. They store a resume."""
    resume, bulk = Pause(before_ms, before_ms, RESTORE_ACTOR, ""), facts.bulk_pause(before_ms)
    changes = pause_changes(resume) if bulk is None else bulk_pause_changes(bulk, resume)
    return changes | {"paused_from": None}


def pause_of_operator(state: JobState) -> Pause | None:
    """Return a job's last pause or resume, unless `no_catch_up` has stored it."""
    pause = state.facts.pause
    return None if pause is None or pause.actor == RESTORE_ACTOR else pause


def plan_first_load(state: JobState, schedule: Schedule, unknown_until_ms: int) -> Change | None:
    """Keep a job in code that is newer than a restored backup from repeating its last slot."""
    if state.facts.last_own_pause is not None or state.facts.has_run:
        return None
    changes = no_catch_up(state.facts, unknown_until_ms)
    if isinstance(schedule, At):
        if schedule.slot_ms >= unknown_until_ms or state.metadata:
            return None
        only_slot = MissingRange(schedule.slot_ms, schedule.slot_ms, "missed", 1)
        changes |= changes_for(Doubt(unknown_until_ms, slots=(only_slot,)))
    return Change(changes, state.facts.expected("paused"))


def add_slots(found: Doubt, entries: Iterable[MissingRange]) -> Doubt:
    """Return a doubt with more slots. A range is left out if it lies within one that is listed."""
    listed = list(found.slots)
    for entry in entries:
        if not any(other.first_ms <= entry.first_ms and entry.last_ms <= other.last_ms for other in listed):
            listed.append(entry)
    return found._replace(slots=tuple(sorted(listed, key=lambda entry: entry.first_ms)))


def slots_between(schedule_text: str | None, first_ms: int, last_ms: int) -> list[MissingRange]:
    """Return the range from a slot up to a time, if it has any slot. Of a custom schedule, only that slot is known."""
    if first_ms > last_ms:
        return []
    schedule = read_schedule(schedule_text)
    if schedule is None or isinstance(schedule, At):
        return [MissingRange(first_ms, first_ms, "missed", 1)]
    return [MissingRange(*span, schedule_text) for span in give_reasons(schedule, first_ms, last_ms, [])]


def settled(state: JobState, handler_pause: Pause | None, now_ms: int) -> JobState:
    """List the slots that are due as lost, unless a pause covers them. A stored job's last slot stays due."""
    state = with_changes(state, delays.restore_due_time(state, schedule_of(state), now_ms))
    settlement = settle_before_extra_run(state, now_ms, Inherited(handler_pause))
    return state if settlement is None else with_changes(state, settlement.changes)


def reason_of_failure(error: str | None) -> str:
    """Return the reason with which the slot of an unsuccessful run is in doubt."""
    if error == RUN_ERROR:
        return UNFINISHED
    return CANCELLED if (error or "").startswith(CANCELLED_PREFIX) else FAILED


def _without_needless_checkpoint(found: Doubt) -> Doubt:
    if found.checkpoint is None or any(one.first_ms <= found.checkpoint.slot_ms <= one.last_ms for one in found.slots):
        return found
    return found._replace(checkpoint=None)


# Ending the doubt


def after_edit(state: JobState, now_ms: int, *, has_new_schedule: bool, has_new_call: bool) -> Doubt | None:
    """Return what stays in doubt when a stored job is put.

    A new schedule ends the hold, because it is newer than the restore. It may be for a new row that has reused an ID.
    The slots of a recurring job stay in doubt, including those that have passed during the hold. A checkpoint
    does not fit a *new call*, which has another handler or other arguments.
    """
    found = of_job(state)
    if found is None or not state.facts.is_stored:
        return None
    found = found._replace(backup_ms=now_ms)  # No backup has this edit, so none may replace the job.
    if has_new_call:
        found = found._replace(checkpoint=None)
    if not has_new_schedule:
        return found
    if is_one_off(state):
        return None
    if found.due_ms is not None and state.facts.own_pause(now_ms) is None:
        found = add_slots(found, slots_between(schedule_text_of(state), found.due_ms, now_ms))
    return found._replace(since_ms=now_ms, due_ms=None)


def decide_slots(
    state: JobState, slot_ms: int | None, runs: Iterable[RunRecord], now_ms: int, *, release: bool
) -> JobState:
    """Return a job with one slot, or all its slots, no longer in doubt. Do not release one that `runs` show as done."""
    facts, found = state.facts, of_job(state)
    if found is None:
        return state
    decided, remaining = list(found.slots), list[MissingRange]()
    if slot_ms is not None:
        spans = list(ranges.spans_of(with_changes(state, {"lost": [entry.to_json() for entry in found.slots]})))
        remaining = [part for span in spans for part in span.without(slot_ms)]
        containing = [span.entry for span in spans if span.without(slot_ms) != [span.entry]]
        decided = [MissingRange(slot_ms, slot_ms, entry.reason, 1) for entry in containing[:1]]
    if not decided:
        return state
    changes = changes_for(_without_needless_checkpoint(found._replace(slots=tuple(remaining))))
    has_finished = facts.due_ms is None and found.due_ms is None
    if release:
        missing = [entry._replace(reason=FAILED) if entry.reason == UNFINISHED else entry for entry in decided]
        missing = sorted([*facts.missing_ranges, *missing], key=lambda entry: entry.first_ms)
        changes |= ranges.replace(facts, missing, now_ms)
        done = [run.original_ms for run in runs if run.status == "success" and not run.is_extra]
        changes |= ranges.remove(with_changes(state, changes), done)
        if has_finished and is_one_off(state) and changes.get("lost"):
            changes["failed"] = True
    elif is_one_off(state):
        changes[LAST_REQUEST_KEY] = f"{_DROP_MARK}{now_ms}"
    if facts.is_stored and has_finished and not remaining:
        has_missing_work = bool(with_changes(state, changes).facts.missing_ranges)
        changes["expires"] = now_ms + max(facts.retention_ms or 0, RELEASED_RETENTION_MS if has_missing_work else 0)
    return with_changes(state, changes)


def release_job(state: JobState, handler_pause: Pause | None, now_ms: int) -> JobState:
    """Return a held job with its due time. The slots that have passed during the hold are listed as lost."""
    facts, found, newest = state.facts, of_job(state), state.newest
    if found is None or found.due_ms is None:
        return state
    changes = changes_for(found._replace(due_ms=None)) | {"due": found.due_ms}
    if is_one_off(state) and newest is not None and newest.status == "success" and newest.slot_ms >= found.due_ms:
        changes |= {"due": None, "expires": now_ms + (facts.retention_ms or 0)}  # The store knows that it has run.
    elif is_one_off(state):  # Count the time until it is overdue from now.
        changes["overdue_after"] = (facts.overdue_after_ms or 0) + max(0, now_ms - found.due_ms)
    return settled(with_changes(state, changes), handler_pause, now_ms)
