"""The store as a whole: trouble is told once and ends once, living runners keep their runs, lost data are noticed."""

from __future__ import annotations

import itertools
import random

import pytest

from leaselib._core import Attempt, Crew
from leaselib._core.slots import OLDER_THAN_DATA
from leaselib.errors import StoreError
from tests.support.harness import (
    START_MS,
    Fate,
    Instance,
    JobSpec,
    Trip,
    Work,
    World,
    away,
    lost_answer,
    lost_request,
    spec,
)

SLOT_MS = START_MS + 60_000
LEASE_MS = 30_000
ONE_TROUBLE = [("store_error", "unreachable"), ("store_ok", None)]
WRITES = ("claim", "heartbeat", "finish", "release", "probe")


def trouble(instance: Instance) -> list[tuple[str, str | None]]:
    """What it told of its store."""
    return instance.summary("store_error", "store_ok")


# ---- told once, ended once -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("every", [10, 600, 86_400])
@pytest.mark.parametrize("refused", [(), WRITES], ids=["away", "full"])
def test_an_outage_is_one_store_error_and_one_store_ok_soon_after_it_however_rare_slots_are(every: int, refused):
    """A full disk, or a server out of memory, can be read all the time."""
    world = World()
    a = world.instance(spec(every=every, max_late=5))
    world.advance(5_000)
    world.cut(*refused)
    a.manual()
    world.advance(3_600_000)
    assert trouble(a) == ONE_TROUBLE[:1]
    world.mend()
    world.advance(2_100)
    assert trouble(a) == ONE_TROUBLE
    assert (a.core.contact.since_ms, a.core.crew.free) == (None, 4)


def test_tries_grow_apart_up_to_two_seconds():
    world = World()
    world.instance(spec(every=10), share=1.0)
    world.advance(5_000)
    world.cut()
    world.advance(60_000)
    sent = sorted({call.sent_ms for call in world.calls if call.sent_ms > START_MS + 5_000})
    gaps = [later - earlier for earlier, later in itertools.pairwise(sent)]
    assert gaps[:6] == [100, 200, 400, 800, 1_600, 2_000]
    assert set(gaps[6:]) == {2_000}


def test_a_trouble_that_somebody_has_to_mend_is_tried_twice_a_minute():
    world = World()
    a = world.instance(spec(every=10))
    world.advance(5_000)
    world.hit(Fate(error=StoreError("no such table")))
    world.advance(120_000)
    assert [(event.reason, event.error) for event in a.events("store_error")] == [("permanent", "no such table")]
    assert 3 <= len(world.sent("probe")) <= 8


def test_while_claims_are_in_doubt_one_at_a_time_is_tried():
    """A store may take all but claims."""
    world = World()
    a = world.instance(*(spec(f"job{n}", every=10, catch_up=0) for n in range(4)))
    world.advance(5_000)
    world.hit(Fate(10, 10, away("disk full")), "claim")
    world.advance(5_100)
    first = len(world.sent("claim"))
    world.advance(60_000)
    times = [call.sent_ms for call in world.sent("claim")[first:]]
    assert len(times) > 10
    assert all(later > earlier for earlier, later in itertools.pairwise(times))
    assert trouble(a) == ONE_TROUBLE[:1]


def test_too_few_replicas_are_one_trouble_however_many_heartbeats_get_through():
    world = World()
    a = world.instance(spec(every=10, catch_up=0), spec("long", every=3_600), share=1.0)
    world.work = lambda instance, attempt: Work(900_000 if attempt.job.name == "long" else 10)
    world.advance(15_000)
    world.hit(Fate(0, 300, StoreError("0 instead of 1 replicas", transient=True, unreplicated=True)), "claim", "probe")
    world.advance(60_000)
    assert trouble(a) == ONE_TROUBLE[:1]
    assert len([call for call in world.sent("claim") if call.sent_ms > START_MS + 15_000]) <= 2
    world.mend()
    world.advance(12_100)
    assert trouble(a) == ONE_TROUBLE
    assert a.events("start")[-1].slot_ms == START_MS + 80_000
    assert a.events("lost") == []


def test_trouble_of_heartbeats_alone_ends_with_the_run_that_they_were_for():
    world = World()
    world.work = lambda instance, attempt: Work(12_000)
    a = world.instance(spec(every=3_600))
    world.advance(1_000)
    world.cut("heartbeat")
    world.advance(9_000)
    assert trouble(a) == ONE_TROUBLE[:1]
    world.advance(5_000)
    assert trouble(a) == ONE_TROUBLE
    assert a.summary("success", "lost") == [("success", None)]


def test_trouble_with_a_question_that_nobody_needs_any_more_ends_too():
    """And steps of the clock are noticed again."""
    world = World()
    a = world.instance(spec(every=86_400, catch_up=0))
    world.advance(5_000)
    world.cut()
    a.add(spec("other", every=86_400, catch_up=0))
    world.advance(5_000)
    a.remove("other")
    world.mend()
    world.advance(3_000)
    assert trouble(a) == ONE_TROUBLE
    asked = len(world.sent("ping"))
    a.wall_offset_ms += 3_600_000
    world.advance(1_100)
    assert len(world.sent("ping")) == asked + 1


# ---- what goes on when it is over ----------------------------------------------------------------------------------


def test_slots_that_an_outage_made_late_are_one_skip_and_one_catch_up():
    world = World()
    a = world.instance(spec(max_late=30))
    world.advance(30_000)
    world.cut()
    world.advance(300_000)
    assert a.events("skip") == []
    world.mend()
    world.advance(5_000)
    assert [(event.slot_ms, event.reason, event.count) for event in a.events("skip")] == [(SLOT_MS, "missed", 4)]
    assert [(event.slot_ms, event.reason) for event in a.events("start")][1:] == [(START_MS + 300_000, "catch-up")]


@pytest.mark.parametrize("workers", [1, 4])
def test_a_slot_that_came_due_in_an_outage_is_caught_up_whatever_else_waits(workers: int):
    """Its claim was never sent, which looked as if no worker had been free: it was skipped as busy, and never run."""
    world = World()
    a = world.instance(spec("often", every=7), spec("hourly", every=3_600), workers=workers)
    world.advance(3_590_000)
    world.cut()
    world.advance(100_000)
    world.mend()
    world.advance(20_000)
    assert [event.reason for event in a.events("start", "skip") if event.job == "hourly"][-1] == "catch-up"
    assert "busy" not in [event.reason for event in a.events("skip")]


def test_after_a_short_outage_slots_start_at_once():
    """No lease can be over, so nobody has to be waited for."""
    world = World()
    a = world.instance(spec(every=10, catch_up=0))
    world.advance(9_000)
    world.cut()
    world.advance(3_000)
    world.mend()
    world.advance(2_000)
    assert a.summary("start") == [("start", "scheduled")]


@pytest.mark.parametrize("permanent", [False, True])
def test_slots_go_on_after_an_outage_though_nobody_can_say_who_is_at_work(permanent: bool):
    """Each failed question counted as another outage, after which every claim was to wait again."""
    world = World()
    b = world.instance(spec(every=10), name="b", share=None)
    world.advance(25_000)
    world.cut()
    world.advance(60_000)
    started = len(b.events("start"))
    unreadable = StoreError("reads of runs fail", transient=not permanent, job="job")
    world.fate = lambda trip: Fate(error=unreadable, alone=lambda call: call.kind == "states")
    world.advance(300_000)
    assert len(b.events("start")) - started >= 28


# ---- living runners keep their runs ----------------------------------------------------------------------------------


def test_runners_renew_at_once_when_the_store_is_back():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600))
    world.advance(6_000)
    world.cut()
    world.advance(16_000)
    world.mend()
    world.advance(2_100)
    back_ms = next(call.sent_ms for call in world.sent("probe") if call.sent_ms >= START_MS + 22_000)
    beats = [call.sent_ms for call in world.sent("heartbeat") if call.sent_ms >= START_MS + 22_000]
    assert beats[0] <= back_ms
    assert a.events("lost") == []


@pytest.mark.parametrize(("outage_ms", "times"), [(8_000, 1), (30_000, 1), (8_000, 2)])
def test_a_slots_claim_that_an_outage_held_up_lets_the_runner_record_its_end_first(outage_ms: int, times: int):
    """It won a run that was over: the lease had ended meanwhile, and the runner asked a moment later."""
    world = World()
    world.work = lambda instance, attempt: Work(1_000)
    a, b = (world.instance(spec(lease=5, catch_up=0), name=name, share=share) for name, share in (("a", 1.0), ("b", 0)))
    world.advance(1_000)
    world.cut("claim", of="b")
    world.advance(59_500)
    assert a.summary("start") == [("start", "scheduled")]
    world.cut()
    world.advance(outage_ms)
    for _ in range(times - 1):
        world.cut(of="a")
        while b.core.contact.runs.retry_ms:
            world.advance(10)
        world.cut()  # it was back, but not for long enough
        world.advance(outage_ms)
    world.mend()
    world.advance(10_000)
    assert a.summary("success", "lost") == [("success", None)]
    assert b.events("start") == []


def test_the_next_slot_lets_a_run_that_an_outage_has_cost_its_lease_renew_first():
    """It was interrupted as `superseded`, though its runner lived, and was told to go on without the store."""
    world = World()
    world.work = lambda instance, attempt: Work(25_000)
    job = spec(every=10, lease=6, catch_up=0, on_store_loss="continue")
    a, b = world.instance(job, name="a"), world.instance(job, name="b")
    world.hit(Fate(300), of="b")
    world.advance(18_000)
    world.cut()
    world.advance(7_000)
    world.cut(of="a")  # it hears a little later
    world.advance(1_000)
    world.mend()
    world.advance(14_000)
    assert a.summary("success", "lost", "interrupted") == [("success", None)]
    assert b.events("interrupted") == []


def test_a_silence_begins_when_the_store_was_last_heard_not_when_somebody_asked_in_vain():
    """An idle instance notices an outage late, and must wait for runners all the same."""
    world = World()
    world.work = lambda instance, attempt: Work(100_000)
    job = spec(lease=10, heartbeat=4, catch_up=0, on_store_loss="continue")
    a, b = (world.instance(job, name=name) for name in "ab")
    world.advance(2_000)
    a.manual()  # b knows nothing of that run
    world.advance(38_000)
    world.cut()
    world.advance(20_500)
    world.cut(of="a")
    world.advance(500)
    world.mend()
    world.advance(20_000)
    assert a.events("lost") == b.events("interrupted") == []
    assert b.core.contact._silence_ms >= 20_500


@pytest.mark.parametrize("heartbeat", [5, 14])
def test_a_slot_that_came_in_time_is_run_though_it_was_put_off_for_longer_than_max_late(heartbeat: float):
    """Whoever is at work may renew first. It was skipped as missed, or refused as late."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000 if instance.name == "a" else 10)
    job = spec(max_late=1, catch_up=0, heartbeat=heartbeat)
    a, b = (world.instance(job, name=name, share=0.99) for name in "ab")
    world.advance(10)
    a.manual()
    world.advance(15_000)
    a.kill()
    world.cut()
    world.advance(44_500)
    world.mend()
    world.advance(35_000)
    assert b.summary("start", "skip") == [("start", "scheduled")]


SEEDS = 40


def test_after_an_outage_no_instance_takes_a_run_from_a_living_runner_or_ends_it_for_a_newer_one():
    """Each history is another cluster: some jobs, long and short runs, instances with many workers or one, a run by
    hand, an instance that starts, or a job that is added again, in the middle of the outage, and perhaps a second one.
    """
    assert {seed: told for seed in range(SEEDS) if (told := _harm(random.Random(seed)))} == {}


def _harm(chance: random.Random) -> list[tuple[str, str | None]]:
    """What was told of runs that were lost or ended, though nobody had died and the store was away from all alike."""
    world = World()
    jobs = [_job(chance, f"job-{number}") for number in range(chance.randint(1, 3))]
    lasts: dict[tuple[str, int], Work] = {}

    def work(_: Instance, attempt: Attempt) -> Work:
        ms = chance.choice([10, 1_000, chance.randrange(200_000), 600_000])
        return lasts.setdefault((attempt.record.job, attempt.record.slot_ms), Work(ms))

    def slowly(_: Trip) -> Fate:
        return Fate(chance.randrange(200), chance.randrange(200))

    world.work, world.fate = work, slowly
    names = "abcd"[: chance.randint(2, 4)]
    for name in names:
        world.instance(*jobs, name=name, share=None, workers=chance.choice([1, 2, 4]))
    world.advance(chance.choice([1_000, 60_000, 300_000]) - chance.randrange(500))
    if chance.random() < 0.3:
        world.instances[chance.choice(names)].manual(jobs[0].name)
    for _ in range(chance.choice([1, 1, 2])):
        first = chance.choice(names)  # is cut off a little before the others, so that each knows other things
        world.fate = lambda trip, first=first: lost_request() if trip.calls[0].instance == first else slowly(trip)
        world.advance(chance.choice([0, chance.randrange(2_000)]))
        world.cut()
        half_ms = chance.choice([8_000, 61_000, chance.randrange(2_000, 200_000)]) // 2
        world.advance(half_ms)
        what = chance.choice(["nothing", "nothing", "start", "add again"])
        if what == "start" and "new" not in world.instances:
            world.instance(*jobs, name="new", share=None)
        elif what == "add again":
            world.instances["a"].remove(jobs[0].name)
            world.instances["a"].add(jobs[0])
        world.advance(half_ms)
        world.fate = slowly
        world.advance(chance.choice([1_000, 10_000, 30_000]))
        world.instances[chance.choice(names)].manual(jobs[-1].name)
    world.advance(40_000)
    told = [event for instance in world.instances.values() for event in instance.events("lost", "interrupted")]
    return [(event.name, event.reason) for event in told if event.reason != "max_attempts"]


def test_after_an_outage_of_one_place_of_the_store_no_instance_takes_a_run_from_a_living_runner_there():
    """A node of a cluster was away for twice a lease: its errors name jobs, and nobody let its runners come first."""
    assert {seed: told for seed in range(60) if (told := _harm_in_a_cluster(random.Random(seed)))} == {}


def _harm_in_a_cluster(chance: random.Random) -> list[tuple[str, str | None]]:
    """As above, of instances with jobs at three places, the first of which was away."""
    world = World()
    places = {place: [_job(chance, f"{place}-{number}") for number in range(chance.randint(1, 3))] for place in "xyz"}
    lasts: dict[tuple[str, int], Work] = {}

    def work(_: Instance, attempt: Attempt) -> Work:
        ms = chance.choice([10, 1_000, chance.randrange(200_000), 600_000])
        return lasts.setdefault((attempt.record.job, attempt.record.slot_ms), Work(ms))

    def slowly(_: Trip) -> Fate:
        return Fate(chance.randrange(20), chance.randrange(20))

    world.work, world.fate = work, slowly
    for name in "abcd"[: chance.randint(2, 4)]:
        crew = Crew(chance.choice([2, 4, 8]))
        for place, jobs in places.items():
            world.instance(*jobs, name=name, share=None, workers=crew, place=place)
    world.advance(chance.choice([60_000, 130_000]) + chance.randrange(5_000))
    if chance.random() < 0.5:
        world.instances["ax"].manual("x-0")
    world.advance(chance.randrange(40_000))
    gone = Fate(chance.randrange(20), chance.randrange(20), away("connection refused"), place=True)
    world.fate = lambda trip: gone if trip.calls[0].instance.endswith("x") else slowly(trip)
    world.advance(2 * max(job.options.lease_ms for job in places["x"]))
    world.fate = slowly
    world.advance(chance.randrange(3_000))
    world.instances["bx"].manual("x-0")
    world.advance(40_000)
    told = [event for instance in world.instances.values() for event in instance.events("lost", "interrupted")]
    assert all(event.job for instance in world.instances.values() for event in instance.events("store_error"))
    return [(event.name, event.reason) for event in told if event.reason != "max_attempts"]


def _job(chance: random.Random, name: str) -> JobSpec:
    return spec(
        name,
        every=chance.choice([5, 10, 30, 60, 300]),
        lease=chance.choice([6, 30]),
        jitter=chance.choice([0, 1, 3]),
        max_late=chance.choice([5, 20, 60]),
        catch_up=chance.choice([0, 300]),
        overlap=chance.choice(["skip", "skip", "allow"]),
        on_store_loss="continue",
    )


# ---- a store that lost its data ------------------------------------------------------------------------------------


def test_an_older_slot_is_not_even_claimed_in_an_emptied_store():
    world = World()
    a = world.instance(spec(jitter=5), share=1.0)
    world.advance(61_000)  # past the slot, before its claim
    world.reset_store()
    a.wall_offset_ms = 10_000  # a step of the machine's clock makes it ask for the time at once
    claims = len(world.sent("claim"))
    world.advance(10_000)
    assert [(e.reason, e.slot_ms) for e in a.events("store_error", "skip")] == [("reset", None), ("missed", SLOT_MS)]
    assert a.events("skip")[0].error == OLDER_THAN_DATA
    assert (len(world.sent("claim")), world.run(SLOT_MS)) == (claims, None)
    world.advance(60_000)
    assert a.events("start")[-1].slot_ms == SLOT_MS + 60_000
    assert len(a.events("store_error")) == 1


@pytest.mark.parametrize("end", ["", "stop", "remove", "lost answer"])
def test_a_claim_that_won_an_older_slot_in_an_emptied_store_lets_nobody_start_it(end: str):
    """Not handed over: the others know no more than the store does, and would start it."""
    world = World()
    a = world.instance(spec(jitter=5, catch_up=0), share=0.4)
    b = world.instance(spec(jitter=5, catch_up=0), name="b", share=0.6)
    world.advance(61_000)
    world.reset_store()  # noticed only by the claim's own answer
    if end == "lost answer":
        world.hit(lost_answer(), "claim", of="a", times=1)
    else:
        world.hit(Fate(10, 500), "claim")
    world.advance(1_200)
    if end in ("stop", "remove"):
        getattr(a, end)()
    world.advance(2 * LEASE_MS - 10_000)
    run = world.run(SLOT_MS)
    assert (run.status, run.attempt, run.error) == ("failed", 1, OLDER_THAN_DATA)
    assert [one.summary("start", "failed", "lost", "interrupted") for one in (a, b)] == [[], []]
    assert (a.summary("skip"), b.watched) == ([("skip", "missed")], [])


def test_a_claim_by_hand_is_run_though_it_is_the_first_since_the_store_lost_its_data():
    """Its slot is new: nobody can have run it before."""
    world = World()
    a = world.instance(spec(every=3_600, catch_up=0))
    world.advance(5_000)
    world.hit(Fate(50))
    a.manual()
    world.advance(20)
    world.reset_store()  # while the claim is on its way: that is what gives many a store its new epoch
    world.advance(1_000)
    assert a.answers == ["won"]
    assert a.summary() == [("store_error", "reset"), ("start", "manual"), ("success", None)]


def test_a_handler_whose_run_the_emptied_store_forgot_is_told_to_stop():
    world = World()
    world.work = lambda instance, attempt: Work(60_000, heeds_ms=10)
    a = world.instance(spec(every=3_600))
    world.advance(1_000)
    world.reset_store()
    world.advance(10_000)
    assert a.summary("lost", "success", "failed") == [("lost", "refused")]
    assert list(a.signals.values()) == [(START_MS + 5_000, "refused")]


@pytest.mark.parametrize(("own", "lost"), [(None, ["a", "b", "c"]), ("a", ["a"])])
def test_a_job_whose_records_have_an_epoch_of_their_own_loses_its_data_alone(own: str | None, lost: list[str]):
    """In a cluster, where a node can. A slot that is younger than the data isn't lost."""
    contact = World().instance().core.contact
    for job in (None, "a", "b"):
        contact.reset("900000-aa", job, 1_000_000)
        assert not contact.may_have_run("a", 0)
    for later_ms in (10, 20):
        contact.reset("950000-bb", own, 1_000_000 + later_ms)
    assert [job for job in "abc" if contact.may_have_run(job, 949_999)] == lost
    assert [job for job in "abc" if contact.may_have_run(job, 950_000)] == []


def test_an_epoch_that_lies_ahead_after_a_step_back_makes_no_slot_wait_for_it():
    contact = World().instance().core.contact
    contact.reset("900000-aa", None, 1_000_000)
    contact.reset("5000000-bb", None, 5_000_000)
    contact.reset("5000000-bb", None, 1_400_000)
    assert (contact.may_have_run("job", 1_399_999), contact.may_have_run("job", 1_400_000)) == (True, False)
