"""Which lost slots can be rerun, and what remains of their record."""

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib import Every
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.missing.covering import cover_all_before
from leaselib._jobs.missing.ranges import add, contains, remove
from leaselib._jobs.missing.work import MissingWork
from leaselib._jobs.wording.missing_work import describe_dropped
from leaselib._leases.metadata import MAX_MISSING_RANGES, MissingRange
from leaselib._leases.records import JobState

SLOTS_MS = list(range(60_000, 660_000, 60_000))


def job(schedule, lost):
    stored = StoredDefinition("sync", schedule, {}, {}).encode()
    return JobState("sync", metadata={"version": "1", "stored": stored, "lost": lost or []})


@pytest.mark.slow
@seed(1)
@given(st.lists(st.sampled_from(SLOTS_MS), min_size=1, unique=True))
def test_removing_slots_leaves_exactly_the_others(rerun_ms):
    changes = remove(job("every 1 min", [[SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]]), rerun_ms)
    after = job("every 1 min", changes["lost"])
    remaining_ms = [slot_ms for slot_ms in SLOTS_MS if slot_ms not in rerun_ms]
    assert list(MissingWork(after).slots()) == remaining_ms
    assert [slot_ms for slot_ms in range(0, 720_000, 30_000) if contains(after, slot_ms)] == remaining_ms
    assert sum(lost.slot_count for lost in after.facts.missing_ranges) == len(remaining_ms)
    assert (changes["lost_at"] is None) == (not remaining_ms)


@pytest.mark.parametrize("schedule", ["every 7 min", "BusinessDays()", None])
def test_range_whose_inner_slots_are_unknown_is_kept_whole(schedule):
    gap = [SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]
    lost = [gap, [660_000, 720_000, "busy", 2]]
    state = job(schedule, lost) if schedule else JobState("sync", metadata={"lost": lost})
    assert MissingWork(state).has_unknown_slots
    assert list(MissingWork(state).slots()) == [660_000, 720_000]
    assert [slot_ms for slot_ms in SLOTS_MS if contains(state, slot_ms)] == [SLOTS_MS[0], SLOTS_MS[-1]]
    assert remove(state, [SLOTS_MS[-1], 660_000, 720_000]) == {"lost": [gap], "lost_at": 1}


@pytest.mark.parametrize(
    ("earlier", "entries"),
    [
        ([120_000, 240_000, "busy", 3, "every 1 min"], 1),
        ([240_000, 240_000, "busy", 1], 1),
        ([120_000, 240_000, "busy", 2, "every 2 min"], 2),
        ([120_000, 240_000, "missed", 3, "every 1 min"], 2),
        ([120_000, 180_000, "busy", 2, "every 1 min"], 2),
        ([250_000, 250_000, "busy", 1], 2),
    ],
)
def test_only_adjacent_ranges_of_one_schedule_and_reason_are_joined(earlier, entries):
    before = job("every 1 min", [earlier])
    changes, dropped = add(before.facts, [MissingRange(300_000, 360_000, "busy", 2, "every 1 min")], Every(60), 400_000)
    after = job("every 1 min", changes["lost"])
    assert (len(after.facts.missing_ranges), dropped, changes["lost_at"]) == (entries, [], 400_000)
    assert list(MissingWork(after).slots()) == [*MissingWork(before).slots(), 300_000, 360_000]
    assert sum(lost.slot_count for lost in after.facts.missing_ranges) == earlier[3] + 2


@pytest.mark.parametrize("listed", [MAX_MISSING_RANGES - 1, MAX_MISSING_RANGES, 3 * MAX_MISSING_RANGES])
def test_new_range_pushes_at_most_one_off_a_full_list(listed):
    facts = job("every 1 min", [[120_000 * number] * 2 + ["busy", 1] for number in range(listed)]).facts
    changes, dropped = add(facts, [MissingRange(10**9, 10**9, "missed", 1)], Every(60), 10**9)
    assert dropped == facts.missing_ranges[: listed >= MAX_MISSING_RANGES]
    assert len(changes["lost"]) == listed + 1 - len(dropped)


@pytest.mark.parametrize("time_ms", range(0, 720_001, 60_000))
def test_list_can_be_read_and_cut_from_any_time(time_ms):
    ranges = [[60_000, 300_000, "busy", 5], [360_000, 420_000, "late", 2, "Custom()"], [480_000, 600_000, "busy", 3]]
    state = job("every 1 min", ranges)
    assert list(MissingWork(state).slots(time_ms)) == [slot_ms for slot_ms in SLOTS_MS if slot_ms > time_ms]
    remaining = cover_all_before(state, time_ms).get("lost", ranges) or []
    assert remaining == [entry for entry in ranges if entry[1] >= time_ms]


def test_slot_in_the_ranges_of_two_schedules_is_yielded_once():
    state = job("every 1 min", [[120_000, 240_000, "busy", 2, "every 2 min"], [60_000, 180_000, "busy", 3]])
    assert list(MissingWork(state).slots()) == SLOTS_MS[:4]


def test_cut_that_removes_nothing_writes_nothing():
    assert cover_all_before(job("every 1 min", [[60_000, 60_000, "busy", 1]]), 60_000) == {}


def test_warning_names_the_ends_of_the_dropped_ranges():
    warning = describe_dropped([MissingRange(ms, ms + 60_000, "busy", 2) for ms in (0, 180_000, 360_000)])
    assert "1970-01-01T00:03:00.000Z to 1970-01-01T00:04:00.000Z (lost), " in warning
    assert "to 1970-01-01T00:07:00" in warning


def test_range_follows_a_schedule_only_if_both_ends_are_its_slots():
    assert MissingWork(job("every 2 min", [[120_000, 300_000, "busy", 4]])).has_unknown_slots


def test_other_end_of_a_pair_keeps_its_reason():
    assert remove(job("Custom()", [[1, 2, "busy", 2]]), [1])["lost"] == [[2, 2, "busy", 1]]
