"""Find a job's first unsettled slot: the first that has neither a run nor a recorded reason for having none.

Normally that is the job's due time, which may be in the future. Three things can make the due time wrong:

- During a deploy, instances have different schedules for a job in code, and each claim sets the due time from its own.
- A due time that was set while the store's clock was ahead jumps over slots after the clock has been corrected.
- A claim that a pause refuses moves the due time, even if that pause only delays the slot. See `delays`.

For a job in code, operators and monitoring use `first_unsettled_ms`, which knows only the record. An instance uses
`first_unsettled_for_instance_ms`, which also knows the instance's *position*. As far as the instance knows, all its
slots before the position are settled. The two functions must agree if the due time is right, which means all of this:

- It is a slot of the instance's schedule.
- It jumps over no future slot.
- It jumps over no unsettled slot since the instance's position, as a claim under another schedule can make it do.

If they disagreed, an operator's pause could list a slot as lost although an instance then runs it, or the other way
round. With a wrong due time they may differ, and the instance's answer is the better one.
"""

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import has_slot, latest_slot_ms, next_slot_ms, schedule_text_of
from leaselib._jobs.pauses.effects import delayed_from_ms
from leaselib._leases import rules
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.records import IMPORT_RUNNER, JobState, RunRecord
from leaselib.schedules import At, Schedule


def first_unsettled_ms(state: JobState, schedule: Schedule, now_ms: int) -> int | None:
    """Return the first unsettled slot according to the record alone, or None if no slot remains."""
    if (passed_ms := passed_slot_ms(state, schedule, now_ms)) is not None:
        return passed_ms
    if state.facts.is_stored:
        return first_unsettled_of_stored_job_ms(state.facts.due_ms, schedule, now_ms)
    return _first_unsettled_of_job_in_code_ms(state, schedule, now_ms)


def passed_slot_ms(state: JobState, schedule: Schedule, now_ms: int) -> int | None:
    """Return the first slot that a pause has delayed, if a refused claim has moved the due time past it."""
    facts, is_one_off = state.facts, isinstance(schedule, At)
    if facts.is_stored and (is_one_off or facts.due_ms is None):
        return None  # The store keeps the last slot of a stored job due.
    from_ms = delayed_from_ms(facts, now_ms, is_one_off=is_one_off)
    if from_ms is None or (facts.due_ms is None and not facts.is_defined):
        return None
    settled_ms = settled_slots(state, schedule, now_ms, with_paused=False)
    if state.newest is not None and state.newest.runner == IMPORT_RUNNER and not state.newest.was_requested:
        settled_ms.append(state.newest.slot_ms)
    defined_ms = facts.since_ms if facts.is_stored else facts.changed_ms or facts.since_ms
    passed_ms = max(from_ms - 1, (defined_ms or 0) - 1, overridden_until_ms(facts, now_ms), *settled_ms)
    slot_ms = next_slot_ms(schedule, passed_ms)
    if slot_ms is None or slot_ms > rules.horizon_ms(now_ms):
        return None
    return slot_ms if facts.due_ms is None or slot_ms < facts.due_ms else None


def first_unsettled_of_stored_job_ms(due_ms: int | None, schedule: Schedule, now_ms: int) -> int | None:
    """Return the due time, unless the clock was ahead. A stored job has only one schedule at a time."""
    if due_ms is not None and _skips_future_slots(schedule, due_ms, now_ms):
        return next_slot_ms(schedule, now_ms)
    return due_ms


def _first_unsettled_of_job_in_code_ms(state: JobState, schedule: Schedule, now_ms: int) -> int | None:
    due_ms, defined_ms = state.facts.due_ms, state.facts.since_ms
    future_ms = now_ms + 1
    if due_ms is None:
        start_ms = future_ms  # The job is new, or its last slot has been settled.
    elif not _skips_future_slots(schedule, due_ms, now_ms) and not may_skip_past_slots(state, due_ms, now_ms):
        start_ms = min(due_ms, future_ms)  # The normal case.
    elif state.newest is None or _newest_run_hides_others(state, now_ms):
        start_ms = future_ms  # The due time is wrong, and nothing else shows which past slots have run.
    else:
        # The due time is wrong, so start where the schedule began. `_first_slot_from` then moves past the newest run.
        start_ms = min(defined_ms or future_ms, future_ms)

    if due_ms is not None and defined_ms is not None and not has_slot(schedule, due_ms):
        # The due time comes from an earlier schedule. The current schedule has no slots before it was defined.
        start_ms = max(start_ms, defined_ms)
    return _first_slot_from(start_ms, state, schedule, now_ms)


def may_skip_past_slots(state: JobState, due_ms: int, now_ms: int) -> bool:
    """Return whether a future due time may have jumped over past slots, because the job has several schedules.

    For example, a claim at 10:00 under a daily schedule makes tomorrow due, although an hourly schedule also has 11:00.
    """
    if due_ms <= now_ms or state.facts.is_overridden:
        return False
    return len(registry.schedules_in_code(state.metadata)) > 1


def first_unsettled_for_instance_ms(
    state: JobState, schedule: Schedule, now_ms: int, *, own_due_ms: int, changed_ms: int | None
) -> int | None:
    """Return the first unsettled slot of the schedule that one instance has for a job in code.

    Args:
        own_due_ms: The instance's position. As far as the instance knows, all its slots before this time are settled.
        changed_ms: When the instance's schedule replaced another one. Its earlier slots were never due.
    """
    due_ms = state.facts.due_ms
    future_ms = now_ms + 1
    hides_runs = _newest_run_hides_others(state, now_ms)
    if due_ms is None and state.facts.is_defined and hides_runs:
        # The job is registered but has no due time, so assume that its past slots are settled. Do not start at
        # `own_due_ms`, because the newest run does not show which slots have run since.
        start_ms = future_ms
    elif due_ms is None and state.newest is not None and state.newest.runner == IMPORT_RUNNER:
        start_ms = max(own_due_ms, state.newest.slot_ms + 1)  # The job is unregistered, but has run in another store.
    elif due_ms is None:
        start_ms = own_due_ms  # The job is new, or another schedule has ended.
    elif _is_of_another_schedule(due_ms, state, schedule) or _skips_future_slots(schedule, due_ms, now_ms):
        start_ms = own_due_ms  # The due time says nothing about this schedule.
    elif hides_runs:
        # Other instances may have run slots since `own_due_ms`. In the normal case below, `_first_slot_from` skips
        # those by means of the newest run. Here that run does not show them, so trust the due time.
        start_ms = due_ms
    else:
        start_ms = min(due_ms, own_due_ms)  # The normal case. The due time is the earlier one after a downtime.

    start_ms = min(start_ms, future_ms)
    if changed_ms is not None:
        start_ms = max(start_ms, changed_ms)
    return _first_slot_from(start_ms, state, schedule, now_ms)


def _first_slot_from(start_ms: int, state: JobState, schedule: Schedule, now_ms: int) -> int | None:
    """Return the first slot from `start_ms` on that follows all `settled_slots` and any operator's schedule change."""
    passed_ms = max(start_ms - 1, overridden_until_ms(state.facts, now_ms), *settled_slots(state, schedule, now_ms))
    return next_slot_ms(schedule, passed_ms)


def _newest_run_hides_others(state: JobState, now_ms: int) -> bool:
    """Return whether the newest run is manual, or started while the store's clock was ahead.

    Such a run hides which scheduled slot ran last, because a job's state omits the older runs that have ended.
    """
    newest = state.newest
    return newest is not None and (_is_off_schedule(newest) or newest.slot_ms > rules.horizon_ms(now_ms))


def _is_off_schedule(run: RunRecord) -> bool:
    """Return whether a run is manual or imported. A takeover changes the `reason` of a manual run."""
    return run.reason == "manual" or run.was_requested


def _is_of_another_schedule(due_ms: int, state: JobState, schedule: Schedule) -> bool:
    return not has_slot(schedule, due_ms) and schedule_text_of(state) != schedule.describe()


def settled_slots(state: JobState, schedule: Schedule, now_ms: int, *, with_paused: bool = True) -> list[int]:
    """Return the scheduled slots that a job's state shows to be settled, whatever its due time is."""
    facts = state.facts
    slots = []
    for run in (state.newest, *state.unfinished):
        if run is not None and not _is_off_schedule(run):
            slots.append(run.slot_ms)
    for entry in facts.missing_ranges:
        slot_ms = schedule.latest_ms(entry.last_ms)
        if slot_ms is not None and slot_ms >= entry.first_ms:  # The range may belong to another schedule.
            slots.append(slot_ms)
    skip = facts.last_skip
    # A slot that the store has refused as late stays due.
    if skip is not None and skip.reason != "late" and (with_paused or skip.reason != "paused"):
        slots.append(skip.slot_ms)
    # Omit slots after the horizon, the latest slot that may start now. They were recorded while the clock was ahead.
    return [slot_ms for slot_ms in slots if slot_ms <= rules.horizon_ms(now_ms)]


def overridden_until_ms(facts: JobFacts, now_ms: int) -> int:
    """Return the time just before an operator last changed the job's schedule, or `MIN_TIME_MS` if there is none."""
    override = facts.override
    if override is None or override.since_ms > rules.horizon_ms(now_ms):
        return rules.MIN_TIME_MS
    return min(override.since_ms - 1, now_ms)


def _skips_future_slots(schedule: Schedule, due_ms: int, now_ms: int) -> bool:
    """Return whether a due time was set by a sparser schedule, or while the store's clock was ahead."""
    horizon_ms = rules.horizon_ms(now_ms)
    # A correct due time in the future is the very next slot, so no other slot lies between the horizon and it.
    return due_ms > horizon_ms and (latest_slot_ms(schedule, due_ms - 1) or horizon_ms) > horizon_ms
