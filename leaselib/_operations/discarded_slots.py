"""Find the slots that a change of schedule or a pause discards. These functions do no I/O.

Instances plan a job by its current schedule. So whoever replaces a schedule must record its overdue slots as lost, in
the same update: an operator, `put_job`, or the first instance of a deploy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import cast

from leaselib._model import registry, rules
from leaselib._model.job_facts import JobFacts
from leaselib._model.metadata import MAX_SKIP_COUNT, LostSlots, Pause
from leaselib._model.records import JobState
from leaselib._operations.rerun_targets import schedule_of
from leaselib._operations.updates import Change
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_iso
from leaselib.schedules import At, Schedule

JUST_DUE_MS = 10_000
"""A change or a pause that follows the latest slot this closely covers it. The slot may be waiting out its jitter."""

HandlerPause = Callable[[str], Pause | None]
"""Returns the last pause of a handler."""


def with_discarded_slots(change: Change, state: JobState, now_ms: int, handler_pause: HandlerPause) -> Change:
    """Return a change that also records the slots that it discards by setting a new due time."""
    if "due" not in change.changes:
        return change
    due_ms = cast("int | None", change.changes["due"])
    kept = range(0) if due_ms is None else range(due_ms, due_ms + 1)
    lost = discarded_slots(state, kept, now_ms, handler_pause)
    if not lost:
        return change
    expected = state.facts.expected("due", "lost_at", "last_request", "paused")
    return Change(change.changes | state.facts.add_lost(lost, now_ms), change.expected | expected)


def discard_warnings(change: Change | None, state: JobState) -> list[str]:
    """Return a message if a change records slots as lost."""
    if change is None or not change.changes.get("lost") or state.facts.due_ms is None:
        return []
    message = (
        f"Its old schedule has slots since {format_iso(from_ms(state.facts.due_ms))} that no instance has started. "
        "They are now listed as lost; see `leaselib rerun --lost`."
    )
    return [message]


def discarded_slots(
    state: JobState,
    kept: range,
    now_ms: int,
    handler_pause: HandlerPause = lambda _: None,
    *,
    may_still_run: bool = False,
) -> list[LostSlots]:
    """Return the past slots of the schedule in force that have neither a run nor a reason, except those in `kept`.

    `may_still_run` leaves out the recent slots as well, for an instance that would start them despite the record.
    """
    facts = state.facts
    due_ms = facts.due_ms
    if due_ms is None or due_ms > now_ms:
        return []
    schedule = schedule_of(state)
    if schedule is None or isinstance(schedule, At):  # A new time moves a one-off, so it is not lost.
        return []
    if schedule.latest_ms(due_ms) != due_ms:  # The last claim of an earlier schedule has left it, in a rolling deploy.
        due_ms = max(due_ms, facts.since_ms or due_ms)
    before_ms = _effective_ms(schedule, now_ms)
    if may_still_run:
        before_ms = min(schedule.latest_ms(now_ms) or now_ms, now_ms - (facts.overdue_after_ms or 0))
    owed = range(max([due_ms - 1, *decided_slots(state, schedule, now_ms)]) + 1, before_ms)
    if not owed:
        return []
    lost = []
    for times in _without(owed, [kept, *_excused_times(state, schedule, now_ms, handler_pause)]):
        first_ms, last_ms = schedule.next_ms(times.start - 1), schedule.latest_ms(times.stop - 1)
        if first_ms is not None and last_ms is not None and first_ms <= last_ms:
            count = schedule.count_ms(first_ms, last_ms, MAX_SKIP_COUNT)
            lost.append(LostSlots(first_ms, last_ms, "missed", count, schedule.describe()))
    return lost


def decided_slots(state: JobState, schedule: Schedule, now_ms: int) -> list[int]:
    """Return the scheduled slots that a job's state shows to have a run or a recorded reason."""
    facts = state.facts
    slots_ms = [run.slot_ms for run in (state.newest, *state.unfinished) if run is not None and run.reason != "manual"]
    for lost in facts.lost:
        slot_ms = schedule.latest_ms(lost.last_ms)
        if slot_ms is not None and slot_ms >= lost.first_ms:  # The range may belong to another schedule.
            slots_ms.append(slot_ms)
    if (skip := facts.last_skip) is not None and skip.reason != "late":
        slots_ms.append(skip.slot_ms)
    return [slot_ms for slot_ms in slots_ms if slot_ms <= rules.horizon_ms(now_ms)]


def paused_from_ms(schedule: Schedule, facts: JobFacts) -> int:
    """Return the time from which a job's own pause accounts for slots. Earlier ones were lost before it began."""
    if facts.pause is None or facts.paused_from_ms is None:
        return rules.MIN_TIME_MS
    return _effective_ms(schedule, min(facts.paused_from_ms, facts.pause.since_ms))


def _effective_ms(schedule: Schedule, action_ms: int) -> int:
    """Return the time from which an action accounts for slots. That includes a slot that was just due."""
    slot_ms = schedule.latest_ms(action_ms)
    return slot_ms if slot_ms is not None and action_ms - slot_ms <= JUST_DUE_MS else action_ms


def _excused_times(state: JobState, schedule: Schedule, now_ms: int, handler_pause: HandlerPause) -> Iterator[range]:
    """Yield the periods whose slots are skipped on purpose."""
    facts = state.facts
    if (pause := facts.pause) is not None:
        yield range(paused_from_ms(schedule, facts), pause.until_ms or rules.MAX_TIME_MS)
    if facts.handler is not None and (pause := handler_pause(facts.handler)) is not None:
        yield range(_effective_ms(schedule, pause.since_ms), pause.until_ms or rules.MAX_TIME_MS)
    if not registry.allows_overlap(state.metadata):
        yield from (rules.running_times(run, now_ms) for run in state.unfinished)


def _without(times: range, gaps: list[range]) -> Iterator[range]:
    """Yield the parts of a period that lie outside all gaps."""
    start_ms = times.start
    for gap in sorted(filter(None, gaps), key=lambda gap: gap.start):
        if part := range(start_ms, min(gap.start, times.stop)):
            yield part
        start_ms = max(start_ms, gap.stop)
    if part := range(start_ms, times.stop):
        yield part
