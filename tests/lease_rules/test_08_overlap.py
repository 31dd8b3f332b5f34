"""Overlap: by default, no two runs of a job have a live lease at the same time."""

from functools import partial
from random import Random

import pytest

from tests.contract.store_driver import StoreDriver, ms, reported_run
from tests.lease_rules.one_job import date_of
from tests.support.harness import START_MS, Work, World, spec
from tests.support.plugins.tiers import slow_except


def test_newer_slot_is_refused_while_an_older_run_is_live(driver: StoreDriver) -> None:
    driver.win(0)
    driver.clock.advance(10)
    with driver.assert_unchanged():
        response = driver.claim(10)
    assert (response.outcome, response.run) == ("overlap", driver.run(0))


def test_takeover_is_refused_while_another_run_is_live(driver: StoreDriver) -> None:
    older = driver.win(0, overlap="allow", lease=90)
    newer = driver.win(1, overlap="allow", lease=5)
    driver.expire(newer)
    with driver.assert_unchanged():
        response = driver.claim(1, takeover_of=1)
    assert (response.outcome, response.run) == ("overlap", driver.run(0))
    assert driver.finish(older)
    assert driver.claim(1, takeover_of=1).outcome == "won"


@pytest.mark.parametrize("takeover_of", [None, 1], ids=["new run", "takeover"])
@pytest.mark.parametrize("offset_ms", [-2000, -500, -1, 0])
def test_run_blocks_others_exactly_until_its_lease_ends(
    driver: StoreDriver, offset_ms: int, takeover_of: int | None
) -> None:
    lease_end = reported_run(driver.win(0)).lease_end
    if takeover_of:
        driver.win(1, overlap="allow", lease=5)
    driver.set_now(lease_end + ms(offset_ms))
    response = driver.claim(1, takeover_of=takeover_of)
    assert response.outcome == ("overlap" if response.now < lease_end else "won")


def test_slots_that_come_due_during_a_run_are_skipped(job):
    job.work = Work(25_000)
    job.start_first_run(every=10, backups=1)
    job.advance_to(65)
    assert job.starts() == [(0, "scheduled"), (30, "scheduled"), (60, "scheduled")]
    assert job.overlaps() == [10, 20, 40, 50]


@pytest.mark.parametrize("seed", slow_except(range(3), 0))
def test_runs_stay_apart_and_in_order_through_random_faults(job, seed):
    rng = Random(seed)
    job.define(every=3, lease=6, jitter=1)
    instances = [job.start_instance(share=None) for _ in range(3)]
    for second in range(1, 100):
        job.work = Work(rng.choice([100, 5_000, 10_000]), abort_delay_ms=10)
        job.advance_to(second)
        live_runs = [run for run in job.world.store.unfinished(["job"]) if run.lease_end > date_of(second)]
        assert len(live_runs) <= 1
        if second % 10 == 0:
            victim = instances.pop(rng.randrange(3))
            rng.choice([victim.kill, victim.stop, partial(victim.freeze, 8_000)])()
            instances.append(job.start_instance(share=None))
    attempts = [(event.slot_ms, event.attempt) for _, event in job.events("start")]
    assert len(attempts) > 5
    assert attempts == sorted(set(attempts))


def test_instance_that_skipped_a_slot_is_its_backup_if_another_starts_it():
    world = World()
    world.work = lambda instance, attempt: Work(61_000 if attempt.record.slot_ms == START_MS + 60_000 else 300_000)
    job = spec(jitter=2, catch_up=0)
    a = world.instance(job, name="a", share=0.0)
    b = world.instance(job, name="b", share=0.2)  # Claims the second slot during the first run.
    c = world.instance(job, name="c", share=0.9)  # Claims it after the first run has ended.
    world.advance(122_000)
    assert [event.slot_ms for event in c.events("start")] == [START_MS + 120_000]
    assert a.summary("skip") == b.summary("skip") == [("skip", "overlap")]
    world.advance(15_000)
    c.kill()
    world.advance(42_000)
    assert world.run(START_MS + 120_000).attempt == 2


@pytest.mark.parametrize("reason", ["scheduled", "catch-up"])
def test_dead_run_blocks_no_slot_and_is_interrupted_by_it(driver: StoreDriver, reason: str) -> None:
    driver.expire(driver.win(0))
    assert driver.claim(10, reason=reason).outcome == "won"
    assert driver.claim(0, takeover_of=1).outcome == "finished"
    assert driver.run(0).status == "interrupted"
