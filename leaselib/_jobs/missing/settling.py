"""Record why slots have no run, and move the job's due time past them.

A slot is *settled* once it has a run or a recorded reason for having none. A job's *due time*, the key `due` in its
record, is normally its first unsettled slot. `unsettled` describes the exceptions. A slot is *waiting* if its time has
come and it is not settled.

For example, an hourly job is due at 10:00, but its application is down until 11:30. The instance that starts then gives
up 10:00 and 11:00. It settles both with one update, which lists them as lost and moves the due time to 12:00.

Three rules keep a slot from being dropped unnoticed:

- Normally, only claims and this module move the due time past an unsettled slot. Monitoring and housekeeping may hide a
  job from lists, but never move its due time forward.
- Whoever pauses a job or replaces its schedule first settles its past slots under the old state, in the same update.
  A deploy uses a separate update for that.
- An instance emits the events for the slots that it gives up only after the store has recorded them, unless the store
  keeps no job records.

The functions here only compute the update. The reasons `missed`, `late` and `busy` make a slot lost, and any other
makes it skipped. `metadata.LOST_REASONS` explains those three.
"""

import itertools
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.effective_options import HandlerOptions, read_options
from leaselib._jobs.definitions.slots import latest_slot_ms, next_slot_ms, read_schedule, schedule_text_of
from leaselib._jobs.missing import backlog, displaced, kinds, lost_overlaps, ranges
from leaselib._jobs.missing.unsettled import first_unsettled_ms, may_skip_past_slots
from leaselib._jobs.pauses.effects import covered_from_ms, delayed_from_ms, delaying_pause, paused_periods
from leaselib._leases import rules
from leaselib._leases.enums import SkipReason
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import LOST_REASONS, MAX_SKIP_COUNT, MetadataChanges, MissingRange, Pause
from leaselib._leases.records import JobState
from leaselib._util.clock import from_ms
from leaselib.schedules import At, Schedule

_GUARDED_KEYS = ("version", "due", "skipped", "paused", "schedule", ranges.GUARD_KEY)
"""A settlement fails if a concurrent edit, claim, pause or settlement has changed one of these keys."""
CATCH_UP_CUTOFF_MS = 1_000
"""A missed slot is not caught up if the next slot is due this soon, because its run would block that slot."""

Periods = Sequence[tuple[range, SkipReason | None]]
"""The reasons for the slots in some periods. The first match applies, and None keeps a slot unsettled."""


class Skipped(NamedTuple):
    """Consecutive slots that will not run."""

    first_ms: int
    last_ms: int
    reason: SkipReason
    slot_count: int


class Settlement(NamedTuple):
    """A conditional update of a job's record, and its effects.

    Attributes:
        skipped: The slots that the update settles.
        dropped: The ranges that the update removes from the job's list of missing slots, because that list is full.
    """

    changes: MetadataChanges
    expected: dict[str, object]
    skipped: Sequence[Skipped]
    dropped: Sequence[MissingRange]

    @property
    def ends_schedule(self) -> bool:
        """Whether the update settles the job's last slot, as for any one-off. No later run can then make up for it."""
        return "due" in self.changes and self.changes["due"] is None


def settle(state: JobState, schedule: Schedule, skipped: Sequence[Skipped], now_ms: int) -> Settlement:
    """Return the update that records one or more slots, and makes the slot after them due."""
    due_ms = next_slot_ms(schedule, skipped[-1].last_ms)
    return _settle(state, schedule, skipped, now_ms, _move_due_time(state, skipped, due_ms, now_ms))


def catch_up_cutoff_ms(slot_ms: int, following_ms: int) -> int:
    """Return the last time at which a missed slot is far enough from the following one to be caught up."""
    return following_ms - min(CATCH_UP_CUTOFF_MS, (following_ms - slot_ms) // 2)


def with_earlier_changes(state: JobState, changes: MetadataChanges, settlement: Settlement | None) -> Settlement:
    """Return one update of `state` that makes some changes, and includes a settlement that was computed after them."""
    expected = state.facts.expected(*_GUARDED_KEYS, "bulk_pause", "delayed_from")
    if settlement is None:
        return Settlement(changes, expected, (), ())
    return settlement._replace(changes=changes | settlement.changes, expected=expected)


def settle_lost_overlap(state: JobState, schedule: Schedule, known_ms: int | None, now_ms: int) -> Settlement | None:
    """Return the update that lists the last skipped slot as lost, or None if that slot was an ordinary overlap.

    The store normally records a blocked slot as an overlap. But if each slot needs its own call, two kinds are lost.
    A *displaced* slot is the first that comes due while the job runs outside its scheduled time, as in a rerun. A late
    run's *backlog* is the slots that were already due when it started. If the skipped slot is in the backlog of a live
    run, this update lists the rest of that backlog too.

    `known_ms` is a slot that the caller already knows to be lost. It is needed if `state` no longer includes the run
    that blocked the slot.
    """
    skip, slot_ms = state.facts.last_skip, lost_overlaps.unlisted_slot_ms(state, schedule, known_ms)
    if slot_ms is None:
        return None
    assert skip is not None
    last_ms = backlog.end_of_backlog_ms(state, schedule, slot_ms, now_ms)
    if last_ms > slot_ms:
        spans = give_reasons(schedule, slot_ms, last_ms, [(range(slot_ms, last_ms + 1), "busy")])
        return settle(state, schedule, spans, now_ms)
    changes: MetadataChanges = {"skipped": list(skip._replace(reason="busy"))}
    return _settle(state, schedule, [Skipped(slot_ms, slot_ms, "busy", 1)], now_ms, changes)


def correct_due_time(state: JobState, schedule: Schedule, due_ms: int, now_ms: int) -> Settlement:
    """Return the update that changes the due time without settling a slot."""
    return _settle(state, schedule, (), now_ms, {"due": due_ms})


def _settle(
    state: JobState, schedule: Schedule, skipped: Sequence[Skipped], now_ms: int, changes: MetadataChanges
) -> Settlement:
    """Complete an update: list the lost slots among `skipped`, and make it conditional on `_GUARDED_KEYS`."""
    lost = [MissingRange(*span, schedule.describe()) for span in skipped if span.reason in LOST_REASONS]
    dropped: list[MissingRange] = []
    if lost:
        listing, dropped = ranges.add(state.facts, lost, schedule, now_ms)
        changes = changes | listing
    if skipped and (pause := delaying_pause(state.facts, now_ms, is_one_off=isinstance(schedule, At))):
        changes = changes | {"delayed_from": [pause.since_ms, skipped[-1].last_ms + 1]}  # These no longer wait.
    return Settlement(changes, state.facts.expected(*_GUARDED_KEYS), skipped, dropped)


def _move_due_time(state: JobState, skipped: Sequence[Skipped], due_ms: int | None, now_ms: int) -> MetadataChanges:
    changes: MetadataChanges = {"due": due_ms, "skipped": _last_skip(state, skipped)}
    if due_ms is None and state.facts.is_stored:  # The job has finished.
        changes["expires"] = now_ms + (state.facts.retention_ms or 0)
        if skipped[-1].reason in LOST_REASONS:
            changes["failed"] = True
    return changes


def _last_skip(state: JobState, skipped: Sequence[Skipped]) -> list[object]:
    """Return the record's new `LastSkip`. Its `streak` counts consecutive skipped slots, and restarts after a run."""
    streak = sum(span.slot_count for span in skipped)
    previous = state.facts.last_skip
    if previous is not None and (state.newest is None or state.newest.slot_ms < previous.slot_ms):
        streak += previous.streak
        if previous.slot_ms >= skipped[0].first_ms:
            streak -= 1  # The previous skip is among these slots, and the store counted it when refusing its claim.
    return [skipped[-1].last_ms, skipped[-1].reason, streak]


class Inherited(NamedTuple):
    """The last own pause and the options of a stored job's handler. The job's record does not have them."""

    pause: Pause | None = None
    options: HandlerOptions | None = None


def settle_before_pause(state: JobState, now_ms: int, inherited: Inherited) -> Settlement | None:
    """Return the update that settles the slots which are waiting when a pause changes, or None if there are none."""
    return _settle_waiting(state, now_ms, inherited, is_pause=True)


def settle_before_extra_run(state: JobState, now_ms: int, inherited: Inherited) -> Settlement | None:
    """Return the update that settles the slots which a run that starts now supersedes, or None if there are none."""
    return _settle_waiting(state, now_ms, inherited, is_pause=False)


def settle_all_but(state: JobState, kept_ms: int | None, now_ms: int, inherited: Inherited) -> Settlement | None:
    """Return the update that settles the waiting slots except `kept_ms`, or None if there are none."""
    return _settle_waiting(state, now_ms, inherited, is_pause=False, kept_ms=kept_ms)


def _settle_waiting(
    state: JobState, now_ms: int, inherited: Inherited, *, is_pause: bool, kept_ms: int | None = None
) -> Settlement | None:
    facts = state.facts
    if facts.due_ms is None or not _may_have_waiting_slots(state, facts.due_ms, now_ms):
        return None
    text = schedule_text_of(state)
    if text is None:
        return None  # The job is malformed or unregistered. An instance that registers it will settle the slots.
    schedule = read_schedule(text)
    known_slots = schedule or _due_slot_alone(facts, facts.due_ms)
    if known_slots is None:
        return None
    if facts.is_stored and next_slot_ms(known_slots, facts.due_ms) is None:
        return None  # The last slot of a stored job waits for the end of the pause or the run.

    skipped = waiting_slots(state, known_slots, now_ms, inherited, kept_ms, is_pause=is_pause)
    if not skipped:
        return None
    due_ms = _placeholder_due_ms(facts.due_ms) if schedule is None else next_slot_ms(schedule, skipped[-1].last_ms)
    return _settle(state, known_slots, skipped, now_ms, _move_due_time(state, skipped, due_ms, now_ms))


def settle_before_new_schedule(
    state: JobState, now_ms: int, inherited: Inherited, kept_ms: int | None
) -> Settlement | None:
    """Return the update that settles the waiting slots of a schedule that ends now, or None if there are none.

    The caller adds the new due time. The slot `kept_ms` stays due, because the new schedule has it too.
    """
    facts = state.facts
    if facts.due_ms is None or not _may_have_waiting_slots(state, facts.due_ms, now_ms):
        return None
    text = schedule_text_of(state)
    schedule = read_schedule(text)
    if isinstance(schedule, At):
        return None  # A one-off moves to its new time.
    if facts.is_stored and text is None:
        return None  # A malformed definition has no slots.
    known_slots = schedule or _due_slot_alone(facts, facts.due_ms)
    if known_slots is None:
        return None

    skipped = waiting_slots(state, known_slots, now_ms, inherited, kept_ms)
    if not skipped:
        return None
    changes: MetadataChanges = {}
    if schedule is None:
        changes["skipped"] = _last_skip(state, skipped)  # `_due_slot_alone` reads this at the next change.
    return _settle(state, known_slots, skipped, now_ms, changes)


def _may_have_waiting_slots(state: JobState, due_ms: int, now_ms: int) -> bool:
    if due_ms <= now_ms or may_skip_past_slots(state, due_ms, now_ms):
        return True
    return delayed_from_ms(state.facts, now_ms, is_one_off=False) is not None


def _placeholder_due_ms(settled_ms: int) -> int:
    """Return the due time that stands for "whichever slot follows this settled one". It is not a slot itself.

    Only instances can compute the next slot of a custom schedule. They search for it from the due time.
    """
    return settled_ms + 1


def _due_slot_alone(facts: JobFacts, due_ms: int) -> At | None:
    """Return all that the record says about a custom or unregistered schedule: its due slot."""
    skip = facts.last_skip
    if skip is not None and due_ms == _placeholder_due_ms(skip.slot_ms):
        return None  # An earlier change has settled the due slot, and could not compute the next one.
    return At(from_ms(due_ms))


def waiting_slots(
    state: JobState,
    schedule: Schedule,
    now_ms: int,
    inherited: Inherited,
    kept_ms: int | None,
    *,
    is_pause: bool = False,
    between: tuple[int, int] | None = None,
) -> tuple[Skipped, ...]:
    """Give a reason to each unsettled slot up to now, or to those `between` a slot and a time.

    The slot `kept_ms` gets none, so that it stays due.
    """
    first_ms, last_ms = between or (first_unsettled_ms(state, schedule, now_ms), now_ms)
    if first_ms is None:
        return ()
    periods: list[tuple[range, SkipReason | None]] = []
    jitter_ms = read_options(state, inherited.options).max_jitter_ms
    if is_pause:  # Omit a slot that may only be waiting out its jitter. An instance will settle it.
        periods.append((range(covered_from_ms(schedule, now_ms, jitter_ms), now_ms + 1), None))
    if kept_ms is not None:
        periods.append((range(kept_ms, kept_ms + 1), None))
    is_one_off = kinds.is_one_off(state)  # `schedule` may be only the due slot of a custom schedule.
    for times in paused_periods(state.facts, inherited.pause, schedule, now_ms, jitter_ms, is_one_off=is_one_off):
        periods.append((times, "paused"))
    # With `overlap="skip"`, slots during a run are overlaps. If a stored job inherits that option from its handler, its
    # record does not show it, and `overlap_of` returns None. Such slots then count as `missed`, and are listed as lost.
    if registry.overlap_of(state.metadata) == "skip":
        running = [times for run in state.unfinished for times in rules.running_times(run, now_ms)]
        if kinds.on_record(state) == "each-slot":  # Each slot needs its own call, so a displaced slot is lost.
            periods += displaced_periods(displaced.slots_of_unfinished_runs(state, schedule), running)
        periods += [(times, "overlap") for times in running]
    return give_reasons(schedule, first_ms, last_ms, periods)


def displaced_periods(slots: Iterable[int], running: Sequence[range]) -> list[tuple[range, SkipReason]]:
    """Return a period with the reason `busy` for each of these slots that lies within a `running` time.

    `slots` are those that the job's unfinished runs would displace if they never ended. A run that had died before such
    a slot came due did not displace it.
    """
    periods: list[tuple[range, SkipReason]] = []
    for slot_ms in slots:
        if any(slot_ms in times for times in running):
            periods.append((range(slot_ms, slot_ms + 1), "busy"))
    return periods


def give_reasons(schedule: Schedule, first_ms: int, last_ms: int, periods: Periods) -> tuple[Skipped, ...]:
    """Give a reason to the slot `first_ms` and to those that follow it up to `last_ms`. The default is `missed`."""
    # The reason can change only where a period begins or ends. Going by these sections avoids visiting each slot.
    bounds: set[int] = set()
    for times, _ in periods:
        bounds.update(bound_ms for bound_ms in (times.start, times.stop) if first_ms < bound_ms <= last_ms)
    sections = itertools.pairwise([first_ms, *sorted(bounds), last_ms + 1])

    skipped: list[Skipped] = []
    previous_reason = None
    for start_ms, stop_ms in sections:
        slot_ms = first_ms if start_ms == first_ms else next_slot_ms(schedule, start_ms - 1)
        if slot_ms is None or slot_ms >= stop_ms:
            continue  # The section has no slot.
        reason = _reason_of(slot_ms, periods)
        if reason is not None:
            if reason == previous_reason:
                slot_ms = skipped.pop().first_ms  # Extend the previous span instead of adding one.
            end_ms = max(slot_ms, latest_slot_ms(schedule, stop_ms - 1) or slot_ms)
            slot_count = max(1, schedule.count_ms(slot_ms, end_ms, MAX_SKIP_COUNT))
            skipped.append(Skipped(slot_ms, end_ms, reason, slot_count))
        previous_reason = reason
    return tuple(skipped)


def _reason_of(slot_ms: int, periods: Periods) -> SkipReason | None:
    for times, reason in periods:
        if slot_ms in times:
            return reason
    return "missed"
