"""Heartbeats: a runner keeps moving the end of its lease forward."""

import itertools
from datetime import timedelta

import pytest

from leaselib import ConfigurationError
from leaselib._jobs.config.options import job_options
from tests.contract.run_states import State, expired, in_states, live
from tests.contract.store_driver import StoreDriver
from tests.lease_rules.one_job import HEARTBEAT, LEASE
from tests.support.harness import Delivery, lost_request, lost_response
from tests.support.harness.core_scenarios import heartbeat_times, locked, running_attempt


@in_states(live, expired)
def test_heartbeat_sets_the_lease_end_to_one_lease_from_now(driver: StoreDriver, state: State) -> None:
    response = state(driver)
    driver.clock.advance(3)
    before = driver.store.now()
    old = driver.run()
    assert driver.heartbeat(response, lease=45.5)
    after = driver.store.now()
    run = driver.run()
    assert before <= run.lease_end - timedelta(seconds=45.5) <= after
    assert run.lease == 45.5
    unchanged_fields = [name for name in old.__slots__ if name not in ("lease", "lease_end")]
    assert [getattr(run, name) for name in unchanged_fields] == [getattr(old, name) for name in unchanged_fields]


def test_regular_heartbeats_prevent_a_takeover(driver: StoreDriver) -> None:
    response = driver.win(lease=30)
    for _ in range(30):
        driver.clock.advance(10)
        assert driver.heartbeat(response)
        assert driver.claim(takeover_of=1).outcome == "running"


@pytest.mark.parametrize(("lease", "heartbeat_ms"), [(30, 5_000), (600, 5_000), (12, 2_000), (0.6, 100), (0.01, 1)])
def test_default_heartbeat_is_five_seconds_or_a_sixth_of_a_shorter_lease(lease: float, heartbeat_ms: int):
    assert job_options({"lease": lease}).heartbeat_ms == heartbeat_ms


@pytest.mark.parametrize("lease", [1, 30, 600])
def test_heartbeat_must_be_under_half_of_the_lease(lease):
    assert job_options({"lease": lease, "heartbeat": lease / 2 - 0.001}).heartbeat_ms == lease * 500 - 1
    with pytest.raises(ConfigurationError, match="under half of lease"):
        job_options({"lease": lease, "heartbeat": lease / 2})


def test_runner_sends_a_heartbeat_every_five_seconds_even_if_replies_are_slow():
    world, _, _ = running_attempt()
    world.inject(Delivery(back_ms=3_000))
    world.advance(21_000)
    assert heartbeat_times(world) == [5_000, 10_000, 15_000, 20_000]


def test_runner_may_miss_several_heartbeats(job):
    runner = job.start_first_run(backups=1)
    runner.freeze(24_000)
    job.advance(2 * LEASE)
    assert (runner.signals, job.starts()) == ({}, [(0, "scheduled")])


FAILURES = {
    "lost request": lost_request(),
    "lost response": lost_response(),
    "timeout": lost_request(after_ms=2_000),
    "locked run": Delivery(error=locked()),
}


@pytest.mark.parametrize("times", [1, 4])
@pytest.mark.parametrize("failure", FAILURES)
def test_failed_heartbeat_is_retried_within_a_heartbeat_and_the_runner_keeps_its_run(job, failure, times):
    runner = job.start_first_run(backups=1)
    job.world.inject(FAILURES[failure], "heartbeat", times=times)
    job.advance_to(2 * LEASE)
    sent_ms = heartbeat_times(job.world)
    assert len(sent_ms) > times
    assert max(later - earlier for earlier, later in itertools.pairwise(sent_ms)) <= HEARTBEAT * 1000
    assert job.lease_end() >= job.now + LEASE - HEARTBEAT
    assert (runner.signals, job.starts()) == ({}, [(0, "scheduled")])
