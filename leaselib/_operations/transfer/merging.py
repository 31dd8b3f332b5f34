"""Add what only a backup knows to a job that was created again after the store had lost it. These functions do no I/O.

Suppose that a store is emptied at 05:30, and its instances register an hourly job again. The job keeps running, so a
restore does not replace it. But only the backup of 02:30 has its pause and its missing work, and nothing shows whether
the slots from 03:00 to 05:00 have run.
"""

from leaselib._jobs.definitions.slots import read_schedule
from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.pauses.plans import plan_own_pause
from leaselib._leases.metadata import Doubt, MissingRange
from leaselib._leases.records import JobState
from leaselib._leases.rules.jobs import with_changes
from leaselib._operations.transfer.items import JobItem
from leaselib.schedules import At


def can_merge(job: JobItem, state: JobState, backup_ms: int, emptied_ms: int) -> bool:
    """Return whether a backup adds to the store's job. A stored one-off that was put again is a new job."""
    facts = state.facts
    if facts.doubt is not None and not facts.is_stored and (facts.doubt.backup_ms or 0) >= backup_ms:
        return False  # A later backup has been restored, and may show that this one's open slots are done.
    if facts.is_stored:
        is_created_again = (facts.since_ms or 0) >= emptied_ms  # Otherwise, it comes from another backup.
        return job.stored is not None and is_created_again and not is_one_off(state)
    return job.stored is None


def is_lost_one_off(state: JobState) -> bool:
    """Return whether the store lists a one-off as lost."""
    return is_one_off(state) and not state.unfinished and bool(state.facts.missing_ranges)


def merge(job: JobItem, state: JobState, backup_ms: int, emptied_ms: int, now_ms: int) -> tuple[JobState, list[str]]:
    """Return the store's job with the additions from the backup, and the words for each addition."""
    facts, additions = state.facts, []
    if facts.last_own_pause is None and not facts.is_stored:
        state = with_changes(state, doubt.no_catch_up(facts, emptied_ms))

    own_pause = job.own_pause if job.is_bulk_pause else job.pause
    was_paused_or_resumed = doubt.pause_of_operator(state) is not None and facts.bulk_pause(now_ms) is None
    if own_pause is not None and own_pause.is_active(now_ms) and not was_paused_or_resumed:
        if change := plan_own_pause(facts, own_pause._replace(since_ms=now_ms)):
            state = with_changes(state, change.changes)
            additions.append("its pause")
    if facts.override is None and job.override is not None and job.override.schedule is not None:
        state = with_changes(state, {"schedule": list(job.override)})
        additions.append(f"the schedule {job.override.schedule}")

    before = doubt.of_job(state) or Doubt(max(now_ms, facts.since_ms or 0))
    known_from_ms = max(emptied_ms, facts.since_ms or 0)  # The store itself knows the later slots.
    found = doubt.add_slots(before, [*_missing_in_backup(job), *_slots_since_backup(job, known_from_ms)])
    if found != before:
        found = found._replace(backup_ms=backup_ms, checkpoint=found.checkpoint or (job.doubt and job.doubt.checkpoint))
        state = with_changes(state, doubt.changes_for(found))
        additions.append("slots in doubt")
    return state, additions


def _missing_in_backup(job: JobItem) -> list[MissingRange]:
    missing = [*job.lost, *(job.doubt.slots if job.doubt else ())]
    for run in job.runs:
        if run.status == "failed" and not run.closed and not run.is_extra:
            slot_ms = run.rerun_of_ms or run.slot_ms
            missing.append(MissingRange(slot_ms, slot_ms, doubt.reason_of_failure(run.error), 1))
    return missing


def _slots_since_backup(job: JobItem, last_ms: int) -> list[MissingRange]:
    """Return the one range from the backup's due time up to a time. It leaves out the job's own pause."""
    if job.stored is not None:
        text, due_ms = job.stored.definition.schedule, job.stored.due_ms
    else:
        text, due_ms = (job.override and job.override.schedule) or job.code_schedule or "", job.code_due_ms
    schedule, pause = read_schedule(text), job.own_pause if job.is_bulk_pause else job.pause
    if due_ms is not None and pause is not None and pause.covers(due_ms) and not isinstance(schedule, At):
        until_ms = pause.until_ms
        due_ms = None if schedule is None or until_ms is None else schedule.next_ms(until_ms - 1)
    return [] if due_ms is None else doubt.slots_between(text, due_ms, last_ms)
