"""Runs of one job do not overlap or start out of order, unless the job allows it."""

from datetime import timedelta

import pytest

from tests.contract.store_driver import JOB, StoreDriver, ms, reported_run


def test_older_slot_is_refused_while_a_newer_run_is_live(driver: StoreDriver) -> None:
    driver.clock.advance(10)
    driver.win(10)
    with driver.assert_unchanged():
        response = driver.claim(0)
    assert (response.outcome, response.run) == ("overlap", driver.run(10))


def test_overlap_reports_the_newest_live_run(driver: StoreDriver) -> None:
    for at in (0, 1, 2):
        driver.win(at / 2, overlap="allow")
    assert reported_run(driver.claim(-5)).slot == driver.slot(1)


def test_ended_expired_and_released_runs_do_not_block(driver: StoreDriver) -> None:
    driver.complete(0)
    driver.clock.advance(10)
    driver.expire(driver.win(10, lease=5))
    driver.clock.advance(5)
    assert driver.release(driver.win(20))
    driver.clock.advance(10)
    driver.win(30)


@pytest.mark.parametrize("offset_ms", [-2000, -1, 0, 1, 2000])
def test_run_blocks_other_slots_exactly_until_its_lease_ends(driver: StoreDriver, offset_ms: int) -> None:
    lease_end = reported_run(driver.win(0, lease=30)).lease_end
    driver.set_now(lease_end + ms(offset_ms))
    response = driver.claim(28)
    assert response.outcome == ("overlap" if response.now < lease_end else "won")


def test_overlap_allow_permits_concurrent_runs(driver: StoreDriver) -> None:
    driver.win(0, overlap="allow")
    driver.win(1, overlap="allow")
    driver.win(-1, overlap="allow")
    assert [run.status for run in driver.store.runs(JOB)] == ["running"] * 3


def test_overlap_option_of_the_claimant_applies(driver: StoreDriver) -> None:
    driver.win(0, overlap="allow")
    assert driver.claim(1, overlap="skip").outcome == "overlap"
    assert driver.claim(1, overlap="allow").outcome == "won"


def test_future_run_does_not_supersede_after_the_clock_is_set_back(driver: StoreDriver) -> None:
    driver.clock.step(3600)
    driver.complete(3600)
    driver.set_now(driver.base)
    assert driver.claim(0).outcome == "won"


@pytest.mark.parametrize("ahead_ms", [-2000, 0, 999, 1000, 1001, 4000])
def test_run_up_to_one_second_ahead_supersedes_older_slots(driver: StoreDriver, ahead_ms: int) -> None:
    newer = driver.slot(3600)
    driver.set_now(newer)
    driver.complete(3600)
    driver.set_now(newer - ms(ahead_ms))
    response = driver.claim(3590)
    assert response.outcome == ("superseded" if newer - response.now <= ms(1000) else "won")


def test_new_run_interrupts_a_dead_run_in_the_future(driver: StoreDriver) -> None:
    driver.clock.step(3600)
    ahead = driver.win(3600, lease=5)
    assert driver.release(ahead)
    driver.set_now(driver.base)
    assert driver.win(0).interrupted == (driver.slot_ms(3600),)
    assert driver.run(3600).status == "interrupted"


def test_live_run_in_the_future_blocks_for_one_lease(driver: StoreDriver) -> None:
    driver.clock.step(3600)
    driver.win(3600, lease=5)
    driver.set_now(driver.base)
    response = driver.claim(0)
    assert response.outcome == "overlap"
    assert reported_run(response).lease_end == response.now + timedelta(seconds=5)
