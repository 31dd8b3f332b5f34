"""Which lost slots can be rerun, and what remains of their record."""

from hypothesis import given, seed
from hypothesis import strategies as st

from leaselib._model.records import JobState
from leaselib._model.registry import StoredDefinition
from leaselib._operations.rerun_targets import forget_lost, is_lost, lost_slots_ms

SLOTS_MS = list(range(60_000, 660_000, 60_000))


def job(schedule, lost):
    stored = StoredDefinition("sync", schedule, {}, {}).encode()
    return JobState("sync", metadata={"version": "1", "stored": stored, "lost": lost or []})


@seed(1)
@given(st.lists(st.sampled_from(SLOTS_MS), min_size=1, unique=True))
def test_forgetting_slots_leaves_exactly_the_others(rerun_ms):
    changes = forget_lost(job("every 1 min", [[SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]]), rerun_ms)
    after = job("every 1 min", changes["lost"])
    remaining_ms = [slot_ms for slot_ms in SLOTS_MS if slot_ms not in rerun_ms]
    assert list(lost_slots_ms(after)) == remaining_ms[::-1]
    assert [slot_ms for slot_ms in range(0, 720_000, 30_000) if is_lost(after, slot_ms)] == remaining_ms
    assert sum(lost.slot_count for lost in after.facts.lost) == len(remaining_ms)
    assert ("lost_at" in changes) == (not remaining_ms)


def test_only_the_ends_of_a_range_from_another_schedule_are_known():
    state = job("every 7 min", [[SLOTS_MS[0], SLOTS_MS[-1], "busy", 10]])
    assert list(lost_slots_ms(state)) == [SLOTS_MS[-1], SLOTS_MS[0]]
    assert not is_lost(state, 420_000)
