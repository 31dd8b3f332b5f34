"""A slot stays lost until its rerun has succeeded or an operator has dismissed it."""

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import Work, spec
from tests.support.harness.core_scenarios import MINUTE_MS, SLOT_MS
from tests.support.harness.incidents import after_downtime, both_kinds, lost, queue_reruns, rerun_of_a_lost_slot, start
from tests.support.records.stored_runs import state_of


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("ending", ["stop", "kill"])
@pytest.mark.parametrize("downtime_ms", [0, MINUTE_MS], ids=["taken over", "superseded"])
def test_interrupted_rerun_completes_or_leaves_its_slot_lost(kind, ending, downtime_ms):
    world, a = rerun_of_a_lost_slot(kind, Work(60 * MINUTE_MS, abort_delay_ms=0))
    getattr(a, ending)()
    world.advance(downtime_ms)
    others = [start(world, kind, name) for name in "bc"]
    world.advance(39_000)
    assert [event for one in others for event in one.events("skip")] == []
    assert lost(world) == [SLOT_MS] * bool(downtime_ms)
    assert queue_reruns(world) == bool(downtime_ms)
    world.advance(20_000)
    assert [run.rerun_of for run in world.store.runs("job", 20) if run.status == "success"].count(from_ms(SLOT_MS)) == 1
    facts = state_of(world.store, "job").facts
    assert (facts.missing_ranges, facts.run_requests) == ([], {})


@both_kinds
def test_slot_stays_lost_while_its_rerun_runs_and_after_it_has_failed(kind):
    world, _ = rerun_of_a_lost_slot(kind, Work(15_000, error="ValueError"))
    assert (lost(world), queue_reruns(world)) == ([SLOT_MS], 0)
    world.advance(20_000)
    assert (lost(world), state_of(world.store, "job").facts.run_requests) == ([SLOT_MS], {})
    assert queue_reruns(world) == 1


@pytest.mark.slow
@both_kinds
def test_slot_is_unlisted_as_soon_as_its_rerun_has_succeeded(kind):
    world, a = rerun_of_a_lost_slot(kind, Work(15_000))
    before = len(a.events("success"))
    while len(a.events("success")) == before:
        assert lost(world) == [SLOT_MS]
        world.advance(10)
    assert lost(world) == []


@both_kinds
def test_cancelling_queued_reruns_leaves_their_slots_lost(kind):
    world, _ = after_downtime(kind, 4)
    before = lost(world)
    assert queue_reruns(world) == len(before) == 3
    world.store.cancel_all()
    world.advance(MINUTE_MS)
    assert lost(world) == before


@pytest.mark.slow
@both_kinds
def test_failing_reruns_do_not_keep_other_slots_waiting(kind):
    world, _ = after_downtime(kind, 51)
    failing = lost(world)[:40]
    world.work = lambda _, attempt: Work(error="ValueError" if attempt.record.original_ms in broken else None)
    broken = [*failing, SLOT_MS + 51 * MINUTE_MS]  # An ordinary failure in between must not reset the position.
    for _ in range(2):
        assert queue_reruns(world) == 40
        world.advance(2 * MINUTE_MS)
    assert lost(world) == (broken if kind == "stored" else failing)  # A stored job's ranges have its failed slot too.


@both_kinds
def test_dismissed_slots_are_not_listed_or_rerun_again(kind):
    world, a = after_downtime(kind, 5)
    first, second, *others = lost(world)
    assert [world.store.dismiss("job", from_ms(second), reason="stale") for _ in range(2)] == [1, 0]
    assert lost(world) == [first, *others]
    assert [world.store.dismiss("job") for _ in range(2)] == [3, 0]
    entries = [(entry.action, entry.slot, entry.reason) for entry in world.store.audit_log()]
    assert sorted(entries, key=lambda entry: entry[2]) == [("dismiss", None, ""), ("dismiss", from_ms(second), "stale")]
    a.kill()
    start(world, kind, "b")
    world.advance(2 * MINUTE_MS)
    assert (lost(world), queue_reruns(world)) == ([], 0)


def test_deleting_a_job_drops_the_request_of_its_running_rerun():
    world, _ = rerun_of_a_lost_slot("stored", Work(MINUTE_MS))
    world.store.delete_job("job")
    assert state_of(world.store, "job").facts.run_requests == {}


@pytest.mark.parametrize(("overlap", "limit", "claims"), [("skip", 500, 1), ("allow", 500, 5), ("allow", 3, 3)])
def test_number_of_claims_for_queued_reruns_is_bounded(overlap, limit, claims, monkeypatch):
    monkeypatch.setattr("leaselib._engine.core.jobs.run_requests.MAX_QUEUED_REQUESTS", limit)
    world, a = after_downtime("code", 6, overlap=overlap)
    world.work = lambda *_: Work(MINUTE_MS)
    for name in "wxyz":  # Their catch-up runs occupy all workers.
        a.add(spec(name))
    world.advance(2_000)
    assert (a.free_workers, queue_reruns(world)) == (0, 5)
    world.advance(10_000)
    assert len(a.coordinator.jobs["job"].run_requests) == claims


def test_reruns_within_one_millisecond_get_their_own_slots():
    world, _ = after_downtime("stored", 6)
    before = len(world.sent("claim"))
    queue_reruns(world)
    world.advance(4_000)
    assert (lost(world), len(world.sent("claim")) - before) == ([], 5)
