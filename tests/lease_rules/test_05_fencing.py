"""Fencing: only the token of the current attempt can change a run."""

import pytest

from leaselib._util.clock import from_ms
from tests.contract.run_states import ENDED, LOST, State, in_states, released
from tests.contract.store_driver import StoreDriver, reported_run
from tests.lease_rules.one_job import HEARTBEAT
from tests.support.harness import START_MS, Delivery, Work
from tests.support.harness.core_scenarios import END_EVENTS, HEARTBEAT_MS, running_attempt


@pytest.mark.parametrize("how", ["expire", "release"])
def test_replaced_attempt_cannot_change_the_run(driver: StoreDriver, how: str) -> None:
    old = driver.win(runner="frozen")
    if how == "expire":
        driver.expire(old)
    else:
        assert driver.release(old)
    new = driver.win(runner="backup", takeover_of=1)
    with driver.assert_unchanged():
        assert not driver.heartbeat(old, lease=1000, checkpoint='"old"')
        assert not driver.finish(old, "success")
        assert not driver.finish(old, "failed", "old")
        assert not driver.release(old, checkpoint='"old"')
    assert driver.run() == new.run
    assert reported_run(new).fence > reported_run(old).fence
    assert driver.finish(new)
    with driver.assert_unchanged():
        assert not driver.heartbeat(old)
        assert not driver.finish(old, "success")
        assert not driver.release(old)


@in_states(released, *LOST, *ENDED)
def test_heartbeat_is_refused_without_holding_the_run(driver: StoreDriver, state: State) -> None:
    response = state(driver)
    with driver.assert_unchanged():
        assert not driver.heartbeat(response, checkpoint='"late"')


@in_states(released, *LOST)
@pytest.mark.parametrize("status", ["success", "failed"])
def test_finish_is_refused_without_holding_the_run(driver: StoreDriver, state: State, status: str) -> None:
    response = state(driver)
    with driver.assert_unchanged():
        assert not driver.finish(response, status, "late")


@in_states(*LOST, *ENDED)
def test_release_is_refused_without_holding_the_run(driver: StoreDriver, state: State) -> None:
    response = state(driver)
    with driver.assert_unchanged():
        assert not driver.release(response, checkpoint='"late"')


@pytest.mark.parametrize("policy", ["abort", "continue"])
def test_refused_heartbeat_aborts_the_handler_and_emits_lost(policy: str):
    world, a, attempt = running_attempt(Work(600_000, abort_delay_ms=1_000), on_store_loss=policy)
    world.store.release("job", from_ms(START_MS), attempt.record.token)
    world.advance(HEARTBEAT_MS)
    assert list(a.signals.values()) == [(START_MS + HEARTBEAT_MS, "refused")]
    world.inject(Delivery(out_ms=60_000))  # Keep the instance from taking the run over again.
    world.advance(20_000)
    assert a.summary(*END_EVENTS) == [("lost", "refused")]
    assert world.sent("finish") == []


@pytest.mark.parametrize("policy", ["abort", "continue"])
def test_frozen_runner_learns_of_the_takeover_within_a_heartbeat_and_cannot_finish(job, policy):
    job.work = Work(60_000)
    frozen = job.start_first_run(backups=1, on_store_loss=policy)
    frozen.freeze(45_000)
    job.expect_takeover()
    job.advance_to(45 + HEARTBEAT)
    assert (len(frozen.signals), len(frozen.events("lost"))) == (1, 1)
    job.advance_to(61)
    assert (job.run().status, job.run().attempt, job.events("success")) == ("running", 2, [])
