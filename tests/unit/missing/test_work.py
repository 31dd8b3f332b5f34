"""`MissingWork` has each slot once, wherever the record lists it."""

import pytest

from leaselib._jobs.missing.work import MissingWork
from leaselib._leases.metadata import MAX_SKIP_COUNT
from tests.support.records.job_states import M, job, lost

STATE = job(lost=[lost(1, 2, "failed"), lost(4, 5)])
OPEN_SLOTS = [7 * M, 1 * M, 4 * M]
"""A failed run, and the failed reruns of an old failure and of a lost slot."""


@pytest.mark.parametrize(
    ("part", "minutes", "failed_count", "lost_count"),
    [
        ("all", [1, 2, 4, 5, 7], 3, 2),
        ("failed", [1, 2, 4, 7], 4, 0),
        ("lost", [1, 4, 5, 7], 2, 2),
        ("none", [1, 4, 7], 3, 0),
    ],
)
def test_slot_that_is_open_and_in_a_range_counts_once(part, minutes, failed_count, lost_count):
    work = MissingWork(STATE, OPEN_SLOTS, part)
    assert [slot_ms // M for slot_ms in work.slots()] == minutes
    assert [minute for minute in range(9) if minute * M in work] == minutes
    assert (work.known_count, work.failed_count, work.lost_count) == (len(minutes), failed_count, lost_count)


def test_long_range_caps_only_the_count_of_its_kind():
    assert MissingWork(job(lost=[lost(1, 2, "failed"), lost(3, 2 + MAX_SKIP_COUNT)])).capped_kinds == {"lost"}


def test_job_without_open_slots_or_ranges_is_missing_nothing():
    assert not MissingWork(job())


@pytest.mark.parametrize("last_minute", range(9))
def test_work_until_a_time_has_exactly_the_slots_up_to_it(last_minute):
    work = MissingWork(STATE, OPEN_SLOTS).until(last_minute * M)
    minutes = [minute for minute in (1, 2, 4, 5, 7) if minute <= last_minute]
    assert ([slot_ms // M for slot_ms in work.slots()], work.known_count) == (minutes, len(minutes))


def test_work_is_cut_without_visiting_each_later_slot():
    assert list(MissingWork(job(lost=[lost(1, 500_000_000)])).until(2 * M).slots()) == [M, 2 * M]
