"""Find the *displaced* slots: those that cannot start because the job is running outside its scheduled time.

Such a run is a rerun, an extra run, or a dead run that is continued after a later slot was lost. It does not do the
work of a slot that comes due meanwhile. So if the job needs each slot, that slot is lost instead of skipped:

    slots               :10   :15   :20
    rerun of :00           [============]     :15 is displaced, and :20 is an ordinary overlap
    run of :05     [=X     [============]     the same, if :10 was lost between the crash (X) and the takeover

Only the first slot during the run is displaced. Had :15 run instead, and ended when the rerun did, :20 would still have
been skipped. So a rerun, which repairs one slot, costs at most one other. The exception is a resume or a new schedule
during the run: the first slot after that change is displaced too, which is why `displaced_slots` returns a set.
So is a slot that came due while a rerun or an extra run was dead, if the takeover then keeps it from starting.

These functions treat a run's latest attempt as endless. The caller must check that it was still running at the slot.
"""

from itertools import pairwise
from typing import NamedTuple

from leaselib._jobs.definitions.slots import latest_slot_ms, next_slot_ms
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.rules import MAX_TIME_MS
from leaselib.schedules import Schedule


class _Lease(NamedTuple):
    """A period in which an attempt held its run. An attempt that renews an expired lease has two such periods."""

    attempt: int
    started_ms: int
    ended_ms: int


def _leases(run: RunRecord) -> list[_Lease]:
    """Return a run's leases on record, oldest first. The latest counts as endless."""
    leases = [_Lease(past.number, past.started_ms, past.ended_ms) for past in run.past]
    leases.append(_Lease(run.attempt, run.started_ms, MAX_TIME_MS))
    return leases


def late_takeovers(schedule: Schedule, run: RunRecord) -> list[tuple[int, int]]:
    """Find the takeovers before which a slot came due while nobody held the run.

    Return the start of each, and the last slot before that start.
    """
    found = []
    for previous, lease in pairwise(_leases(run)):
        if lease.attempt == previous.attempt:
            continue  # The lease lapsed, but the handler went on.
        last_slot_ms = latest_slot_ms(schedule, lease.started_ms)
        if last_slot_ms is not None and last_slot_ms > previous.ended_ms:
            found.append((lease.started_ms, last_slot_ms))
    return found


def _displaces_since_ms(facts: JobFacts, schedule: Schedule, run: RunRecord) -> int | None:
    """Return since when a run is out of its scheduled time, or None if it is not."""
    if run.was_requested:
        return run.slot_ms
    for started_ms, last_slot_ms in late_takeovers(schedule, run):
        # A takeover counts only if the slot before it was lost. Otherwise that slot may just be waiting for a thread.
        if any(lost.first_ms <= last_slot_ms <= lost.last_ms for lost in facts.lost_ranges):
            return started_ms
    return None


def first_slot_during_ms(schedule: Schedule, run: RunRecord, after_ms: int) -> int | None:
    """Return the first slot after `after_ms` that would come due while the run holds a lease."""
    leases = _leases(run)
    # Early versions of leaselib stored no past attempts, so in their runs `leases[0]` can belong to a takeover.
    shows_first_lease = run.attempt == 1 or bool(run.past)
    if shows_first_lease:
        # Count the first lease from the run's slot, because the claim takes a moment to reach the store.
        leases[0] = leases[0]._replace(started_ms=run.slot_ms)
    for lease in leases:
        slot_ms = next_slot_ms(schedule, max(after_ms, lease.started_ms))
        if slot_ms is None or slot_ms <= lease.ended_ms:
            return slot_ms
    return None


def displaced_slots(facts: JobFacts, schedule: Schedule, run: RunRecord) -> set[int]:
    """Return the first slot that a run would displace, and those of the exceptions above."""
    since_ms = _displaces_since_ms(facts, schedule, run)
    if since_ms is None:
        return set()
    change_times = [facts.since_ms]
    if facts.override is not None:
        change_times.append(facts.override.since_ms)
    if facts.pause is not None:
        change_times.append(facts.pause.until_ms)
    start_times = [since_ms]
    for change_ms in change_times:
        if change_ms is not None and change_ms > since_ms:
            # The search begins after this time, and a slot exactly at the change counts.
            start_times.append(change_ms - 1)
    slots = set()
    for after_ms in start_times:
        slot_ms = first_slot_during_ms(schedule, run, after_ms)
        if slot_ms is not None:
            slots.add(slot_ms)
    if run.was_requested:
        # A slot that came due while the run was dead can still be in its jitter when the takeover starts.
        slots.update(last_slot_ms for _, last_slot_ms in late_takeovers(schedule, run))
    return slots


def slots_of_unfinished_runs(state: JobState, schedule: Schedule) -> set[int]:
    """Return the slots that the job's unfinished runs would displace."""
    return {slot_ms for run in state.unfinished for slot_ms in displaced_slots(state.facts, schedule, run)}
