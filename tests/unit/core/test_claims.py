"""Worker limits, refused claims and withdrawn claims."""

import pytest

from leaselib._util.clock import from_ms
from tests.support.harness import START_MS, Delivery, Work, World, lost_response, spec
from tests.support.harness.core_scenarios import SLOT_MS, hourly, without_catch_up


def test_claim_needs_a_free_worker():
    world = World()
    world.work = lambda instance, attempt: Work(30_000)
    a = world.instance(without_catch_up("one"), without_catch_up("two"), workers=1)
    world.advance(60_000 + 29_999)
    assert len(world.sent("claim")) == 1
    world.advance(1)
    assert len(world.sent("claim")) == len(a.events("start")) == 2


@pytest.mark.slow
@pytest.mark.parametrize("off_ms", [-90, 0, 90])
def test_slot_without_a_worker_within_max_late_is_skipped_as_busy(off_ms: int):
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(without_catch_up("one", every=600), without_catch_up("two", every=600, max_late=20), workers=1)
    world.advance(610_000)
    world.store_offset_ms += off_ms
    a.wall_offset_ms += 1_000  # A wall clock step triggers a probe.
    world.advance(9_900)
    assert a.events("skip") == []
    world.advance(1_300)
    assert [(e.job, e.reason, e.slot_ms, e.count) for e in a.events("skip")] == [("two", "busy", START_MS + 600_000, 1)]
    world.advance(100_000)
    assert len(world.sent("claim")) == 1, "a slot that was skipped is never claimed"


def test_overlap_skip_names_the_blocking_run():
    world = World()
    world.work = lambda instance, attempt: Work(70_000)
    a = world.instance(without_catch_up())
    world.advance(120_000)
    (skip,) = a.events("skip")
    assert (skip.reason, skip.slot_ms) == ("overlap", SLOT_MS + 60_000)
    assert f"{from_ms(SLOT_MS).isoformat()} is still running (attempt 1 on a)" in skip.error


def test_busy_skip_is_reported_although_the_first_check_for_another_runner_fails():
    world = World()
    world.work = lambda instance, attempt: Work(300_000)
    a = world.instance(spec("long", every=3_600), without_catch_up(max_late=5), workers=1)
    world.advance(60_000)
    world.inject(lost_response(), "states", times=1)
    world.advance(30_000)
    assert a.summary("store_error", "skip") == [("store_error", "unreachable"), ("skip", "busy")]


def test_busy_skip_is_not_reported_if_another_instance_ran_the_slot():
    world = World()
    world.work = lambda instance, attempt: Work(300_000 if attempt.job.name == "long" else 10)
    busy = world.instance(spec("long", every=3_600), without_catch_up(max_late=5), name="busy", workers=1)
    world.advance(1_000)
    free = world.instance(without_catch_up(max_late=5), name="free")
    world.advance(60_000 + 10_000)
    assert [event.slot_ms for event in free.events("start")] == [SLOT_MS]
    assert busy.events("skip") == []
    free.kill()
    world.advance(60_000)
    assert [(event.reason, event.slot_ms) for event in busy.events("skip")] == [("busy", SLOT_MS + 60_000)]


def test_run_in_the_future_does_not_hide_a_busy_skip():
    world = World()
    world.work = lambda instance, attempt: Work(10**9 if attempt.job.name == "long" else 10)
    busy = world.instance(spec("long", every=3_600), without_catch_up(max_late=5), name="busy", workers=1)
    world.advance(1_000)
    free = world.instance(without_catch_up(max_late=5), name="free")
    world.advance(70_000)
    free.kill()
    world.store_offset_ms -= 3_600_000
    world.advance(130_000)
    assert {event.reason for event in busy.events("skip")} == {"busy"}


def test_slot_older_than_a_run_started_elsewhere_is_skipped_as_superseded():
    world = World()
    a = world.instance(without_catch_up(jitter=2), share=1.0)
    world.advance(60_300)
    world.store.claim("job", from_ms(world.now_ms), "token", "other", reason="manual")
    world.store.finish("job", from_ms(world.now_ms), "token", "success")
    world.advance(2_000)
    assert a.summary("start", "skip") == [("skip", "superseded")]
    world.advance(60_000)
    assert a.events("start")[-1].slot_ms == SLOT_MS + 60_000


def test_claim_is_resent_with_the_same_token_and_starts_once():
    world = World()
    world.inject(lost_response(300), "claim", times=2)
    a = world.instance(without_catch_up())
    world.advance(65_000)
    tokens = [request.token for request in world.sent("claim")]
    assert (len(tokens), len(set(tokens))) == (3, 1)
    assert [(event.name, event.attempt) for event in a.events("start", "success")] == [("start", 1), ("success", 1)]


def test_unconfirmed_claim_that_becomes_late_is_released():
    world = World()
    a = world.instance(without_catch_up(max_late=5, lease=60, every=600))
    world.advance(599_000)
    world.inject(lost_response(100))
    world.advance(21_000)
    slot_ms = START_MS + 600_000
    assert world.run(slot_ms).released is False
    world.restore()
    world.advance(3_000)
    assert [attempt.outcome for attempt in world.run(slot_ms).attempts] == ["handed-over", "success"]
    assert a.summary("start", "skip") == [("start", "hand-over")]
    assert a.free_workers == 4


def test_claim_that_won_as_a_long_outage_began_does_not_use_up_the_only_attempt():
    world = World()
    world.advance(1_000)
    a = world.instance(without_catch_up(max_attempts=1, max_late=5, lease=6))
    world.inject(lost_response(100), "claim")
    world.advance(SLOT_MS + 50 - world.now_ms)
    world.cut()
    world.advance(30_000)
    world.restore()
    world.advance(10_000)
    assert a.summary("start", "success", "interrupted") == [("start", "hand-over"), ("success", None)]


def test_abandoned_claim_is_not_released_after_its_lease_has_expired():
    world = World()
    world.inject(lost_response(), "claim")
    a = world.instance(without_catch_up(every=600, lease=10))
    world.advance(600_000)
    world.cut()
    a.remove()
    world.advance(60_000)
    before = len(world.sent("release"))
    world.restore()
    world.advance(5_000)
    assert len(world.sent("release")) == before


@pytest.mark.parametrize("end", ["remove", "stop"])
def test_claim_won_after_removal_or_stop_is_handed_over_without_starting(end: str):
    world = World()
    world.inject(Delivery(out_ms=50, back_ms=50), "claim")
    a = world.instance(without_catch_up())
    world.advance(60_010)
    getattr(a, end)()
    world.advance(121_000)
    assert a.summary() == [("interrupted", "stopping")]
    assert world.run(SLOT_MS).released is True
    assert (a.free_workers, len(a.coordinator.attempts), len(world.sent("claim"))) == (4, 0, 1)


@pytest.mark.parametrize("end", ["remove", "stop"])
@pytest.mark.parametrize("after_ms", [0, 500], ids=["before", "after"])
def test_unconfirmed_claim_is_released_on_removal_or_stop(end: str, after_ms: int):
    world = World()
    world.inject(lost_response(after_ms), "claim")
    a = world.instance(without_catch_up())
    world.advance(60_010)
    getattr(a, end)()
    world.advance(121_000)
    assert len(world.sent("claim")) == 1
    assert world.run(SLOT_MS).released is True


def test_failed_release_is_retried():
    world = World()
    world.inject(lost_response(), "claim")
    a = world.instance(without_catch_up())
    world.advance(60_000)
    world.cut()
    a.remove()
    world.advance(500)
    assert world.run(SLOT_MS).released is False
    world.restore()
    world.advance(5_000)
    assert world.run(SLOT_MS).released is True


def test_replaced_job_is_claimed_with_its_new_options():
    world = World()
    a = world.instance(without_catch_up(lease=20))
    world.advance(1_000)
    a.remove()
    a.add(without_catch_up(lease=40))
    world.advance(60_000)
    assert [request.body.lease_ms for request in world.sent("claim")] == [40_000]


@pytest.mark.parametrize("finished", [False, True])
def test_manual_run_does_not_hide_a_busy_skip(finished):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(hourly("long"), without_catch_up(max_late=5), workers=1)
    world.advance(61_000)
    slot = from_ms(world.now_ms)
    assert world.store.claim("job", slot, "token", "other", reason="manual").outcome == "won"
    if finished:
        world.store.finish("job", slot, "token", "success")
    world.advance(10_000)
    assert [(event.reason, event.slot_ms) for event in a.events("skip")] == [("busy", SLOT_MS)]
