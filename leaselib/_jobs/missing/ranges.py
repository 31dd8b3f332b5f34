"""Read and edit the list of missing slots in a job's record: its lost slots, and failed ones from `old_failures`.

The list consists of *ranges* of consecutive slots. The first and last slot of a range, its *ends*, are stored.
The *inner slots* between them are computed from the schedule. That is not always possible, because a custom schedule
is known only to the instances that have it in their code.

A slot leaves the list when its rerun succeeds, when it is dismissed, or with a warning when the list is full.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from leaselib._jobs.definitions.slots import has_slot, read_schedule, schedule_text_of
from leaselib._leases.job_facts import JobFacts
from leaselib._leases.metadata import FAILED, MAX_MISSING_RANGES, MAX_SKIP_COUNT, MetadataChanges, MissingRange
from leaselib._leases.records import JobState
from leaselib.schedules import Schedule

GUARD_KEY = "lost_at"
"""The key that shows whether the list has changed since it was read. Stores cannot compare the list itself.

Every update of the list changes this key. Its value is roughly the time at which a slot was last lost.
"""


class Span(NamedTuple):
    """A range, and the schedule that gives its inner slots. `schedule` is None if it is unknown."""

    entry: MissingRange
    schedule: Schedule | None

    @property
    def has_known_slots(self) -> bool:
        """Whether each slot is known, from the schedule or because the range has only its ends."""
        return self.schedule is not None or self.entry.slot_count <= len(self._ends)

    @property
    def _ends(self) -> list[int]:
        return sorted({self.entry.first_ms, self.entry.last_ms})

    def has(self, slot_ms: int) -> bool:
        """Return whether a slot is known to be in the range. Its two ends always are."""
        if self.schedule is None:
            return slot_ms in self._ends
        return self.entry.first_ms <= slot_ms <= self.entry.last_ms and has_slot(self.schedule, slot_ms)

    def slots(self, after_ms: int) -> Iterator[int]:
        """Yield the slots after a time, if all are known."""
        if self.schedule is not None:
            slot_ms = self.schedule.next_ms(max(self.entry.first_ms - 1, after_ms))
            while slot_ms is not None and slot_ms <= self.entry.last_ms:
                yield slot_ms
                slot_ms = self.schedule.next_ms(slot_ms)
        elif self.has_known_slots:
            yield from (end_ms for end_ms in self._ends if end_ms > after_ms)

    def without(self, slot_ms: int) -> list[MissingRange]:
        """Return what remains without one slot. The range stays whole if its new ends would be unknown."""
        entry, schedule = self
        if not self.has(slot_ms) or not self.has_known_slots:
            return [entry]
        if schedule is None:
            return [MissingRange(end_ms, end_ms, entry.reason, 1) for end_ms in self._ends if end_ms != slot_ms]
        before = (entry.first_ms, schedule.latest_ms(slot_ms - 1))
        after = (schedule.next_ms(slot_ms), entry.last_ms)
        parts = []
        for first_ms, last_ms in (before, after):
            if first_ms is not None and last_ms is not None and first_ms <= last_ms:
                count = schedule.count_ms(first_ms, last_ms, MAX_SKIP_COUNT)
                parts.append(entry._replace(first_ms=first_ms, last_ms=last_ms, slot_count=count))
        return parts

    def until(self, last_ms: int) -> list[MissingRange]:
        """Return what remains without the slots after a time. The range stays whole if its slots are unknown."""
        first_later_ms = next(self.slots(last_ms), None)
        if first_later_ms is None:
            return [self.entry]
        return [part for part in self.without(first_later_ms) if part.last_ms <= last_ms]


def add(
    facts: JobFacts, added: Sequence[MissingRange], schedule: Schedule, now_ms: int
) -> tuple[MetadataChanges, list[MissingRange]]:
    """Return the changes that list more slots of a schedule, and the ranges that they push off the list.

    A range that continues the last one is joined to it.
    """
    entries = facts.missing_ranges  # This is a copy.
    first, *others = added
    if entries and _continues(entries[-1], first, schedule):
        first = _join(entries.pop(), first)
    return _replace_within_limit(facts, [*entries, first, *others], now_ms)


def add_failures(
    facts: JobFacts, reasons: Mapping[int, str], schedule: Schedule
) -> tuple[MetadataChanges, list[MissingRange]]:
    """Return the changes that list failed slots, and the ranges that they push off the list.

    `reasons` maps each slot to `failed` or `cancelled`. Unlike in `add`, the slots can be older than the listed ones.
    """
    added = [MissingRange(slot_ms, slot_ms, reason, 1, schedule.describe()) for slot_ms, reason in reasons.items()]
    entries: list[MissingRange] = []
    for entry in sorted([*facts.missing_ranges, *added], key=lambda entry: entry.first_ms):
        # Only a newly added failed slot may extend the range before it. A cancelled slot needs a range of its own,
        # because `Review.cancelled_slots` in `review.py` reads only the first slot of each range.
        may_be_joined = entry in added and entry.reason == FAILED
        if may_be_joined and entries and _continues(entries[-1], entry, schedule):
            entries[-1] = _join(entries[-1], entry)
        else:
            entries.append(entry)
    # These slots were not lost, so pass the old `lost_at`, which `replace` raises by just a millisecond. If the job has
    # no `lost_at` yet, use the latest of these slots.
    return _replace_within_limit(facts, entries, facts.lost_at_ms or max(reasons))


def _join(earlier: MissingRange, later: MissingRange) -> MissingRange:
    count = min(MAX_SKIP_COUNT, earlier.slot_count + later.slot_count)
    return later._replace(first_ms=earlier.first_ms, slot_count=count)


def _replace_within_limit(
    facts: JobFacts, entries: Sequence[MissingRange], lost_at_ms: int
) -> tuple[MetadataChanges, list[MissingRange]]:
    """Return the changes that store a list within its limit, and the ranges whose slots are no longer listed.

    First drop the copies of slots that `failures` still lists, which loses nothing. Then drop the shortest ranges, and
    of those the oldest, so that scattered slots never push an outage off the list.
    """
    # Removing an inner slot splits its range, so the list may already exceed the maximum. Then just do not let it grow.
    limit = max(MAX_MISSING_RANGES, len(facts.missing_ranges))
    excess = max(0, len(entries) - limit)
    older = entries[:-1]  # The newest range always stays.
    dropped = sorted(older, key=lambda entry: (not facts.is_copy(entry), entry.slot_count))[:excess]
    kept = [entry for entry in entries if entry not in dropped]
    unlisted = [entry for entry in dropped if not facts.is_copy(entry)]
    return replace(facts, kept, lost_at_ms), sorted(unlisted, key=lambda entry: entry.first_ms)


def _continues(earlier: MissingRange, later: MissingRange, schedule: Schedule) -> bool:
    if read_schedule(later.schedule) is None:
        return False  # Do not join a custom schedule's slots, because operators could not rerun the inner ones.
    is_alike = earlier.reason == later.reason and earlier.schedule in (None, later.schedule)
    return is_alike and _follows(earlier, schedule) and schedule.next_ms(earlier.last_ms) == later.first_ms


def remove(state: JobState, slots: Iterable[int], custom: Schedule | None = None) -> MetadataChanges:
    """Return the changes that take slots off the list. `custom` is a schedule that only an instance can supply."""
    spans = list(spans_of(state, custom))
    for slot_ms in slots:
        spans = [Span(part, span.schedule) for span in spans for part in span.without(slot_ms)]
    return replace(state.facts, [span.entry for span in spans])


def replace(facts: JobFacts, entries: Sequence[MissingRange], lost_at_ms: int = 0) -> MetadataChanges:
    """Return the changes that store a list, which are empty if the job has that list already.

    `lost_at` grows by at least a millisecond, so that a concurrent update that expects its old value fails. See
    `GUARD_KEY`.
    """
    if entries == facts.missing_ranges:
        return {}
    if not entries:
        return {"lost": None, "lost_at": None}
    return {"lost": [entry.to_json() for entry in entries], "lost_at": max(lost_at_ms, (facts.lost_at_ms or 0) + 1)}


def removable_ends(state: JobState) -> Iterator[int]:
    """Yield the last slot of each range, if an instance can take that slot off the list after a successful rerun.

    A `rerun` that names no slot wants the latest missing one, so it needs no other slot of a range.

    Removing the last slot requires the slot before it, which becomes the range's new end. No instance can compute that
    slot if the range has inner slots of a custom schedule that the job no longer uses.
    """
    for span in spans_of(state):
        if span.has_known_slots or span.entry.schedule in (None, schedule_text_of(state)):
            yield span.entry.last_ms


def contains(state: JobState, slot_ms: int) -> bool:
    """Return whether a slot is known to be in a range, as lost or as failed."""
    return any(span.has(slot_ms) for span in spans_of(state))


def spans_of(state: JobState, custom: Schedule | None = None) -> Iterator[Span]:
    """Yield each range with its schedule."""
    for entry in state.facts.missing_ranges:
        text = entry.schedule or schedule_text_of(state)
        schedule = custom if custom is not None and custom.describe() == text else read_schedule(text)
        yield Span(entry, schedule if schedule is not None and _follows(entry, schedule) else None)


def _follows(entry: MissingRange, schedule: Schedule) -> bool:
    return has_slot(schedule, entry.first_ms) and has_slot(schedule, entry.last_ms)
