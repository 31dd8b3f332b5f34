"""Which lost slots can be rerun, and what remains of their record."""

import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib._model.lost_slots import has_unknown_slots, is_lost, newest_first, remove
from leaselib._model.records import JobState
from leaselib._model.registry import StoredDefinition

SLOTS_MS = list(range(60_000, 660_000, 60_000))


def job(schedule, lost):
    stored = StoredDefinition("sync", schedule, {}, {}).encode()
    return JobState("sync", metadata={"version": "1", "stored": stored, "lost": lost or []})


@seed(1)
@given(st.lists(st.sampled_from(SLOTS_MS), min_size=1, unique=True))
def test_removing_slots_leaves_exactly_the_others(rerun_ms):
    changes = remove(job("every 1 min", [[SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]]), rerun_ms)
    after = job("every 1 min", changes["lost"])
    remaining_ms = [slot_ms for slot_ms in SLOTS_MS if slot_ms not in rerun_ms]
    assert list(newest_first(after)) == remaining_ms[::-1]
    assert [slot_ms for slot_ms in range(0, 720_000, 30_000) if is_lost(after, slot_ms)] == remaining_ms
    assert sum(lost.slot_count for lost in after.facts.lost) == len(remaining_ms)
    assert (changes["lost_at"] is None) == (not remaining_ms)


@pytest.mark.parametrize("schedule", ["every 7 min", "BusinessDays()", None])
def test_range_whose_inner_slots_are_unknown_is_kept_whole(schedule):
    gap = [SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]
    lost = [gap, [660_000, 720_000, "busy", 2]]
    state = job(schedule, lost) if schedule else JobState("sync", metadata={"lost": lost})
    assert has_unknown_slots(state)
    assert list(newest_first(state)) == [720_000, 660_000]
    assert [slot_ms for slot_ms in SLOTS_MS if is_lost(state, slot_ms)] == [SLOTS_MS[0], SLOTS_MS[-1]]
    assert remove(state, [SLOTS_MS[-1], 660_000, 720_000]) == {"lost": [gap], "lost_at": 1}
