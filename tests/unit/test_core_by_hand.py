"""Claims by hand, and what a stopped instance still does."""

from __future__ import annotations

import pytest

from leaselib.errors import StoreError
from tests.support.harness import START_MS, Fate, Work, World, lost_answer, spec


def test_a_claim_by_hand_is_of_a_slot_that_is_now_and_tells_its_outcome():
    world = World()
    a = world.instance(spec(catch_up=0, overlap="allow"))
    world.advance(1_234)
    a.manual()
    world.advance(0)
    assert (a.answers, a.summary()) == (["won"], [("start", "manual"), ("success", None)])
    assert world.run(START_MS + 1_234).status == "success"
    a.manual()
    a.manual()
    world.advance(0)
    assert [event.slot_ms - START_MS for event in a.events("start")] == [1_234, 1_235, 1_236], "each has its own"


@pytest.mark.parametrize("step_ms", [-(10**9), 10**9])
def test_two_answers_within_a_millisecond_tell_that_the_clock_was_set_between_them(step_ms: int):
    """So that the next claim by hand is of a slot that is now."""
    world = World()
    a = world.instance(spec(catch_up=0, overlap="allow"))
    world.advance(1_234)
    for moved_ms in (0, step_ms, 0):
        world.store_offset_ms += moved_ms
        a.manual()
        world.advance(0)
    assert a.answers == ["won", "late" if step_ms > 0 else "early", "won"]


def test_a_claim_by_hand_without_a_free_worker_is_a_skip_busy():
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(spec(), workers=1)
    world.advance(100)
    a.manual()
    assert (a.answers, a.summary("skip")) == (["busy"], [("skip", "busy")])


def test_a_claim_by_hand_whose_answer_is_lost_is_told_so_and_released():
    """It is not sent again: whoever asked has been told."""
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(1_000)
    world.hit(lost_answer(100), "claim")
    a.manual()
    world.advance(3_000)
    assert [str(answer) for answer in a.answers] == ["timed out"]
    assert world.run(START_MS + 1_000).released is True
    assert len(world.sent("claim")) == 1
    assert a.summary("store_error", "store_ok") == [("store_error", "unreachable"), ("store_ok", None)]


@pytest.mark.parametrize("heard_before", [False, True])
def test_while_the_store_is_away_a_claim_by_hand_is_told_so_at_once(heard_before: bool):
    world = World()
    if not heard_before:
        world.cut()
    a = world.instance(spec(every=3_600, catch_up=0))
    a.manual()
    world.advance(10)
    world.cut()
    a.manual()
    world.advance(10)
    a.manual()
    assert [type(answer) for answer in a.answers[heard_before:]] == [StoreError] * (3 - heard_before)
    world.mend()
    world.advance(20_000)
    assert len(a.events("start")) == heard_before, "none of them starts later"


def test_right_after_an_outage_a_claim_by_hand_ends_no_living_run():
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(spec(every=3_600, on_store_loss="continue"), name="a")
    world.advance(10)
    b = world.instance(spec(every=3_600, catch_up=0), name="b", share=0.0)
    world.advance(1_000)
    world.cut()
    world.advance(60_000)
    world.cut(of="a")
    while b.core.contact.since_ms is not None:
        world.advance(10)
    b.manual()
    world.advance(10)
    world.mend()
    world.advance(60_000)
    assert b.answers == ["busy"]
    assert a.summary("lost", "success") == [("success", None)]


@pytest.mark.parametrize("after_ms", [0, 10, 1_000, 3_000, 5_000])
@pytest.mark.parametrize("began_ms", [1_000, 16_000, 29_000])
def test_a_claim_by_hand_ends_no_living_run_though_nothing_was_asked_in_the_outage(began_ms: int, after_ms: int):
    """An idle instance had no reason to notice it."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a, b = (world.instance(spec(every=86_400, catch_up=0, on_store_loss="continue"), name=name) for name in "ab")
    world.advance(10)
    a.manual()
    world.advance(began_ms)
    world.cut()
    world.advance(26_000)
    world.cut(of="a")  # it hears a little later
    world.advance(after_ms)
    b.manual()
    world.advance(10)
    world.mend()
    world.advance(40_000)
    assert (a.events("lost"), b.events("start", "interrupted")) == ([], [])


def test_after_stop_nothing_is_claimed():
    world = World()
    a = world.instance(spec(catch_up=0))
    world.advance(1_000)
    a.manual()
    a.stop()
    world.advance(600_000)
    assert world.sent("claim") == []
    assert "stopped before" in str(a.answers[0])
    a.manual()
    assert a.answers[1:] == ["busy"]


def test_no_slot_comes_back_after_stop_though_the_stores_clock_was_set_back():
    """Heartbeats of a handler that goes on still tell the time."""
    world = World()
    world.work = lambda instance, attempt: Work(60_000)
    a = world.instance(spec(every=10, catch_up=0, lease=12, heartbeat=2))
    world.advance(12_000)
    a.stop()
    claims = len(world.sent("claim"))
    world.store_offset_ms = -3_600_000
    a.core.contact.resync = True
    world.advance(60_000)
    assert len(world.sent("claim")) == claims


@pytest.mark.parametrize("transient", [True, False])
@pytest.mark.parametrize("left", ["question", "release"])
def test_a_stop_waits_no_longer_than_one_try_for_what_nobody_needs(left: str, transient: bool):
    """While the store is away it took as long as if a handler still ran."""
    world = World()
    a = world.instance(spec(catch_up=0))
    refused = Fate(error=StoreError("no", transient=transient))
    world.hit(refused, *(["claim"] if left == "release" else []))
    world.advance(60_010)
    a.stop()
    world.hit(refused)
    world.advance(10)
    assert a.core.contact.runs.waiting == []
    assert a.core.quiet(a.core.contact.runs)


@pytest.mark.parametrize("dead", [False, True])
@pytest.mark.parametrize("kind", ["states", "claim"])
def test_an_answer_that_comes_after_stop_has_nothing_watched(kind: str, dead: bool):
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(catch_up=0))
    world.advance(60_000 if kind == "states" else 0)
    if dead:
        a.kill()
    world.advance(40_000 if kind == "states" else 0)
    world.hit(Fate(50, 50), kind, of="b")
    b = world.instance(spec(catch_up=0), name="b")
    world.advance(10 if kind == "states" else 60_010)
    assert len(world.sent(kind, "b")) == 1
    b.stop()
    world.advance(200_000)
    assert (b.watched, len(world.sent("claim", "b")), b.core.crew.free) == ([], kind == "claim", 4)
