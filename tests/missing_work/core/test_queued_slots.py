"""Slots that were already due when a late run started either run after it, or are listed as lost."""

import pytest

from leaselib import At, Every, StoreError
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms
from tests.missing_work.store_world import store_world
from tests.support.harness import DELIVERED, JobSpec, Work, World, lost_request, lost_response, spec
from tests.support.harness.core_scenarios import MINUTE_MS, fail_requests
from tests.support.records import stored_runs
from tests.support.stores.store_registry import each_store

both_kinds = pytest.mark.parametrize("kind", ["code", "stored"])


class Backlog:
    """A job that is due every minute. Its first four slots find no free thread until a second after the fourth."""

    def __init__(self, world, kind, duration_ms, names="a", **options):
        self.world = world
        self.kind = kind
        self.options = {"max_late": "1h", "catch_up": 0, **options}
        world.advance(MINUTE_MS - world.store_ms % MINUTE_MS + 50_000)
        self.slots = [world.store_ms + 10_000 + number * MINUTE_MS for number in range(6)]
        free_ms = self.slots[3] + 1_000
        world.work = lambda _, attempt: Work(
            duration_ms if attempt.job.name == "job" else free_ms - world.store_ms, abort_delay_ms=0
        )
        if kind == "stored":
            world.store.put_job("job", "send", Every(60))
        for name in names:
            instance = self.start(name)
            for number in range(2):
                instance.add(JobSpec(f"{name}{number}", At(from_ms(world.store_ms)), job_options({"jitter": 0})))
        world.advance(free_ms + 1_000 - world.store_ms)

    def start(self, name):
        instance = self.world.instance(name=name, workers=2)
        if self.kind == "code":
            instance.add(spec(every=60, **self.options))
        else:
            instance.add_handler(function=lambda ctx: None, **self.options)
        return instance

    def started(self):
        return [number for number, slot_ms in enumerate(self.slots) if self.world.run(slot_ms)]

    def lost(self):
        ranges = self.world.metadata().get("lost", [])
        return [
            self.slots.index(ms) for first_ms, last_ms, *_ in ranges for ms in range(first_ms, last_ms + 1, MINUTE_MS)
        ]

    def skips(self):
        events = [event for instance in self.world.instances.values() for event in instance.events("skip")]
        return [(self.slots.index(event.slot_ms), event.reason, event.count) for event in events]


@pytest.mark.slow
@each_store(variants=False)
@both_kinds
@pytest.mark.parametrize("names", ["a", "abc"])
def test_slots_behind_a_long_run_are_listed_and_reported_once(sut, kind, names):
    with store_world(sut) as world:
        backlog = Backlog(world, kind, 15_000, names)
        world.advance(MINUTE_MS)
        assert (backlog.started(), backlog.lost()) == ([0, 4], [1, 2, 3])
        assert backlog.skips() == [(1, "busy", 3)]


@both_kinds
def test_slots_behind_short_runs_all_run(kind):
    backlog = Backlog(World(), kind, 9_000)
    backlog.world.advance(MINUTE_MS)
    assert (backlog.started(), backlog.skips()) == ([0, 1, 2, 3, 4], [])


@both_kinds
def test_slot_that_comes_due_during_the_late_run_is_only_skipped(kind):
    backlog = Backlog(World(), kind, 90_000)
    backlog.world.advance(2 * MINUTE_MS)
    assert (backlog.started(), backlog.lost()) == ([0, 5], [1, 2, 3])
    assert backlog.skips() == [(1, "busy", 3), (4, "overlap", 1)]


@both_kinds
def test_refused_slot_is_listed_although_another_run_starts_before_the_job_is_read_again(kind):
    backlog = Backlog(World(), kind, 10_500)
    world = backlog.world
    world.advance(8_999)  # The second slot is about to be refused.
    fail_requests(world, StoreError("lock timeout", transient=True), lambda request: request.is_load)
    world.advance(1_000)
    assert stored_runs.claim(world.store, "job", world.store_ms, reason="manual", sets_due=False).outcome == "won"
    world.restore()
    world.advance(5_000)
    assert 1 in backlog.lost()


@both_kinds
def test_job_whose_run_covers_them_loses_no_slots(kind):
    backlog = Backlog(World(), kind, 15_000, covers_missed=True)
    backlog.world.advance(MINUTE_MS)
    assert (backlog.started(), backlog.lost()) == ([0, 4], [])
    assert backlog.skips() == [(number, "overlap", 1) for number in (1, 2, 3)]


@both_kinds
def test_late_run_is_still_handed_over_after_its_queue_was_listed(kind):
    backlog = Backlog(World(), kind, 20_000)
    world = backlog.world
    world.advance(12_000)
    world.instances["a"].stop()
    world.advance(1_000)
    backlog.start("b")
    world.advance(30_000)
    assert (world.run(backlog.slots[0]).status, backlog.lost()) == ("success", [1, 2, 3])


@pytest.mark.slow
@both_kinds
@pytest.mark.parametrize("fault", [lost_request, lost_response])
@pytest.mark.parametrize("step", ["ClaimRequest", "UpdateJobMetadata"])
@pytest.mark.parametrize("crashes", [False, True])
def test_no_slot_vanishes_if_the_refusal_or_the_listing_fails(kind, fault, step, crashes):
    backlog = Backlog(World(), kind, 25_000)
    world = backlog.world
    faults = [fault()]

    def deliver(batch):
        if not faults or not any(type(request.body).__name__ == step for request in batch.requests):
            return DELIVERED
        if crashes:
            world.at(world.now_ms + 1, None, world.instances["a"].kill)
            world.at(world.now_ms + 2_000, None, lambda: backlog.start("b"))
        return faults.pop()

    world.delivery = deliver
    world.advance(55_000)
    assert not faults
    assert sorted(backlog.started() + backlog.lost()) == [0, 1, 2, 3]
