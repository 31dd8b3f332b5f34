"""A stored job's failed slots are copied to its ranges, so that an index finds the job after its next success."""

import pytest

from leaselib import At, Every, overview
from leaselib._jobs.missing import edits
from leaselib._leases.metadata import MAX_MISSING_RANGES
from leaselib._leases.requests import FindJobs, GetRun, UpdateJobMetadata
from leaselib._monitoring.reports.gaps import find_gaps
from leaselib._operations.repair.execution import PlannedRepair
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.reviews import read_review
from leaselib._operations.selection import Selection
from leaselib._operations.storage import read_state, walk_index
from leaselib._util.clock import from_ms, to_ms
from tests.support.harness import Delivery, Work, World
from tests.support.harness.core_scenarios import MINUTE_MS
from tests.support.harness.incidents import Incident, lost, queue_reruns, slot, start
from tests.support.operators.transfer import export, load
from tests.support.records.stored_runs import state_of


def is_indexed(world):
    return [entry.job for entry in walk_index(world.store._bind(1), FindJobs("lost"))] == ["job"]


def site_with_failures(*numbers, kind="stored", minutes=None):
    """Return a minutely job that has run until just after a slot, by default the one after its last failure."""
    job = Incident(kind, 0, broken=numbers)
    last = max(numbers) + 1 if minutes is None else minutes
    job.world.advance(slot(last) + 10_000 - job.world.now_ms)
    return job


def test_recovered_job_is_indexed_until_a_repair_has_rerun_each_slot_once():
    job = site_with_failures(2, 3, 5)
    assert not job.view.failed
    assert is_indexed(job.world)
    assert (list(map(to_ms, job.view.failed_slots)), job.view.lost) == ([slot(2), slot(3), slot(5)], ())
    job.broken.clear()
    assert job.follow() == (3, 0)
    assert job.reruns == [2, 3, 5]
    assert not is_indexed(job.world)
    job.assert_nothing_needs_a_rerun()


@pytest.mark.parametrize("method", ["put_job", "reschedule"])
def test_repair_does_not_call_a_new_one_off_for_the_failed_slots_of_its_old_schedule(method):
    job = site_with_failures(2, 4)
    handler = ["send"] if method == "put_job" else []
    getattr(job.store, method)("job", *handler, At(from_ms(job.world.store_ms + 5_000)))
    job.world.advance(10_000)
    assert (job.queue(), is_indexed(job.world)) == (0, False)


def test_slots_that_are_lost_as_a_job_with_copies_becomes_a_one_off_stay_listed():
    job = site_with_failures(2)
    job.instance.kill()
    job.world.advance(2 * MINUTE_MS)
    job.store.put_job("job", "send", At(from_ms(slot(60))))
    assert {slot(4), slot(5)} <= set(lost(job.world))


def test_failure_in_a_long_outage_does_not_read_the_earlier_ones():
    job = site_with_failures(*range(2, 12))
    assert lost(job.world) == list(map(slot, range(2, 12)))
    assert len(job.world.sent("get")) <= 10


def test_job_in_code_gets_no_copies():
    assert not is_indexed(site_with_failures(2, kind="code").world)


@pytest.mark.parametrize("options", [{"function": lambda: None}, {"function": lambda ctx: None, "covers_missed": True}])
def test_job_whose_next_success_does_the_work_gets_no_copies(options):
    world = World()
    world.work = lambda instance, attempt: Work(10, "boom")
    world.instance().add_handler(**options)
    world.store.put_job("job", "send", Every(60))
    world.advance(3 * MINUTE_MS)
    assert world.metadata()["failures"]
    assert not is_indexed(world)


def test_history_shows_a_copied_slot_only_as_its_run():
    job = site_with_failures(2)
    assert find_gaps(state_of(job.store, "job"), job.store.runs("job"), job.world.store_ms) == []


def test_failure_that_an_older_release_left_is_copied_before_the_next_slot():
    job = site_with_failures(2)
    job.instance.stop()
    job.store.send_request(UpdateJobMetadata.of("job", {"lost": None, "lost_at": None}))
    start(job.world, "stored", "new")
    job.world.advance(MINUTE_MS)
    assert lost(job.world) == [slot(2)]


@pytest.mark.slow
def test_dead_run_that_the_next_slot_closes_is_copied_at_once():
    world = World()
    world.store.put_job("job", "send", Every(3_600))
    world.work = lambda instance, attempt: Work(10 * MINUTE_MS)
    first = start(world, "stored", "first")
    dead_ms = world.metadata()["due"]
    world.advance(dead_ms + 10_000 - world.now_ms)
    first.kill()
    world.work = lambda instance, attempt: Work()
    world.advance(60 * MINUTE_MS)
    start(world, "stored", "second")
    world.advance(10_000)
    assert [run.status for run in world.store.runs("job")] == ["success", "interrupted"]
    assert lost(world) == [dead_ms]


def test_cancelled_slot_is_still_left_out_of_a_repair():
    job = Incident("stored", 0)
    job.world.work = lambda instance, attempt: Work(30_000, abort_delay_ms=0)
    job.world.advance(slot(2) + 10_000 - job.world.now_ms)
    job.store.cancel("job")
    job.world.advance(2 * MINUTE_MS)
    assert lost(job.world) == [slot(2)]
    assert job.queue() == 0


@pytest.mark.parametrize("change", ["dismiss", "delete", "purge"])
def test_copy_that_arrives_late_does_not_bring_a_slot_back(change):
    job = Incident("stored", 0, broken=[2])
    job.world.advance(slot(2) - 100 - job.world.now_ms)
    job.world.inject(Delivery(out_ms=1_000), "update_metadata", times=1)
    while "failures" not in job.world.metadata():
        job.world.advance(100)
    job.world.advance(100)
    assert not is_indexed(job.world)
    if change == "dismiss":
        job.store.dismiss("job", from_ms(slot(2)))
    elif change == "purge":
        job.store.purge("job")
    else:
        job.store.delete_job("job")
        job.store.put_job("job", "send", Every(60))
    job.world.advance(5_000)
    assert lost(job.world) == []


@pytest.mark.parametrize("copied_after_ms", [0, 8_000, 30_000], ids=["queued", "running", "succeeded"])
def test_copy_does_not_outlast_the_success_of_a_rerun(copied_after_ms):
    job = site_with_failures(2)
    job.instance.stop()
    job.store.send_request(UpdateJobMetadata.of("job", {"lost": None, "lost_at": None}))
    job.broken.clear()
    job.duration_ms = 10_000
    assert queue_reruns(job.world) == 1
    state = state_of(job.store, "job")
    copy = edits.copy_failed_slots(state, read_review(job.store._bind(1), state))
    assert copy is not None
    start(job.world, "stored", "new")
    job.world.advance(copied_after_ms)
    job.store.send_request(UpdateJobMetadata.of("job", *copy))
    job.world.advance(30_000)
    assert (job.reruns, is_indexed(job.world)) == ([2], False)
    job.assert_nothing_needs_a_rerun()


def test_success_that_was_planned_before_the_copy_must_be_planned_again():
    job = site_with_failures(2)
    state = state_of(job.store, "job")
    without_copy = {key: value for key, value in state.metadata.items() if key not in ("lost", "lost_at")}
    closing = edits.guarded(state._replace(metadata=without_copy), {"failures": None})
    assert not job.store.send_request(UpdateJobMetadata.of("job", *closing))


def test_failed_extra_run_is_not_copied():
    job = site_with_failures(100, minutes=2)
    job.world.work = lambda instance, attempt: Work(10, "boom" if attempt.record.is_extra else None)
    job.store.run_now("job")
    job.world.advance(2 * MINUTE_MS)
    assert "failed" in [run.status for run in job.store.runs("job")]
    assert not is_indexed(job.world)


@pytest.mark.slow
def test_copies_take_no_room_from_lost_slots():
    lost_count, failed_count = MAX_MISSING_RANGES - 10, 30
    world = World()
    world.store.put_job("job", "send", Every(60))
    first_ms = world.metadata()["due"]
    old_slots = [first_ms - 2 * MINUTE_MS * number for number in range(lost_count, 0, -1)]
    listed = [[slot_ms, slot_ms, "missed", 1] for slot_ms in old_slots]
    world.store.send_request(UpdateJobMetadata.of("job", {"lost": listed, "lost_at": old_slots[-1]}))
    failed_slots = [first_ms + 2 * MINUTE_MS * number for number in range(failed_count)]
    world.work = lambda instance, attempt: Work(10, "boom" if attempt.record.slot_ms in failed_slots else None)
    first = start(world, "stored", "first")
    world.advance(failed_slots[-1] + 10_000 - world.now_ms)
    first.kill()
    world.advance(10 * MINUTE_MS)
    second = start(world, "stored", "second")
    world.advance(10_000)

    (view,) = overview(world.store, ["job"])
    assert len(world.metadata()["lost"]) == MAX_MISSING_RANGES
    assert len(view.lost) == lost_count + 1
    assert list(map(to_ms, view.failed_slots)) == failed_slots
    assert first.warnings == second.warnings == []


def test_repair_keeps_a_failure_that_leaves_the_history_between_its_two_reads(monkeypatch):
    job = Incident("code", 0, broken=range(2, 14), history_size=10)
    job.world.advance(slot(3) + 10_000 - job.world.now_ms)
    earlier = read_state(job.store._bind(1), "job", counted=1)
    job.world.advance(20 * MINUTE_MS)
    assert slot(2) in earlier.facts.failure_slots
    assert job.store.get("job", from_ms(slot(2))) is None

    advance_job, stale_states = PlannedRepair._advance_job, [earlier]

    def advance_with_stale_state(repair, fleet, is_last, state, now_ms):
        return advance_job(repair, fleet, is_last, stale_states.pop() if stale_states else state, now_ms)

    monkeypatch.setattr(PlannedRepair, "_advance_job", advance_with_stale_state)
    job.broken.clear()
    assert job.follow() == (12, 0)
    assert job.reruns == list(range(2, 14))


FAILED_NUMBERS = [*range(2, 11), 12, 13, 14]


def job_whose_oldest_failure_leaves_before_it_is_read(monkeypatch):
    """Return a job that has just succeeded at slot 11. It runs until slot 14 just before the next read of a run."""
    job = Incident("code", 0, broken=FAILED_NUMBERS, history_size=10)
    job.world.advance(slot(12) - 1_000 - job.world.now_ms)
    bound_store = type(job.store._bind(1))
    send_batch = bound_store.send_batch

    def send_late(store, requests):
        if any(isinstance(request, GetRun) for request in requests):
            monkeypatch.undo()
            job.world.advance(2 * MINUTE_MS + 3_000)
            assert job.world.run(slot(2)) is None
        return send_batch(store, requests)

    monkeypatch.setattr(bound_store, "send_batch", send_late)
    return job


def test_plan_keeps_a_failure_that_leaves_the_history_between_its_two_reads(monkeypatch):
    job = job_whose_oldest_failure_leaves_before_it_is_read(monkeypatch)
    (plan,) = plan_repair(job.store._bind(1), Selection(state="missing")).jobs
    assert list(plan.slots_to_rerun()) == list(map(slot, FAILED_NUMBERS))
    assert plan.left_out == []


def test_export_keeps_a_failure_that_leaves_the_history_between_its_two_reads(monkeypatch):
    job = job_whose_oldest_failure_leaves_before_it_is_read(monkeypatch)
    text = export(job.store)
    job.instance.kill()
    job.world.reset_store()
    load(job.store, text)
    assert list(map(to_ms, job.view.failed_slots)) == list(map(slot, FAILED_NUMBERS))
    assert job.world.run(slot(11)).status == "success"  # The next run needs it for `ctx.previous`.


def test_review_does_not_read_the_job_again_if_it_finds_every_failure(monkeypatch):
    store = site_with_failures(2, 3).store._bind(1)
    state = read_state(store, "job", counted=1)
    monkeypatch.setattr(type(store), "job_states", lambda *_: pytest.fail("The job was read again."))
    assert len(read_review(store, state).failures) == 2
