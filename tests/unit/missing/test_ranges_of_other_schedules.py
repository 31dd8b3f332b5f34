"""Ranges of lost slots whose schedule is custom, bounded or no longer in force."""

import pytest

from leaselib import Every
from leaselib._jobs.definitions.slots import next_slot_ms
from leaselib._jobs.missing import ranges
from leaselib._jobs.missing.work import MissingWork
from leaselib._leases.metadata import MissingRange
from tests.support.records.job_states import NOW, ONE_OFF, M, job, lost


class Custom(Every):
    def describe(self):
        return "Custom()"


def custom(first, last):
    return MissingRange(first * M, last * M, "missed", last - first + 1, "Custom()")


def test_slots_of_a_custom_schedule_are_not_joined():
    changes, _ = ranges.add(job(lost=[lost(1, 1)]).facts, [custom(2, 2)], Custom(60), NOW)
    assert changes["lost"] == [lost(1, 1), lost(2, 2)]


@pytest.mark.parametrize(
    ("entry", "text", "is_removable", "has_unknown"),
    [
        (lost(1, 3), "every 7 s", True, False),
        (custom(2, 3).to_json(), "every 7 s", True, False),
        (custom(1, 3).to_json(), "Custom()", True, True),
        (custom(1, 3).to_json(), "every 7 s", False, True),
        ([M + 1, 3 * M, "missed", 3], "every 1 min", True, True),
    ],
)
def test_inner_slots_are_known_only_from_a_schedule_that_fits(entry, text, is_removable, has_unknown):
    state = job(text=text, lost=[entry])
    assert list(ranges.removable_ends(state)) == ([3 * M] if is_removable else [])
    assert MissingWork(state).has_unknown_slots == has_unknown
    assert MissingWork(state).known_count == (0 if has_unknown else entry[3])


def test_removal_uses_the_schedule_of_the_range_and_changes_the_guard():
    state = job(text="Custom()", lost=[lost(1, 3)], lost_at=NOW)
    assert ranges.remove(state, [M], Custom(30)) == {"lost": [lost(2, 3)], "lost_at": NOW + 1}


def test_time_between_two_slots_is_not_lost():
    assert ranges.remove(job(lost=[lost(1, 3)]), [M + 1]) == {}


def test_only_slot_of_a_schedule_is_listed_and_removed():
    state = job(text=ONE_OFF.describe(), lost=[lost(8, 8)])
    assert list(MissingWork(state).slots()) == [8 * M]
    assert ranges.remove(state, [8 * M]) == {"lost": None, "lost_at": None}


def test_schedule_that_repeats_a_slot_is_rejected(monkeypatch):
    monkeypatch.setattr(Custom, "next_ms", lambda self, after_ms: after_ms)
    with pytest.raises(ValueError, match="must return a later time"):
        next_slot_ms(Custom(60), M)
