"""A job's list of lost slots. `settling` adds to it. A slot leaves it when its rerun succeeds or it is dismissed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from leaselib._model.job_facts import JobFacts
from leaselib._model.metadata import LAST_REQUEST_KEY, MAX_LOST_ENTRIES, MAX_SKIP_COUNT, LostSlots
from leaselib._model.records import JobState, Record
from leaselib._model.slots import has_slot, read_schedule, schedule_text_of
from leaselib.schedules import Schedule

GUARDED_KEYS = ("lost_at", LAST_REQUEST_KEY)
"""What an update of the list must expect, because stores cannot compare the list itself.

Every change of the list changes `lost_at`. When release 0.3 removes slots, it changes only `last_request`.
"""


def add(facts: JobFacts, lost: Sequence[LostSlots], schedule: Schedule, now_ms: int) -> dict[str, object]:
    """Return the changes that list more slots of a schedule. A range that continues the last one is joined to it."""
    entries = facts.lost
    first, *others = lost
    if entries and _continues(entries[-1], first, schedule):
        last = entries.pop()
        count = min(MAX_SKIP_COUNT, last.slot_count + first.slot_count)
        first = first._replace(first_ms=last.first_ms, slot_count=count)
    return replace_all(facts, [*entries, first, *others][-MAX_LOST_ENTRIES:], now_ms)


def _continues(earlier: LostSlots, later: LostSlots, schedule: Schedule) -> bool:
    if read_schedule(later.schedule) is None:
        return False  # Operators could not rerun the inner slots of a custom schedule.
    is_alike = earlier.reason == later.reason and earlier.schedule in (None, later.schedule)
    return is_alike and _follows(earlier, schedule) and schedule.next_ms(earlier.last_ms) == later.first_ms


def remove(state: JobState, slots_ms: Iterable[int], custom: Schedule | None = None) -> dict[str, object]:
    """Return the changes that take slots off the list. An instance passes its schedule, which may be a `custom` one."""
    ranges = list(_ranges(state, custom))
    for slot_ms in slots_ms:
        ranges = [(part, schedule) for lost, schedule in ranges for part in _without(lost, slot_ms, schedule)]
    entries = [lost for lost, _ in ranges]
    return {} if entries == state.facts.lost else replace_all(state.facts, entries)


def replace_all(facts: JobFacts, entries: Sequence[LostSlots], lost_at_ms: int = 0) -> dict[str, object]:
    """Return the changes that store a new list."""
    if not entries:
        return {"lost": None, "lost_at": None}
    return {"lost": [lost.to_json() for lost in entries], "lost_at": max(lost_at_ms, (facts.lost_at_ms or 0) + 1)}


def newest_first(state: JobState) -> Iterator[int]:
    """Yield the lost slots. Leave out each range whose inner slots are unknown."""
    for lost, schedule in reversed(list(_ranges(state))):
        slot_ms: int | None = lost.last_ms
        if schedule is not None:
            while slot_ms is not None and slot_ms >= lost.first_ms:
                yield slot_ms
                slot_ms = schedule.latest_ms(slot_ms - 1)
        elif not _has_inner_slots(lost):
            yield from dict.fromkeys((lost.last_ms, lost.first_ms))


def has_unknown_slots(state: JobState) -> bool:
    """Return whether `newest_first` leaves out a range, because its schedule is unknown or custom."""
    return any(schedule is None and _has_inner_slots(lost) for lost, schedule in _ranges(state))


def is_lost(state: JobState, slot_ms: int) -> bool:
    """Return whether a slot is known to be lost. The two ends of a range always are."""
    return any(_contains(lost, slot_ms, schedule) for lost, schedule in _ranges(state))


def repaired_slots_ms(runs: Iterable[Record]) -> set[int]:
    """Return the slots of which one of these runs is a successful rerun."""
    slots_ms = (run.rerun_of_ms for run in runs if run.status == "success")
    return {slot_ms for slot_ms in slots_ms if slot_ms is not None}


def _ranges(state: JobState, custom: Schedule | None = None) -> Iterator[tuple[LostSlots, Schedule | None]]:
    """Yield each entry with the schedule from which its inner slots follow, or None if that is unknown."""
    entries = state.facts.lost
    current = schedule_text_of(state) if entries else None
    for lost in entries:
        text = lost.schedule or current
        schedule = custom if custom is not None and custom.describe() == text else read_schedule(text)
        yield lost, schedule if schedule is not None and _follows(lost, schedule) else None


def _follows(lost: LostSlots, schedule: Schedule) -> bool:
    return has_slot(schedule, lost.first_ms) and has_slot(schedule, lost.last_ms)


def _has_inner_slots(lost: LostSlots) -> bool:
    return lost.slot_count > len({lost.first_ms, lost.last_ms})


def _contains(lost: LostSlots, slot_ms: int, schedule: Schedule | None) -> bool:
    if schedule is None:
        return slot_ms in (lost.first_ms, lost.last_ms)
    return lost.first_ms <= slot_ms <= lost.last_ms and has_slot(schedule, slot_ms)


def _without(lost: LostSlots, slot_ms: int, schedule: Schedule | None) -> list[LostSlots]:
    """Return what remains of a range without one slot. It stays whole if its new ends would be unknown."""
    if not _contains(lost, slot_ms, schedule) or (schedule is None and _has_inner_slots(lost)):
        return [lost]
    if schedule is None:
        return [LostSlots(end_ms, end_ms, lost.reason, 1) for end_ms in {lost.first_ms, lost.last_ms} - {slot_ms}]
    before = (lost.first_ms, schedule.latest_ms(slot_ms - 1))
    after = (schedule.next_ms(slot_ms), lost.last_ms)
    parts = []
    for first_ms, last_ms in (before, after):
        if first_ms is not None and last_ms is not None and first_ms <= last_ms:
            count = schedule.count_ms(first_ms, last_ms, MAX_SKIP_COUNT)
            parts.append(lost._replace(first_ms=first_ms, last_ms=last_ms, slot_count=count))
    return parts
