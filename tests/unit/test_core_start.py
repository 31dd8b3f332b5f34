"""What an instance does when it starts: runs of others, dead runs, the latest slot, and a store that is away."""

from __future__ import annotations

import pytest

from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Fate, Work, World, spec

LEASE_MS = 30_000


def died(world: World, slot_ms: int = START_MS) -> None:
    """A run of that slot whose runner is dead from the start: claimed straight in the store."""
    assert world.store.claim("job", from_ms(slot_ms), f"dead-{slot_ms}", "dead", overlap="allow").outcome == "won"


def test_a_live_run_of_another_is_backed_up_and_taken_over_after_its_lease():
    world = World()
    died(world)
    world.advance(1_000)
    a = world.instance(spec(every=600))
    world.advance(1)
    assert (a.watched, world.sent("claim")) == ([START_MS], [])
    world.advance(LEASE_MS + 10_000)
    assert world.run(START_MS).attempt == 2
    assert a.summary("start") == [("start", "takeover")]


def test_a_dead_run_that_is_the_latest_is_taken_over_within_its_jitter():
    world = World()
    died(world)
    world.advance(LEASE_MS + 5_000)
    a = world.instance(spec(jitter=2), share=1.0)
    world.advance(1_999)
    assert a.events("start") == []
    world.advance(1)
    assert a.summary("start") == [("start", "takeover")]


def test_a_released_run_is_taken_over_at_once_as_a_hand_over():
    world = World()
    died(world)
    assert world.store.release("job", from_ms(START_MS), f"dead-{START_MS}")
    a = world.instance(spec())
    world.advance(0)
    assert a.summary("start") == [("start", "hand-over")]


def test_a_dead_run_is_left_alone_once_a_newer_slot_is_due():
    world = World()
    died(world)
    world.advance(61_000)
    a = world.instance(spec(catch_up=0))
    world.advance(50_000)
    assert (world.sent("claim"), a.watched) == ([], [])
    world.advance(10_000)
    assert a.summary("start", "interrupted") == [("interrupted", "superseded"), ("start", "scheduled")]


def test_a_dead_run_in_the_stores_future_does_not_hide_the_latest():
    """The store's clock was set back."""
    world = World()
    world.store_offset_ms = 3_600_000
    died(world, START_MS + 3_600_000)
    world.store_offset_ms = 0
    died(world)
    world.advance(LEASE_MS + 1_000)
    a = world.instance(spec(overlap="allow"))
    world.advance(10)
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == [(START_MS, "takeover")]


def test_a_slot_that_was_refused_in_the_stores_future_keeps_none_from_being_caught_up():
    """As above: nobody knows what was asked for at the right time."""
    world = World()
    world.store_offset_ms = 3_600_000
    ahead_ms = START_MS + 3_600_000
    died(world, ahead_ms)
    world.advance(1)
    assert world.store.claim("job", from_ms(ahead_ms + 1), "other", "other").outcome == "overlap"
    assert world.store.finish("job", from_ms(ahead_ms), f"dead-{ahead_ms}", "success")
    world.store_offset_ms = 0
    a = world.instance(spec())
    world.advance(10_000)
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == [(START_MS, "catch-up")]


@pytest.mark.parametrize(("age_ms", "caught"), [(299_999, True), (300_000, False)])
def test_only_the_latest_slot_is_caught_up_and_only_if_it_was_due_less_than_catch_up_ago(age_ms: int, caught: bool):
    world = World()
    world.advance(3_600_000 + age_ms)
    a = world.instance(spec(every=1_800))
    world.advance(1)
    expected = [(START_MS + 3_600_000, "catch-up")] if caught else []
    assert [(event.slot_ms, event.reason) for event in a.events("start")] == expected


def test_nothing_is_caught_up_with_a_catch_up_of_zero():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(59_999)
    assert world.sent("claim") == []
    world.advance(1)
    assert a.summary("start") == [("start", "scheduled")]


def test_a_run_by_hand_does_not_take_the_place_of_the_latest_slot():
    world = World()
    world.work = lambda instance, attempt: Work(10_000)
    a = world.instance(spec(catch_up=0))
    world.advance(500)
    a.manual()
    world.advance(500)
    b = world.instance(spec(overlap="allow", every=3_600), name="b")
    world.advance(1_000)
    assert [(event.slot_ms, event.reason) for event in b.events("start")] == [(START_MS, "catch-up")]


@pytest.mark.parametrize("share", [0.0, 0.25, 1.0])
def test_a_catch_up_waits_a_share_of_the_jitter(share: float):
    world = World()
    world.advance(10_000)
    a = world.instance(spec(jitter=2), share=share)
    world.advance(2_000)
    assert [at - START_MS for at, e in a.told if e.name == "start"] == [10_000 + round(2_000 * share)]


def test_a_run_that_was_caught_up_by_another_is_backed_up():
    world = World()
    world.work = lambda instance, attempt: Work(20_000)
    world.advance(10_000)
    a, b = (world.instance(spec(every=600), name=name) for name in "ab")
    world.advance(10)
    assert (len(a.core.attempts), b.watched) == (1, [START_MS])


def test_a_job_that_is_added_after_the_start_begins_as_at_a_start():
    world = World()
    a = world.instance()
    world.advance(5_000)
    a.add(spec())
    world.advance(0)
    assert a.summary("start") == [("start", "catch-up")]


def test_more_jobs_than_one_question_holds_are_asked_for_in_batches_without_those_that_were_removed():
    world = World()
    a = world.instance(*(spec(f"job{n}", every=86_400) for n in range(1_000)), start=False)
    for n in range(499):
        a.remove(f"job{n}")
    a.start()
    world.advance(1_000)
    assert sorted(len(call.body.jobs) for call in world.sent("states")) == [1, 500]
    assert all(job.want for job in a.core.jobs.values())


@pytest.mark.parametrize("before_ms", [50, 300, 900])
@pytest.mark.parametrize("jitter", [0, 1], ids=["at once", "with jitter"])
def test_an_instance_that_starts_right_before_a_slot_runs_that_one(before_ms: int, jitter: float):
    """It caught up the one before, whose run was then in the way."""
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    world.advance(60_000 - before_ms)
    a = world.instance(spec(jitter=jitter))
    world.advance(10_000)
    assert [(event.name, event.slot_ms) for event in a.events("start", "skip")] == [
        ("skip", START_MS), ("start", START_MS + 60_000)
    ]  # fmt: skip


@pytest.mark.parametrize("how", ["paused", "cut off"])
def test_whoever_comes_back_right_before_a_slot_runs_that_one(how: str):
    world = World()
    world.work = lambda instance, attempt: Work(5_000)
    a = world.instance(spec(max_late=20, catch_up=200))
    world.advance(10_000)
    if how == "paused":
        a.freeze(169_700)
    else:
        world.cut()
        world.advance(169_000)
        world.mend()
    world.advance(START_MS + 189_000 - world.now_ms)
    assert [event.slot_ms - START_MS for event in a.events("start")] == [0, 180_000]


# ---- a store that is away, or can't be read --------------------------------------------------------------------------


@pytest.mark.parametrize("kinds", [(), ("states",)], ids=["away", "only reads fail"])
def test_a_store_that_is_away_at_the_start_is_one_store_error_and_jobs_begin_when_it_comes(kinds: tuple[str, ...]):
    world = World()
    world.cut(*kinds)
    a = world.instance(spec())
    world.advance(20_000)
    assert a.summary() == [("store_error", "unreachable")]
    assert world.trips <= 30, "tries grow apart up to two seconds"
    world.mend()
    world.advance(2_000)
    assert sorted(a.summary()) == [
        ("start", "catch-up"), ("store_error", "unreachable"), ("store_ok", None), ("success", None)
    ]  # fmt: skip


def test_records_that_cannot_be_read_stop_only_their_own_job():
    world = World()
    damaged = StoreError("the record of bad is malformed", job="bad")
    world.fate = lambda trip: Fate(error=damaged, alone=lambda c: c.kind == "states" and "bad" in c.body.jobs)
    a = world.instance(spec("bad"), spec("good"))
    world.advance(29_000)
    assert [(event.job, event.reason) for event in a.events("store_error")] == [("bad", "malformed")]
    assert {event.job for event in a.events("success")} == {"good"}
    assert len(world.sent("states")) == 1
    world.mend()
    world.advance(2_000)
    assert {event.job for event in a.events("success")} == {"good", "bad"}, "it is tried again half a minute later"
    assert [event.job for event in a.events("store_ok")] == ["bad"]


def test_a_place_of_the_store_that_is_away_at_the_start_is_asked_again_until_it_comes():
    """In a cluster the error names the job whose place was asked for."""
    world = World()
    world.hit(Fate(error=StoreError("no answer", transient=True, job="job")))
    a = world.instance(spec(catch_up=0))
    world.advance(20_000)
    assert a.summary() == [("store_error", "unreachable")]
    assert 10 < world.trips <= 30, "tries grow apart up to two seconds"
    world.mend()
    world.advance(45_000)
    assert a.summary("store_ok", "success") == [("store_ok", None), ("success", None)]


def test_a_job_whose_records_cannot_even_tell_the_time_is_alone_in_that():
    world = World()
    damaged = StoreError("another type of value is there", job="bad")
    world.hit(Fate(error=damaged, alone=lambda call: call.job == "bad"))
    a = world.instance(spec("bad", catch_up=0), spec("good", catch_up=0))
    world.advance(65_000)
    assert [(event.job, event.reason) for event in a.events("store_error")] == [("bad", "malformed")]
    assert {event.job for event in a.events("success")} == {"good"}
    assert world.trips < 20
