"""Find a slot that the store has recorded as an ordinary overlap, but that must be listed as lost.

Normally, a slot that a run of the same job blocks is skipped on purpose. For a job whose slots each need their own call
(see `kinds.py`), this module finds two exceptions, in which the slot is lost:

- The blocking run started so late that the slot was already due (see `backlog.py`).
- The blocking run is outside its scheduled time, as a rerun is, and has *displaced* the slot (see `displaced.py`).

The store records the last refused slot as an overlap in both cases, and an instance corrects that afterwards.
"""

from leaselib._jobs.missing import displaced
from leaselib._jobs.missing.backlog import backlog_times
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.records import JobState, RunRecord
from leaselib.schedules import Schedule


def unlisted_slot_ms(state: JobState, schedule: Schedule, known_ms: int | None) -> int | None:
    """Return the last skipped slot if it was displaced, or was already due when the run in its way started.

    `state` includes that run only until it has ended and another has started. After that, only the instance whose claim
    was refused knows that the slot is lost, and passes the slot as `known_ms`.
    """
    skip = state.facts.last_skip
    if skip is None or skip.reason != "overlap":
        return None
    for run in (state.newest, *state.unfinished):
        if run is None:
            continue
        if skip.slot_ms in backlog_times(run) or _has_displaced(state.facts, schedule, run, skip.slot_ms):
            return skip.slot_ms
    if skip.slot_ms == known_ms:
        return known_ms
    return None


def _has_displaced(facts: JobFacts, schedule: Schedule, run: RunRecord, slot_ms: int) -> bool:
    """Return whether a skipped slot is the one that a run has displaced.

    Suppose that a job runs every five minutes, and a rerun that starts at :11 displaces :15 and overlaps :20. At :21,
    the job is changed to every ten minutes. Now :20 looks like the first slot during the rerun. Only the list of lost
    slots, which already has :15, shows that it was not.
    """
    schedule_since_ms = facts.since_ms or 0
    if facts.override is not None:
        schedule_since_ms = max(schedule_since_ms, facts.override.since_ms)
    is_earlier_slot_listed = any(run.slot_ms < entry.last_ms < slot_ms for entry in facts.missing_ranges)
    if slot_ms < schedule_since_ms and is_earlier_slot_listed:
        return False
    return slot_ms in displaced.displaced_slots(facts, schedule, run)
