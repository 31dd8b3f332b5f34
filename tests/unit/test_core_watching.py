"""Runs of others: when an instance looks after them, when it takes one over, and when it holds back."""

from __future__ import annotations

import collections
import itertools

import pytest

from leaselib import MemoryStore
from leaselib._model.requests import ScanExpired
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from tests.support.harness import START_MS, Fate, Instance, JobSpec, Work, World, lost_answer, lost_request, spec

HEARTBEAT_MS, LEASE_MS = 5_000, 30_000
TAKEN_OVER_MS = LEASE_MS + 2 * HEARTBEAT_MS


def hourly(name: str = "job") -> JobSpec:
    """A job whose second slot is far away."""
    return spec(name, every=3_600, max_attempts=5)


def pair(*, share: float | None = 0.5, work_ms: int = 600_000, seed: int = 1) -> tuple[World, Instance, Instance]:
    """Instance a runs the job, b is its backup."""
    world = World(seed)
    world.work = lambda instance, attempt: Work(work_ms)
    a = world.instance(hourly(), name="a", share=share)
    world.advance(0)
    b = world.instance(hourly(), name="b", share=share)
    world.advance(10)
    assert (len(a.core.attempts), b.watched) == (1, [START_MS])
    return world, a, b


def takeovers(world: World, who: str = "b") -> list[int]:
    """When that instance sent claims of runs that others had."""
    return [call.sent_ms for call in world.sent("claim", who) if call.body.takeover_of is not None]


@pytest.mark.parametrize("seed", range(5))
def test_one_question_for_all_runs_comes_one_to_two_heartbeats_after_the_last(seed: int):
    world, _, _ = pair(share=None, seed=seed)
    world.advance(200_000)
    looks = [call.sent_ms for call in world.sent("look", "b")]
    gaps = [later - earlier for earlier, later in itertools.pairwise(looks)]
    assert len(gaps) > 15
    assert all(HEARTBEAT_MS <= gap <= 2 * HEARTBEAT_MS for gap in gaps)
    assert len(set(gaps)) > 10, "the times are random"


def test_what_runs_cost_their_backups_does_not_grow_with_them():
    """Each was claimed by each instance, again and again: 600 of them and 20 instances made 1,362 claims a second."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    jobs = [hourly(f"job{number}") for number in range(100)]
    for name in "abcdefghij":
        world.instance(*jobs, name=name, workers=100, share=None)
    world.advance(60_000)
    before = len(world.calls)
    world.advance(60_000)
    kinds = collections.Counter(call.kind for call in world.calls[before:])
    assert kinds["heartbeat"] > 1_000
    assert kinds.keys() == {"heartbeat", "look"}
    assert kinds["look"] < 150


@pytest.mark.parametrize("end", ["remove", "stop", "the store is emptied"])
def test_what_has_an_instance_leave_a_dead_run_alone(end: str):
    world, a, b = pair()
    a.kill()
    if end == "the store is emptied":
        world.reset_store()
    else:
        getattr(b, end)()
    world.advance(200_000)
    assert b.events("start", "lost", "interrupted") == []
    assert len(takeovers(world)) == (end == "the store is emptied"), "it had heard of that run"


def test_a_run_that_ends_is_nobodys_to_take_over():
    world, _, b = pair(work_ms=60_000)
    assert b.core.backups.held() == 0, "it is yet to ask"
    world.advance(40_000)
    assert (b.core.backups.held(), b.watched) == (1, [START_MS])
    world.advance(20_000 + 2 * HEARTBEAT_MS)
    assert (b.core.backups.held(), b.watched) == (0, [])


# ---- taking over ---------------------------------------------------------------------------------------------------


def test_a_dead_runner_is_replaced_within_its_lease_and_two_heartbeats():
    world, a, b = pair(share=1.0)
    world.advance(12_000)
    last_ms = world.sent("heartbeat", "a")[-1].sent_ms
    a.kill()
    world.advance(TAKEN_OVER_MS)
    assert b.summary("start") == [("start", "takeover")]
    assert last_ms + LEASE_MS <= b.told[-1][0] <= last_ms + TAKEN_OVER_MS


@pytest.mark.parametrize("own", [0, 1, 3])
@pytest.mark.parametrize("place", ["", "node"], ids=["a program's own store", "a cluster"])
def test_a_backup_with_runs_of_its_own_takes_over_in_time_where_stores_look_at_named_jobs_alone(place: str, own: int):
    """What such a store counts leaves the instance's own runs out."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)

    def answer(call):
        (found,) = MemoryStore.execute(world.store, [call], 1)
        if not isinstance(call, ScanExpired):
            return found
        adrift = tuple(record for record in found.expired if record.job in call.jobs)
        return found._replace(running=len(world.store.unfinished(call.jobs)), expired=adrift)

    world.store.execute = lambda calls, timeout: [answer(call) for call in calls]
    job = spec(every=10, lease=3, heartbeat=0.5, catch_up=0)
    a = world.instance(job, name="a", place=place)
    b = world.instance(job, *(hourly(f"own{number}") for number in range(own)), name="b", place=place)
    world.advance(9_990)
    b.freeze(20)
    world.advance(2_000)
    assert (len(a.core.attempts), len(b.core.attempts)) == (1, own)
    a.kill()
    world.advance(3_000 + 2 * 500)
    assert b.summary("start")[own:] == [("start", "takeover")]


def test_jobs_that_are_added_to_a_running_instance_are_looked_after_as_often_as_they_need_it():
    """Its thread had asked when to look next before it had a job, and slept for good."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    quick = spec("quick", every=3_600, lease=2, heartbeat=0.3)
    a = world.instance(quick, name="a")
    b = world.instance(name="b")
    world.advance(1_000)
    b.add(hourly("slow"))
    world.advance(1_000)
    b.add(quick)
    world.advance(1_000)
    a.kill()
    world.advance(2_000 + 600)
    assert [(event.job, event.reason) for event in b.events("start")] == [("slow", "catch-up"), ("quick", "takeover")]


def test_a_released_run_is_taken_over_within_two_heartbeats():
    world, a, b = pair()
    a.kill()
    world.store.release("job", from_ms(START_MS), world.sent("claim", "a")[0].token)
    world.advance(2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "hand-over")]


def test_of_two_backups_one_takes_over_and_the_other_watches_the_new_attempt():
    world, a, b = pair()
    c = world.instance(hourly(), name="c", share=0.9)
    world.advance(1_000)
    a.kill()
    world.advance(TAKEN_OVER_MS + HEARTBEAT_MS)
    runner, backup = (b, c) if b.core.attempts else (c, b)
    assert runner.attempt().record.attempt == 2
    runner.kill()
    world.advance(TAKEN_OVER_MS + HEARTBEAT_MS)
    assert backup.attempt().record.attempt == 3


def test_a_run_with_no_attempts_left_is_one_interrupted_event_of_its_backup():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(every=3_600, max_attempts=1), name="a")
    world.advance(0)
    b = world.instance(spec(every=3_600, max_attempts=1), name="b")
    world.advance(1_000)
    a.kill()
    world.advance(TAKEN_OVER_MS)
    assert b.summary() == [("interrupted", "max_attempts")]
    assert b.watched == []


def test_a_dead_run_that_a_newer_slot_replaced_is_told_interrupted_once_by_whoever_replaced_it():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(spec(heartbeat=14), name="a")
    world.advance(0)
    b = world.instance(spec(heartbeat=14), name="b", share=1.0)  # looks at 28 s, 56 s, and not before 84 s
    world.advance(29_000)
    a.kill()  # its lease ends at 58 s
    world.advance(31_000)
    assert b.summary("interrupted", "start") == [("interrupted", "superseded"), ("start", "scheduled")]
    world.advance(60_000)
    assert len(b.events("interrupted")) == 1
    assert max(takeovers(world)) < START_MS + 60_000


def test_a_takeover_waits_for_a_free_worker():
    world = World()
    world.work = lambda instance, attempt: Work(55_000 if instance.name == "b" else 600_000)
    a = world.instance(hourly(), name="a")
    world.advance(0)
    b = world.instance(hourly(), hourly("busy"), name="b", workers=1)
    world.advance(10)
    a.kill()
    world.advance(54_989)
    assert ([event.job for event in b.events("start")], takeovers(world)) == (["busy"], [])
    world.advance(1)
    assert len(takeovers(world)) == 1
    assert world.run(START_MS).runner == "b"


# ---- answers that are lost -----------------------------------------------------------------------------------------


def test_a_check_whose_answer_was_lost_is_sent_again_with_its_token_and_wins():
    world, a, b = pair()
    a.kill()
    world.advance(LEASE_MS - 1_000)
    before = len(world.sent("claim", "b"))
    world.hit(lost_answer(), "claim", times=1)
    world.advance(20_000)
    first, second = world.sent("claim", "b")[before:][:2]
    assert first.token == second.token
    assert [(event.reason, event.attempt) for event in b.events("start")] == [("takeover", 2)]


def test_a_takeover_whose_answer_is_lost_is_won_again_though_a_newer_slot_met_it_as_the_run_in_the_way():
    """Or the instance would watch an attempt of its own that nobody runs, and waste a lease and an attempt on it."""
    world = World()
    job = spec(lease=12, heartbeat=2, max_attempts=5)
    world.work = lambda instance, attempt: Work(600_000)
    a = world.instance(job, name="a")
    world.advance(0)
    b = world.instance(job, name="b")
    world.advance(44_000)
    a.kill()
    world.fate = lambda trip: (
        lost_answer(3_500) if any(getattr(c.body, "takeover_of", None) == 1 for c in trip.calls) else Fate()
    )
    world.advance(15_900)
    assert world.run(START_MS).attempt == 2, "the check was carried out"
    world.mend()
    world.advance(30_000)
    assert [(event.slot_ms, event.reason, event.attempt) for event in b.events("start")] == [(START_MS, "takeover", 2)]
    assert [event.reason for event in b.events("skip")] == ["overlap"]


def test_a_run_that_is_given_back_again_and_again_is_taken_over_by_the_same_instance_in_the_end():
    """As when too few replicas keep up: its own released token is nobody's, and is never won again."""
    world = World()
    a = world.instance(spec(every=3_600))
    for attempt in (1, 2, 3):
        named = attempt - 1 or None
        world.fate = lambda trip, named=named: (
            lost_answer() if any(c.kind == "claim" and c.body.takeover_of == named for c in trip.calls) else Fate()
        )
        while ((run := world.run(START_MS)) is None or run.attempt < attempt) and world.now_ms < START_MS + 100_000:
            world.advance(10)
        assert world.store.release("job", from_ms(START_MS), run.token)
        world.mend()
        world.advance(200)  # the claim that may have been won is sent again
    world.advance(2 * LEASE_MS)
    assert [(event.attempt, event.reason) for event in a.events("start")] == [(4, "hand-over")]


def test_no_token_is_for_two_attempts_even_if_a_check_won_unbeknown():
    world, a, _ = pair()
    c = world.instance(hourly(), name="c", share=0.6)
    world.advance(100)
    a.kill()
    world.hit(lost_answer(), "claim", of="b")
    world.advance(TAKEN_OVER_MS)
    assert world.run(START_MS).runner == "b", "b's check won, and b doesn't know"
    world.cut(of="b")
    world.advance(TAKEN_OVER_MS + HEARTBEAT_MS)
    assert world.run(START_MS).runner == "c"
    c.kill()
    world.advance(LEASE_MS)
    world.mend()
    world.advance(TAKEN_OVER_MS + HEARTBEAT_MS)
    assert (world.run(START_MS).attempt, world.run(START_MS).runner) == (4, "b")
    tokens = {n: {c.token for c in world.sent("claim", "b") if c.body.takeover_of == n} for n in (1, 3)}
    assert tokens[1].isdisjoint(tokens[3])


@pytest.mark.parametrize("end", ["remove", "stop"])
def test_a_check_whose_fate_is_unknown_is_released_when_the_job_is_removed_or_at_stop(end: str):
    world, a, b = pair()
    a.kill()
    world.advance(LEASE_MS - 1_000)
    world.hit(lost_answer(), "claim")
    world.advance(8_000)
    assert world.run(START_MS).attempt == 2
    getattr(b, end)()
    world.advance(200)
    assert world.run(START_MS).released is True
    assert b.events("start") == []


# ---- overlaps ------------------------------------------------------------------------------------------------------


def test_an_instance_that_is_told_overlap_backs_up_the_run_in_the_way():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    a, b = (world.instance(spec(catch_up=0), name=name) for name in "ab")
    world.advance(2_000)
    a.manual()  # b hears of that run only when its claim of the next slot overlaps with it
    world.advance(70_000)
    assert [event.reason for event in b.events("skip")] == ["overlap"]
    assert b.watched == [START_MS + 2_000]
    a.kill()
    world.advance(TAKEN_OVER_MS)
    assert b.events("start")


def test_a_refused_slot_that_another_won_later_is_backed_up():
    world = World()
    world.work = lambda instance, attempt: Work(61_000 if attempt.record.slot_ms == START_MS + 60_000 else 300_000)
    job = spec(jitter=2, catch_up=0)
    a = world.instance(job, name="a", share=0.0)
    b = world.instance(job, name="b", share=0.2)  # asks for the second slot while the first run is alive
    c = world.instance(job, name="c", share=0.9)  # asks after it has ended
    world.advance(122_000)
    assert [event.slot_ms for event in c.events("start")] == [START_MS + 120_000]
    assert a.summary("skip") == b.summary("skip") == [("skip", "overlap")]
    world.advance(15_000)
    c.kill()
    world.advance(42_000)
    assert world.run(START_MS + 120_000).attempt == 2


def test_a_takeover_under_way_is_sent_once_though_another_answer_names_its_run():
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    job = spec(every=11, heartbeat=3, lease=30, catch_up=0)
    a = world.instance(job, name="a")
    world.advance(11_000)
    world.instance(job, name="b")
    world.hit(Fate(1_300, 1_300), of="b")
    world.advance(10_000)
    a.kill()
    world.advance(60_000)
    sent = takeovers(world)
    assert sent
    assert all(later - earlier >= 2_600 for earlier, later in itertools.pairwise(sent)), "two at once for one run"


# ---- own runs ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("ends", [True, False], ids=["ends", "is lost"])
def test_an_own_run_that_goes_on_while_its_job_is_removed_and_added_again_is_watched_only_once_it_is_lost(ends: bool):
    world = World()
    world.work = lambda instance, attempt: Work(10_000)
    a = world.instance(hourly())
    world.advance(1_000)
    a.remove()
    a.add(hourly())
    world.advance(5_000)
    assert (len(a.core.attempts), a.watched) == (1, [])
    if not ends:
        world.store.release("job", from_ms(START_MS), a.attempt().record.token)
    world.advance(20_000)
    assert len(takeovers(world, "a")) == (0 if ends else 1)
    assert a.summary("success", "lost")[:1] == ([("success", None)] if ends else [("lost", "refused")])


def test_a_runner_that_lost_its_run_becomes_its_backup():
    world, a, _ = pair()
    world.cut(of="a")
    world.advance(TAKEN_OVER_MS + HEARTBEAT_MS)
    assert world.run(START_MS).runner == "b"
    world.mend()
    world.advance(5_000)
    assert a.summary("lost") == [("lost", "unreachable")]
    world.advance(600_000)
    assert a.watched == []
    assert world.run(START_MS).status == "success"


# ---- holding back --------------------------------------------------------------------------------------------------


def test_after_an_outage_that_may_have_ended_leases_a_takeover_waits_a_heartbeat_or_two_from_the_return():
    """The runner renews first."""
    world, a, _ = pair(share=0.0)
    world.cut()
    world.advance(2 * LEASE_MS)
    world.cut(of="a")  # it hears a little later
    mended_ms = world.now_ms
    world.advance(4_000)
    world.mend()
    world.advance(60_000)
    back_ms = min(call.sent_ms for call in world.sent("probe", "b") if call.sent_ms >= mended_ms)
    assert next(at for at in takeovers(world) if at >= mended_ms) == back_ms + HEARTBEAT_MS
    assert (world.run(START_MS).attempt, len(a.core.attempts)) == (1, 1)


def test_after_a_short_outage_a_dead_run_is_taken_over_at_once():
    """No living runner can have lost its lease in it."""
    world, a, b = pair(share=0.0)
    a.kill()
    world.advance(LEASE_MS - 1_000)
    world.cut(of="b")
    world.advance(2_000)
    world.mend()
    world.advance(HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_no_claim_is_sent_while_the_store_is_away():
    world, a, b = pair()
    a.kill()
    world.cut()
    world.advance(128_000)
    assert takeovers(world) == []
    world.mend()
    world.advance(2_000 + 2 * HEARTBEAT_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_a_takeover_that_waits_for_a_worker_when_the_store_goes_away_is_held_back_too():
    world = World()
    world.work = lambda instance, attempt: Work(20_000 if instance.name == "b" else 600_000)
    world.instance(hourly(), name="a")
    world.advance(0)
    b = world.instance(hourly(), hourly("busy"), name="b", workers=1, share=0.0)
    world.advance(15_000)
    world.cut()
    world.advance(60_000)
    world.mend()
    world.advance(23_000)
    (back_ms,) = [at for at, event in b.told if event.name == "store_ok"]
    assert min(at for at in takeovers(world) if at >= back_ms) >= back_ms + HEARTBEAT_MS


def test_a_store_that_fails_one_call_a_second_keeps_no_dead_run_from_being_taken_over():
    """Each return of the store made every check wait anew, so that none was ever sent."""
    world = World()
    a = world.instance(hourly(), name="a")
    world.work = lambda instance, attempt: Work(600_000)
    b = world.instance(hourly(), spec("often", every=1), name="b", share=0.9)
    world.advance(10_000)
    a.kill()
    for _ in range((TAKEN_OVER_MS + 2_000) // 1_000):
        world.hit(lost_request(), "claim", of="b", times=1)
        world.advance(1_000)
    assert ("start", "takeover") in b.summary("start")


@pytest.mark.parametrize("sleeps", [1, 2, 3])
def test_a_backup_that_slept_lets_runners_that_slept_too_renew_first(sleeps: int):
    """After each sleep."""
    world, a, b = pair(work_ms=3_000_000, share=0.0)
    for _ in range(sleeps):
        world.advance(20_000)
        a.freeze(61_000)
        b.freeze(60_000)
        world.advance(60_000)
        woke_ms = world.now_ms
        world.advance(HEARTBEAT_MS - 1)
        assert [at for at in takeovers(world) if at >= woke_ms] == []
        world.advance(15_000)
    assert (b.events("start"), world.run(START_MS).attempt) == ([], 1)


def test_a_machine_that_is_always_slow_takes_runs_over_all_the_same():
    world, a, b = pair(share=0.0)
    a.kill()
    for _ in range(8):
        b.freeze(2 * HEARTBEAT_MS + 1)
        world.advance(2 * HEARTBEAT_MS + 2)
    assert b.summary("start") == [("start", "takeover")]


# ---- runs that nobody was told of ------------------------------------------------------------------------------------


@pytest.mark.parametrize("dies_ms", [1_000, 100_000])
def test_a_run_by_hand_whose_instance_dies_is_found_by_another(dies_ms: int):
    """Nobody else had asked for it: the next slot ended it, a day later."""
    world = World()
    world.work = lambda instance, attempt: Work(600_000)
    rare = spec(every=86_400, catch_up=0)
    a, b = (world.instance(rare, name=name) for name in "ab")
    world.advance(10)
    a.manual()
    world.advance(dies_ms)
    a.kill()
    world.advance(TAKEN_OVER_MS)
    assert b.summary("start") == [("start", "takeover")]


def test_looking_for_unknown_runs_leaves_alone_what_a_newer_slot_replaces():
    world = World()
    a = world.instance(spec(every=600, catch_up=0))
    world.advance(601_000)
    world.store.claim("job", from_ms(START_MS + 599_000), "dead", "dead", overlap="allow")
    world.advance(200_000)
    assert a.summary("start") == [("start", "scheduled")]


@pytest.mark.parametrize(("place", "rounds"), [("", 1), ("a node", 10)])
def test_jobs_are_asked_about_again_in_batches_and_not_twice_while_unreadable(place: str, rounds: int):
    """In a cluster, where nobody names the runs of all jobs, about once a minute."""
    world = World()
    a = world.instance(*(spec(f"job{n}", every=86_400, catch_up=0) for n in range(1_000)), place=place)
    world.advance(601_000)
    assert [len(call.body.jobs) for call in world.sent("states", a.name)] == [500] * 2 * (1 + rounds)
    damaged = StoreError("malformed", job="job7")
    world.fate = lambda trip: Fate(error=damaged, alone=lambda c: c.kind == "states" and "job7" in c.body.jobs)
    world.advance(600_000)
    assert sum("job7" in call.body.jobs for call in world.sent("states")) <= rounds + 1 + 2 + 600 // 30
