"""What a lease is: the first claim wins a run, and the store records until when its runner counts as alive."""

from datetime import timedelta

import pytest

from leaselib._leases.views import Attempt, Run
from tests.contract.store_driver import JOB, StoreDriver, ms, reported_run
from tests.support.harness import START_MS, World
from tests.support.harness.core_scenarios import without_catch_up


def test_first_claim_wins_and_records_attempt_token_runner_and_lease_end(driver: StoreDriver) -> None:
    response = driver.claim(token="t", runner="api-2", lease=12.5, reason="catch-up")
    now = response.now
    fence = reported_run(response).fence
    expected = Run(
        job=JOB,
        slot=driver.base,
        status="running",
        attempt=1,
        handovers=0,
        token="t",
        runner="api-2",
        fence=fence,
        lease=12.5,
        lease_end=now + timedelta(seconds=12.5),
        released=False,
        reason="catch-up",
        started_at=now,
        ended_at=None,
        error=None,
        checkpoint=None,
        attempts=(Attempt(1, "api-2", now, None, None),),
    )
    assert (response.outcome, response.run, response.wait, response.interrupted) == ("won", expected, 0, ())
    assert driver.run() == expected


def test_second_claim_learns_that_the_run_is_running(driver: StoreDriver) -> None:
    driver.win()
    with driver.assert_unchanged():
        response = driver.claim(runner="runner-2")
    assert (response.outcome, response.run) == ("running", driver.run())


@pytest.mark.parametrize("offset_ms", [-2000, -1, 0, 1, 2000])
def test_lease_expires_exactly_at_its_end(driver: StoreDriver, offset_ms: int) -> None:
    for job, options in {"claimed": {}, "taken-over": {"takeover_of": 1}}.items():
        lease_end = reported_run(driver.win(job=job, lease=30)).lease_end
        driver.set_now(lease_end + ms(offset_ms))
        response = driver.claim(job=job, **options)
        assert response.outcome == ("running" if response.now < lease_end else "won")
        driver.set_now(driver.base)


def test_each_slot_runs_once_among_three_instances():
    world = World()
    instances = [world.instance(without_catch_up(jitter=1), name=name, share=None) for name in "abc"]
    world.advance(601_000)
    slots = sorted(event.slot_ms for instance in instances for event in instance.events("success"))
    assert slots == [START_MS + n * 60_000 for n in range(1, 11)]
    assert sum(len(instance.events("start")) for instance in instances) == 10
