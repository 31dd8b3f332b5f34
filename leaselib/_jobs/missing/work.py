"""The slots that a job is missing, as one set.

A job's record lists missing slots in several places, and one slot can be in more than one. So never combine the lists
of `JobFacts` yourself. To ask a new question about missing slots:

1. Add a property to `MissingWork`, which has each slot once. If the answer needs the failed runs, for example their
   errors or cancellations, add a method to `Review` in `review.py` instead.
2. Ask it where you need it. `read_review(store, state, timeout)` in `_operations/reviews.py` returns the `Review`, and
   its `work(now_ms)` returns the `MissingWork`. Each job's plan in a repair has it as `plan.work`, and
   `_monitoring/reports/repair_report.py` describes that plan to the user. Do not import lower-level modules such as
   `ranges` from outside `_jobs.missing`, or `lint-imports` fails.
3. Test it in `tests/unit/missing/test_work.py`.

`MissingWork.slots()` omits the ranges of unknown or custom schedules, so use `end_slots` for the oldest or latest slot.

To make the answer a field of every `JobView`, ask it in `read_missing_work` in `_monitoring/failed_slots.py`. Add the
field to `MissingSummary` there, and to `JobView` as `_leases.views` describes. Metrics do not read these fields.
"""

import heapq
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Literal

from leaselib._jobs.missing import ranges
from leaselib._leases.metadata import MAX_SKIP_COUNT, MissingRange
from leaselib._leases.records import JobState
from leaselib._leases.rules import MIN_TIME_MS
from leaselib._leases.rules.jobs import with_changes

Part = Literal["all", "lost", "failed"]
"""Which of a job's ranges to include."""


class MissingWork:
    """Slots that need a rerun. Each appears once, even a lost slot whose rerun has also failed.

    `Review.work` gives all of them. `MissingWork(state)` needs no runs, and so has only the ranges.

    Attributes:
        open_slots: The slots of the failures in the record that still need a rerun, from `Review.open_slots`.
        ranges: The stored ranges of consecutive slots that were lost, or that `old_failures` has moved there.
        failures: The open slots that are in none of those ranges, oldest first.
    """

    def __init__(self, state: JobState, open_slots: Iterable[int] = (), part: Part = "all") -> None:
        self.state = state
        self.open_slots = set(open_slots)
        self._spans = [span for span in ranges.spans_of(state) if part in ("all", span.entry.kind)]
        self.ranges = [span.entry for span in self._spans]
        self.failures = sorted(slot_ms for slot_ms in self.open_slots if not self._is_in_range(slot_ms))

    def __bool__(self) -> bool:
        return bool(self.failures or self.ranges)

    def __contains__(self, slot_ms: int) -> bool:
        return slot_ms in self.open_slots or self._is_in_range(slot_ms)

    def _is_in_range(self, slot_ms: int) -> bool:
        return any(span.has(slot_ms) for span in self._spans)

    def slots(self, after_ms: int = MIN_TIME_MS) -> Iterator[int]:
        """Yield each slot after a time, oldest first. Omit each range whose inner slots are unknown."""
        failures = [slot_ms for slot_ms in self.failures if slot_ms > after_ms]
        spans = [span.slots(after_ms) for span in self._spans if span.entry.last_ms > after_ms]
        return (slot_ms for slot_ms, _ in groupby(heapq.merge(failures, *spans)))  # Ranges can overlap.

    def until(self, last_ms: int) -> MissingWork:
        """Return this work without its slots after a time. A range whose inner slots are unknown stays whole."""
        if next(self.slots(last_ms), None) is None:
            return self
        entries = [entry for span in self._spans for entry in span.until(last_ms)]
        state = with_changes(self.state, ranges.replace(self.state.facts, entries))
        return MissingWork(state, (slot_ms for slot_ms in self.open_slots if slot_ms <= last_ms))

    def only(self, slots: Iterable[int]) -> MissingWork:
        """Return the part of this work that has the given slots."""
        chosen = {slot_ms for slot_ms in slots if slot_ms in self}
        entries = []
        for span in self._spans:
            entries += [MissingRange(ms, ms, span.entry.reason, 1) for ms in sorted(chosen) if span.has(ms)]
        return MissingWork(
            with_changes(self.state, ranges.replace(self.state.facts, entries)), self.open_slots & chosen
        )

    def count_besides(self, slots: Iterable[int]) -> int:
        """Count the slots of this work that are not among the given ones."""
        return max(0, self.failed_count + self.lost_count - sum(slot_ms in self for slot_ms in slots))

    @property
    def known_count(self) -> int:
        """The number of `slots`. Like all counts, it stops at `MAX_SKIP_COUNT` for each range."""
        return len(self.failures) + sum(span.entry.slot_count for span in self._spans if span.has_known_slots)

    @property
    def failed_count(self) -> int:
        """The number of slots that have run without success."""
        return len(self.failures) + sum(entry.slot_count for entry in self.ranges if entry.has_run)

    @property
    def lost_count(self) -> int:
        """The number of slots that never started in time, even if a rerun has failed since."""
        return sum(entry.slot_count for entry in self.ranges if not entry.has_run)

    @property
    def capped_kinds(self) -> set[str]:
        """The kinds of slot, `lost` or `failed`, whose count is only a lower bound."""
        return {entry.kind for entry in self.ranges if entry.slot_count >= MAX_SKIP_COUNT}

    @property
    def has_unknown_slots(self) -> bool:
        """Whether `slots` omits a range, because its schedule is unknown or custom."""
        return not all(span.has_known_slots for span in self._spans)

    @property
    def end_slots(self) -> list[int]:
        """The failures, and both ends of each range."""
        return [*self.failures, *(end_ms for entry in self.ranges for end_ms in (entry.first_ms, entry.last_ms))]
