"""Slots and their claims: when a claim is sent, and what each answer leads to."""

from __future__ import annotations

import itertools
from typing import Any

import pytest

from leaselib._config.options import job_options
from leaselib._util.clock import from_ms
from leaselib.schedules import Every
from tests.support.harness import START_MS, Fate, JobSpec, Work, World, lost_answer, spec

SLOT_MS = START_MS + 60_000


def quiet(name: str = "job", **options: Any) -> JobSpec:
    """A job that catches nothing up."""
    return spec(name, **{"catch_up": 0, **options})


def test_every_slot_is_run_once_by_one_of_three():
    world = World()
    crew = [world.instance(quiet(jitter=1), name=name, share=None) for name in "abc"]
    world.advance(601_000)
    slots = sorted(event.slot_ms for one in crew for event in one.events("success"))
    assert slots == [START_MS + n * 60_000 for n in range(1, 11)]


def test_the_same_seed_gives_the_same_history():
    def history(seed: int) -> list[tuple[int, str, str]]:
        world = World(seed)
        world.work = lambda instance, attempt: Work(25_000)
        for name in "abc":
            world.instance(spec(jitter=5), name=name, share=None)
        world.advance(300_000)
        return [(call.sent_ms, call.instance, call.kind) for call in world.calls]

    assert history(1) == history(1) != history(2)


@pytest.mark.parametrize(
    ("every", "options", "most_ms"),
    [(60, {}, 1_000), (5, {}, 500), (0.1, {}, 10), (60, {"jitter": 2.5}, 2_500), (60, {"jitter": 3_600}, 60_000)],
)
@pytest.mark.parametrize("share", [0.0, 1.0])
def test_a_claim_waits_a_share_of_the_jitter_by_default_a_second_or_a_tenth_of_the_gap(every, options, most_ms, share):
    """One that was set by hand never reaches into the next slot."""
    world = World()
    job = JobSpec("job", Every(every), job_options({"catch_up": 0, "max_late": 3_600, **options}))
    world.instance(job, share=share)
    world.advance(round(every * 1000) + most_ms)
    assert world.sent("claim")[0].sent_ms - START_MS == round(every * 1000 + most_ms * share)


def test_a_slot_is_timed_on_the_stores_clock_whatever_the_machine_thinks():
    world = World()
    world.store_offset_ms = -3_600_000 + 250
    a = world.instance(quiet())
    a.wall_offset_ms = 7_200_000
    world.advance(59_749)
    assert world.sent("claim") == []
    world.advance(1)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS - 3_600_000]


def test_a_schedule_with_no_slot_left_claims_nothing_more():
    class Once(Every):
        __slots__ = ()

        def next_ms(self, after_ms: int) -> int | None:
            return SLOT_MS if after_ms < SLOT_MS else None

        def latest_ms(self, at_ms: int) -> int | None:
            return SLOT_MS if at_ms >= SLOT_MS else None

    world = World()
    a = world.instance(JobSpec("job", Once(60), job_options({"jitter": 0})))
    world.advance(600_000)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS]
    assert len(world.sent("claim")) == 1


def test_the_lateness_of_the_last_claim_is_known_but_for_those_that_catch_up():
    """A slot that was due before the start is late by nobody's fault."""
    world = World()
    world.advance(40_000)
    a = world.instance(spec(jitter=2), share=0.5)
    world.advance(10_000)
    assert (a.summary("start"), a.core.crew.last_late_s) == ([("start", "catch-up")], None)
    world.advance(12_000)
    assert a.core.crew.last_late_s == 1


# ---- workers -------------------------------------------------------------------------------------------------------


def test_a_claim_is_sent_only_with_a_free_worker():
    world = World()
    world.work = lambda instance, attempt: Work(30_000)
    a = world.instance(quiet("one"), quiet("two"), workers=1)
    world.advance(60_000 + 29_999)
    assert len(world.sent("claim")) == 1
    world.advance(1)
    assert len(world.sent("claim")) == len(a.events("start")) == 2


@pytest.mark.parametrize("off_ms", [-90, 0, 90])
def test_a_slot_that_finds_no_worker_within_max_late_is_one_skip_busy(off_ms: int):
    """Also if the store's clock is known better meanwhile."""
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    a = world.instance(quiet("one", every=600), quiet("two", every=600, max_late=20), workers=1)
    world.advance(610_000)
    world.store_offset_ms += off_ms
    a.wall_offset_ms += 1_000  # so that it asks for the time
    world.advance(9_900)
    assert a.events("skip") == []
    world.advance(1_300)
    assert [(e.job, e.reason, e.slot_ms, e.count) for e in a.events("skip")] == [("two", "busy", START_MS + 600_000, 1)]
    world.advance(100_000)
    assert len(world.sent("claim")) == 1, "a slot that was skipped is never claimed"


# ---- answers -------------------------------------------------------------------------------------------------------


def test_an_overlap_is_a_skip_that_names_the_run_in_the_way():
    world = World()
    world.work = lambda instance, attempt: Work(70_000)
    a = world.instance(quiet())
    world.advance(120_000)
    (skip,) = a.events("skip")
    assert (skip.reason, skip.slot_ms) == ("overlap", SLOT_MS + 60_000)
    assert f"{from_ms(SLOT_MS).isoformat()} is alive: attempt 1 on a" in skip.error


def test_a_slot_that_another_instance_ran_while_every_worker_was_busy_is_no_skip():
    world = World()
    world.work = lambda instance, attempt: Work(300_000 if attempt.job.name == "long" else 10)
    busy = world.instance(spec("long", every=3_600), quiet(max_late=5), name="busy", workers=1)
    world.advance(1_000)
    free = world.instance(quiet(max_late=5), name="free")
    world.advance(60_000 + 10_000)
    assert [event.slot_ms for event in free.events("start")] == [SLOT_MS]
    assert busy.events("skip") == []
    free.kill()
    world.advance(60_000)
    assert [(event.reason, event.slot_ms) for event in busy.events("skip")] == [("busy", SLOT_MS + 60_000)]


def test_a_run_from_before_the_stores_clock_was_set_back_hides_no_skip():
    """It is of a later slot, but stands for none that is due now."""
    world = World()
    world.work = lambda instance, attempt: Work(10**9 if attempt.job.name == "long" else 10)
    busy = world.instance(spec("long", every=3_600), quiet(max_late=5), name="busy", workers=1)
    world.advance(1_000)
    free = world.instance(quiet(max_late=5), name="free")
    world.advance(70_000)
    free.kill()
    world.store_offset_ms -= 3_600_000
    world.advance(130_000)
    assert {event.reason for event in busy.events("skip")} == {"busy"}


def test_a_claim_that_the_store_calls_late_is_a_skip():
    world = World()
    world.hit(Fate(75_000), "claim")
    a = world.instance(quiet(every=600))
    world.advance(680_000)
    assert [(event.reason, event.slot_ms) for event in a.events("skip")] == [("late", START_MS + 600_000)]


def test_an_older_slot_than_one_that_ran_by_hand_is_a_skip_superseded():
    world = World()
    a = world.instance(quiet(jitter=2), share=1.0)
    world.advance(60_300)
    a.manual()
    world.advance(2_000)
    assert a.summary("start", "skip") == [("start", "manual"), ("skip", "superseded")]
    world.advance(60_000)
    assert a.events("start")[-1].slot_ms == SLOT_MS + 60_000


def test_a_claim_whose_answer_was_lost_is_sent_again_with_its_token_and_wins_once():
    world = World()
    world.hit(lost_answer(300), "claim", times=2)
    a = world.instance(quiet())
    world.advance(65_000)
    tokens = [call.token for call in world.sent("claim")]
    assert (len(tokens), len(set(tokens))) == (3, 1)
    assert [(event.name, event.attempt) for event in a.events("start", "success")] == [("start", 1), ("success", 1)]


# ---- claims that are given up --------------------------------------------------------------------------------------


def test_a_claim_that_got_too_late_with_its_fate_unknown_is_released_when_the_store_is_back():
    world = World()
    a = world.instance(quiet(max_late=5, lease=60, every=600))
    world.advance(599_000)
    world.hit(lost_answer(100))
    world.advance(21_000)
    slot_ms = START_MS + 600_000
    assert world.run(slot_ms).released is False
    world.mend()
    world.advance(3_000)
    assert world.run(slot_ms).released is True
    assert a.summary("start", "skip") == [("skip", "missed")]
    assert a.core.crew.free == 4


def test_a_given_up_claim_is_not_released_once_its_lease_must_be_over():
    world = World()
    world.hit(lost_answer(), "claim")
    a = world.instance(quiet(every=600, lease=10))
    world.advance(600_000)
    world.cut()
    a.remove()
    world.advance(60_000)
    before = len(world.sent("release"))
    world.mend()
    world.advance(5_000)
    assert len(world.sent("release")) == before


@pytest.mark.parametrize("end", ["remove", "stop"])
def test_a_claim_that_wins_after_its_job_was_removed_or_after_stop_is_handed_over_without_a_start(end: str):
    world = World()
    world.hit(Fate(50, 50), "claim")
    a = world.instance(quiet())
    world.advance(60_010)
    getattr(a, end)()
    world.advance(121_000)
    assert a.summary() == [("interrupted", "stopping")]
    assert world.run(SLOT_MS).released is True
    assert (a.core.crew.free, len(a.core.attempts), len(world.sent("claim"))) == (4, 0, 1)


@pytest.mark.parametrize("end", ["remove", "stop"])
@pytest.mark.parametrize("after_ms", [0, 500], ids=["before", "after"])
def test_a_claim_whose_answer_is_lost_before_or_after_that_is_released_and_never_sent_again(end: str, after_ms: int):
    world = World()
    world.hit(lost_answer(after_ms), "claim")
    a = world.instance(quiet())
    world.advance(60_010)
    getattr(a, end)()
    world.advance(121_000)
    assert len(world.sent("claim")) == 1
    assert world.run(SLOT_MS).released is True


def test_a_release_that_fails_is_sent_again_when_the_store_is_back():
    world = World()
    world.hit(lost_answer(), "claim")
    a = world.instance(quiet())
    world.advance(60_000)
    world.cut()
    a.remove()
    world.advance(500)
    assert world.run(SLOT_MS).released is False
    world.mend()
    world.advance(5_000)
    assert world.run(SLOT_MS).released is True


def test_a_job_that_was_removed_and_added_again_is_claimed_by_its_new_options():
    world = World()
    a = world.instance(quiet(lease=20))
    world.advance(1_000)
    a.remove()
    a.add(quiet(lease=40))
    world.advance(60_000)
    assert [call.body.lease_ms for call in world.sent("claim")] == [40_000]


# ---- slots that are missed -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("late_s", "catch_up", "missed", "started"),
    [
        (61, 300, 1, [(2, "scheduled")]),  # the next slot is due, on time
        (50, 300, 0, [(1, "catch-up")]),
        (50, 0, 1, []),
        (650, 300, 10, [(11, "catch-up")]),
        (650, 0, 11, []),
    ],
)
def test_of_slots_that_were_slept_through_the_latest_is_caught_up_if_it_is_young_and_the_others_are_one_skip(
    late_s: int, catch_up: int, missed: int, started: list[tuple[int, str]]
):
    world = World()
    a = world.instance(quiet(max_late=20))
    world.advance(59_000)
    a.core.jobs["job"].options = spec(max_late=20, catch_up=catch_up).options
    a.freeze(1_000 + late_s * 1000)
    world.advance(1_000 + late_s * 1000)
    skips = [(event.reason, event.slot_ms, event.count) for event in a.events("skip")]
    assert skips == ([("missed", SLOT_MS, missed)] if missed else [])
    assert [(e.slot_ms, e.reason) for e in a.events("start")] == [(START_MS + n * 60_000, why) for n, why in started]
    world.advance(60_000)
    assert a.events("start")[-1].reason == "scheduled"


def test_a_count_of_missed_slots_ends_at_a_thousand():
    world = World()
    a = world.instance(quiet(every=1))
    world.advance(500)
    world.store_offset_ms = 10 * 86_400_000
    world.advance(5_000)
    assert [(event.reason, event.count) for event in a.events("skip")] == [("late", 1), ("missed", 999)]


# ---- clocks that are set -------------------------------------------------------------------------------------------


def test_a_slot_that_is_still_far_ahead_on_the_stores_clock_is_claimed_again_in_time():
    world = World()
    a = world.instance(quiet())
    world.advance(59_000)
    world.store_offset_ms = -4_000
    world.advance(1_000)
    assert (len(world.sent("claim")), a.events()) == (1, [])
    world.advance(4_000)
    assert [event.slot_ms for event in a.events("start")] == [SLOT_MS]


@pytest.mark.parametrize("won_before", [False, True])
def test_when_the_stores_clock_is_set_back_an_hour_no_job_stands_still_for_it(won_before: bool):
    """Nobody has noticed when the claim goes out, or it was won already and its answer lost."""
    world = World()
    a = world.instance(quiet())
    if won_before:
        world.hit(lost_answer(2_000), "claim", times=1)
        world.advance(61_000)
    else:
        world.advance(59_000)
    world.store_offset_ms = -3_602_000
    world.advance(START_MS + 182_500 - world.now_ms)
    slots = [event.slot_ms - START_MS for event in a.events("start")]
    assert slots == [60_000 if won_before else 60_000 - 3_600_000, 120_000 - 3_600_000, 180_000 - 3_600_000]


def test_a_step_back_starts_no_slot_twice():
    world = World()
    a = world.instance(quiet(every=10))
    world.advance(60_000)
    world.store_offset_ms = -35_000
    world.advance(60_000)
    slots = [event.slot_ms for event in a.events("start")]
    assert slots == sorted(set(slots))
    assert len(slots) >= 8


def test_a_step_of_the_machines_clock_is_noticed_within_a_second():
    world = World()
    a = world.instance(quiet(every=3_600))
    world.advance(10_500)
    asked = len(world.sent("ping"))
    a.wall_offset_ms = 5_000
    world.advance(1_000)
    assert len(world.sent("ping")) == asked + 1


@pytest.mark.parametrize(("lease", "heartbeat"), [(30, 5), (600, 5), (30, 14), (600, 200)])
def test_an_idle_instance_hears_the_store_so_often_that_it_notices_an_outage_which_may_end_a_lease(lease, heartbeat):
    world = World()
    long = quiet("other", every=86_400, lease=1_200, heartbeat=500)
    world.instance(quiet(every=86_400, lease=lease, heartbeat=heartbeat), long, share=1.0)
    world.advance(3_600_000)
    gaps = [later.sent_ms - earlier.sent_ms for earlier, later in itertools.pairwise(world.calls)]
    assert max(gaps) <= lease * 500 + 1_000


def test_jobs_that_are_removed_long_before_they_are_due_are_let_go():
    world = World()
    a = world.instance(spec(catch_up=0))
    for number in range(200):
        a.add(spec(f"job{number}", every=86_400, catch_up=0))
        world.advance(1)
        a.remove(f"job{number}")
    assert len(a.core._slots) <= 2
    world.advance(60_000)
    assert [event.job for event in a.events("success")] == ["job"]
