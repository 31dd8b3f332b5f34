"""Keep the slots that a pause delays, and settle them when it ends. These functions do no I/O.

A pause of all jobs is a downtime that sends no alert. Suppose that it lasts from 09:30 to 12:02, for an hourly job with
the default options. At its end, 10:00 and 11:00 are listed as lost, and 12:00 stays due, so that it is caught up.
A slot that was already waiting for a thread or a `rate` outlasts a short pause, as it outlasts a short downtime.
`_jobs.pauses.effects` says which pauses delay slots in this way.

The store knows only one kind of pause. It refuses every slot before the pause's end, even afterwards, and a refused
claim moves the job's due time on. So a delay has three steps:

1. `begin` saves the due time in the key `delayed_from`.
2. `restore_due_time` undoes what refused claims have done. An instance makes one such claim before it notices the
   pause.
3. `end` removes the pause from the record, and lists the slots that cannot be caught up. A resume does that itself. An
   instance does it after a pause that has run out, and for whatever the resume could not decide.
"""

from leaselib._jobs.definitions.effective_options import RecordedOptions, read_options
from leaselib._jobs.definitions.slots import is_waiting_one_off, latest_slot_ms, next_slot_ms, schedule_of
from leaselib._jobs.missing import settling
from leaselib._jobs.missing.settling import Inherited, Settlement
from leaselib._jobs.missing.unsettled import first_unsettled_ms, passed_slot_ms
from leaselib._jobs.pauses.effects import delayed_from_ms, delaying_pause, was_delayed
from leaselib._jobs.pauses.plans import end_of_delay_changes
from leaselib._leases.metadata import MetadataChanges, Pause
from leaselib._leases.records import JobState
from leaselib._leases.rules.jobs import with_changes
from leaselib.schedules import At, Schedule

PICKUP_MS = 10_000
"""How long after the end of a pause an instance may need to notice it."""


def begin(state: JobState, pause: Pause, inherited: Inherited, now_ms: int) -> Settlement | None:
    """Return the update that accompanies a pause which delays the job's slots, or None if the job needs none.

    Of the slots that are already waiting, only the latest could be caught up, so the others are settled now.
    """
    facts, schedule = state.facts, schedule_of(state)
    if not state.metadata:
        return None  # The job is unregistered or unreadable, so an instance saves the time.
    if facts.is_stored and (facts.due_ms is None or is_waiting_one_off(state)):
        return None  # The store itself keeps a stored one-off due.
    changes = restore_due_time(state, schedule, now_ms)
    restored = with_changes(state, changes)
    kept_ms = restored.facts.due_ms if schedule is None else latest_slot_ms(schedule, now_ms)
    if isinstance(schedule, At) and not was_delayed(facts, schedule.slot_ms, now_ms):
        options = read_options(state)
        if now_ms - schedule.slot_ms > max(options.max_late_ms, options.catch_up_ms):
            kept_ms = None  # It was missed before this pause.
    settlement = settling.settle_all_but(restored, kept_ms, now_ms, inherited)
    settlement = settling.with_earlier_changes(state, changes, settlement)
    due_ms = with_changes(state, settlement.changes).facts.due_ms
    settlement.changes["delayed_from"] = [pause.since_ms, now_ms if due_ms is None else min(due_ms, now_ms)]
    return settlement


def restore_due_time(state: JobState, schedule: Schedule | None, now_ms: int) -> MetadataChanges:
    """Return the changes that make a delayed slot due again, if a refused claim has passed it."""
    slot_ms = None if schedule is None else passed_slot_ms(state, schedule, now_ms)
    if slot_ms is None:
        return {}
    skip = state.facts.last_skip
    is_refusal = skip is not None and skip.reason == "paused" and skip.slot_ms >= slot_ms
    return {"due": slot_ms, "skipped": None} if is_refusal else {"due": slot_ms}


def preserve(state: JobState, schedule: Schedule, now_ms: int) -> Settlement | None:
    """Return the update with which an instance keeps a job's delayed slots due, or None if the record is right."""
    facts, is_one_off = state.facts, isinstance(schedule, At)
    if facts.is_stored and is_one_off:
        return None
    changes = restore_due_time(state, schedule, now_ms)
    pause = delaying_pause(facts, now_ms, is_one_off=is_one_off)
    if pause is None and facts.delay is not None:
        changes["delayed_from"] = None
    elif pause is not None and pause.is_active(now_ms) and (facts.delay is None or facts.delay[0] != pause.since_ms):
        # The pause comes from old data, from an import or from the global pause. Without the key, the refused slots
        # would count as skipped once the pause has run out.
        from_ms = delayed_from_ms(facts, now_ms, is_one_off=is_one_off)
        changes["delayed_from"] = [pause.since_ms, from_ms or pause.since_ms]
    return settling.with_earlier_changes(state, changes, None) if changes else None


def end_after_resume(
    state: JobState, resume: MetadataChanges, inherited: Inherited, options: RecordedOptions | None, delay: range
) -> Settlement | None:
    """Return the update that completes the changes of a resume, or None if only an instance knows the schedule.

    `delay` lasts from the start of the pause until now. Without `options`, the latest slot stays due, and an instance
    decides whether to catch it up.
    """
    schedule, now_ms = schedule_of(state), delay.stop
    if schedule is None:
        return None
    changes = resume | restore_due_time(with_changes(state, resume), schedule, now_ms) | {"delayed_from": None}
    resumed = with_changes(state, changes)
    first_ms = first_unsettled_ms(resumed, schedule, now_ms)
    settlement = settle_delayed(resumed, schedule, first_ms, delay, inherited, options, now_ms)
    return settling.with_earlier_changes(state, changes, settlement)


def end(
    state: JobState, schedule: Schedule, first_ms: int | None, now_ms: int, *, has_limit: bool
) -> Settlement | None:
    """Return the update that removes a delaying pause which has ended, if the store would still refuse its slots."""
    facts, is_one_off = state.facts, isinstance(schedule, At)
    pause = delaying_pause(facts, now_ms, is_one_off=is_one_off)
    if pause is None or pause.is_active(now_ms) or (facts.is_stored and is_one_off):
        return None
    assert pause.until_ms is not None
    changes = end_of_delay_changes(facts, min(pause.until_ms, now_ms)) | {"delayed_from": None}
    if facts.last_bulk_pause is None:  # It is the own pause of a one-off in code.
        if first_ms is None or not pause.covers(first_ms):
            return None
        changes["paused"] = None
        if has_limit:
            del changes["delayed_until"]  # If the one-off is too late now, the planner reports that with an alert.
    return settling.with_earlier_changes(state, changes, None)


def settle_delayed(
    state: JobState,
    schedule: Schedule,
    first_ms: int | None,
    delay: range,
    inherited: Inherited,
    options: RecordedOptions | None,
    now_ms: int,
) -> Settlement | None:
    """Return the update that settles the slots from `first_ms` to the end of a delay, except one to catch up."""
    end_ms = delay.stop
    if first_ms is None or first_ms >= end_ms:
        return None
    latest_ms = max(first_ms, latest_slot_ms(schedule, end_ms - 1) or first_ms)
    following_ms = next_slot_ms(schedule, latest_ms)
    is_kept = options is None or _can_catch_up(state, schedule, latest_ms, delay, options)
    if following_ms is not None:
        is_kept &= min(now_ms, end_ms + PICKUP_MS) <= settling.catch_up_cutoff_ms(latest_ms, following_ms)
    if following_ms is None and first_ms == latest_ms and (state.facts.is_stored or isinstance(schedule, At)):
        # Neither another pause nor an overlap skips this slot.
        skipped = () if is_kept else settling.give_reasons(schedule, first_ms, first_ms, [])
    else:
        kept_ms = latest_ms if is_kept else None
        skipped = settling.waiting_slots(state, schedule, now_ms, inherited, kept_ms, between=(first_ms, end_ms - 1))
    return settling.settle(state, schedule, skipped, now_ms) if skipped else None


def _can_catch_up(state: JobState, schedule: Schedule, slot_ms: int, delay: range, options: RecordedOptions) -> bool:
    """Return whether the latest slot of a delay may start at its end."""
    facts, newest, is_one_off = state.facts, state.newest, isinstance(schedule, At)
    is_superseded = newest is not None and newest.slot_ms > slot_ms and not options.allows_overlap
    # Neither another run nor the job's own pause skips such a slot. It waits for them to end.
    is_last_of_stored_job = facts.is_stored and next_slot_ms(schedule, slot_ms) is None
    if is_superseded and not is_last_of_stored_job:
        return False  # The store refuses the slot, because an extra run has started during the pause.
    if options.has_limit and delay.stop - slot_ms > max(options.max_late_ms, options.catch_up_ms):
        return False
    if is_one_off:
        return True
    own_pause = None if is_last_of_stored_job else facts.last_own_pause
    downtime_ms = delay.stop - max(slot_ms, delay.start)  # Before the pause, the slot may have waited for a thread.
    return downtime_ms < options.catch_up_ms and not (own_pause is not None and own_pause.covers(slot_ms))
