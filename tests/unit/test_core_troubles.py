"""Jobs in trouble alone: their records are locked, damaged or on a node that is away, and no other job notices."""

from __future__ import annotations

import itertools
from collections.abc import Callable

import pytest

from leaselib.errors import StoreError
from tests.support.harness import START_MS, Call, Fate, Instance, Work, World, spec

ONE_TROUBLE = [("store_error", "unreachable"), ("store_ok", None)]


def only(world: World, error: StoreError, which: Callable[[Call], bool], *, carried_out: bool = False) -> None:
    """These calls fail from now on, whatever travels with them."""
    world.hit(Fate(0, 100, error, carried_out=carried_out, alone=which))


def locked(job: str = "job") -> StoreError:
    """Some transaction holds its records."""
    return StoreError("lock timeout", transient=True, job=job)


def trouble(instance: Instance) -> list[tuple[str, str | None]]:
    """What it told of its store."""
    return instance.summary("store_error", "store_ok")


def test_locked_records_of_a_job_are_its_own_trouble_and_its_claims_are_sent_until_they_pass():
    """Other jobs' slots start in time, and nothing is skipped."""
    world = World()
    a = world.instance(spec("free", every=1, catch_up=0), spec("held", every=10, max_late=9, catch_up=0))
    world.advance(3_000)
    only(world, locked("held"), lambda call: call.job == "held")
    world.advance(13_000)
    world.mend()
    world.advance(2_500)
    assert [(event.job, event.name, event.reason) for event in a.events("store_error", "store_ok")] == [
        ("held", "store_error", "unreachable"), ("held", "store_ok", None)
    ]  # fmt: skip
    assert [event.slot_ms for event in a.events("start") if event.job == "held"] == [START_MS + 10_000]
    assert a.events("skip") == []
    starts = [event.slot_ms for event in a.events("start") if event.job == "free"]
    assert starts == list(range(START_MS + 1_000, START_MS + 18_001, 1_000))


def test_records_that_a_claim_finds_damaged_cost_that_slot_and_no_other_job():
    world = World()
    only(world, StoreError("malformed", job="bad"), lambda call: call.kind == "claim" and call.job == "bad")
    a = world.instance(spec("bad", catch_up=0), spec("good", catch_up=0))
    world.advance(125_000)
    assert {event.job for event in a.events("success")} == {"good"}
    (told,) = a.events("store_error", "store_ok")
    assert (told.job, told.reason, told.slot_ms) == ("bad", "malformed", START_MS + 60_000)
    skipped = [(event.job, event.reason, event.slot_ms, event.error) for event in a.events("skip")]
    assert skipped == [("bad", "missed", START_MS + n * 60_000, "malformed") for n in (1, 2)]
    assert (a.core.contact.since_ms, a.core.crew.free) == (None, 4)


def test_a_dead_run_whose_records_are_damaged_is_given_up_alone():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600), name="a")
    world.advance(0)
    b = world.instance(spec(every=3_600), name="b")
    world.advance(10)
    a.kill()
    only(world, StoreError("malformed", job="job"), lambda call: call.kind == "claim")
    world.advance(120_000)
    assert (b.core.jobs["job"].watched, b.summary()) == ({}, [("store_error", "malformed")])


@pytest.mark.parametrize("kind", ["heartbeat", "finish"])
def test_each_trouble_of_one_run_is_one_store_error_and_one_store_ok_though_the_jobs_other_runs_are_well(kind: str):
    """However long it lasts."""
    world = World()
    a = world.instance(spec(lease=120, heartbeat=5, overlap="allow", catch_up=0))
    world.work = lambda instance, attempt: Work(240_000 if kind == "heartbeat" else 5_000)
    world.advance(63_000)
    for _ in range(2):
        token = next(iter(a.core.attempts)) if a.core.attempts else None
        only(world, locked(), lambda call, token=token: call.kind == kind and call.token == token)
        world.advance(50_000)
        world.mend()
        world.advance(10_000)
    assert trouble(a) == ONE_TROUBLE * 2
    assert {event.job for event in a.events("store_error", "store_ok")} == {"job"}
    assert a.events("lost") == []


def test_too_few_replicas_for_one_job_are_its_own_trouble_while_its_heartbeats_and_other_jobs_go_on():
    """On a node of a cluster."""
    world = World()
    a = world.instance(spec("short", every=20, overlap="allow", catch_up=0), spec("free", every=1), share=1.0)
    world.work = lambda instance, attempt: Work(30_000 if attempt.job.name == "short" else 0)
    world.advance(45_000)
    too_few = StoreError("0 instead of 1 replicas", transient=True, unreplicated=True, job="short")
    only(world, too_few, lambda call: call.job == "short" and call.kind in ("claim", "finish"), carried_out=True)
    world.advance(60_000)
    assert [(event.job, event.reason) for event in a.events("store_error", "store_ok")] == [("short", "unreachable")]
    assert len([call for call in world.sent("heartbeat") if call.job == "short"]) > 5
    world.mend()
    world.advance(30_000)
    assert trouble(a) == ONE_TROUBLE
    starts = [event.slot_ms for event in a.events("start") if event.job == "free"]
    assert {later - earlier for earlier, later in itertools.pairwise(starts)} == {1_000}


@pytest.mark.parametrize("what", ["checks", "questions"])
def test_what_only_reads_does_not_end_the_trouble_of_claims_that_a_job_cannot_write(what: str):
    """A right was taken away: `store_ok` was told because its runs could still be looked at."""
    world = World()
    world.work = lambda instance, attempt: Work(33_000)
    a, b = (world.instance(spec(every=10, overlap="allow"), name=name, share=0.0) for name in "ab")
    world.advance(10_100)
    assert len(a.watched) + len(b.watched) == 2, "the runs of two slots"
    refused = StoreError("no right to write", transient=True, job="job")
    only(world, refused, lambda call: call.kind == "claim" and call.body.takeover_of is None)
    world.advance(10_000)
    if what == "questions":
        for one in (a, b):
            one.core.unloaded["job"] = None  # as after an outage
    world.advance(20_000)
    assert [trouble(one) for one in (a, b)] == [ONE_TROUBLE[:1]] * 2
    world.mend()
    world.advance(12_000)
    assert [trouble(one) for one in (a, b)] == [ONE_TROUBLE] * 2


def test_the_trouble_of_a_job_that_was_removed_ends_with_its_last_run():
    """Added again, its first trouble is told like any other's."""
    world = World()
    a = world.instance(spec(catch_up=0))
    world.work = lambda instance, attempt: Work(10_000)
    for troubles in (1, 2):
        world.advance(60_000 - world.now_ms % 60_000 + 2_000)
        assert len(a.core.attempts) == 1
        a.remove()
        only(world, locked(), lambda call: call.kind == "finish")
        world.advance(12_000)
        assert len(a.events("store_error")) == troubles
        world.store.purge("job", force=True)
        world.mend()
        world.advance(10_000)
        assert len(a.events("lost")) == troubles
        a.add(spec(catch_up=0))
    assert trouble(a) == ONE_TROUBLE * 2


def test_a_job_that_was_added_again_and_its_run_from_before_tell_of_one_trouble():
    """Each told of it, so that it seemed to be over while the other's went on."""
    world = World()
    a = world.instance(spec(every=10, overlap="allow", catch_up=0))
    world.work = lambda instance, attempt: Work(25_000)
    world.advance(12_000)
    a.remove()
    a.add(spec(every=10, overlap="allow", catch_up=0))
    only(world, locked(), lambda call: call.job == "job")
    world.advance(13_000)
    world.mend()
    world.advance(20_000)
    assert trouble(a) == ONE_TROUBLE
