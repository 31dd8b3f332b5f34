"""Which claims a pause refuses, and how long the store keeps the pause."""

import pytest

from leaselib._util.clock import to_ms
from tests.contract.operator_requests import ACTOR, REASON, operator_metadata, update_metadata
from tests.contract.store_driver import JOB, StoreDriver


@pytest.mark.parametrize("is_new_job", [True, False])
def test_pause_refuses_new_slots_but_not_takeovers_or_manual_runs(driver: StoreDriver, is_new_job: bool) -> None:
    running = None if is_new_job else driver.win(lease=5)
    update_metadata(driver, paused=[None, to_ms(driver.base), ACTOR, REASON])
    assert operator_metadata(driver) == {"paused": [None, to_ms(driver.base), ACTOR, REASON]}
    if running is not None:
        assert driver.heartbeat(running, lease=5) is True
        driver.expire(running)
        running = driver.win(takeover_of=1, lease=5)
        assert driver.finish(running)
    assert driver.claim(0.5).outcome == driver.claim(0.6, overlap="allow").outcome == "paused"
    assert driver.claim(0.5, reason="catch-up").outcome == "paused"
    assert driver.win(0.7, reason="manual")


def test_pause_survives_a_purge(driver: StoreDriver) -> None:
    driver.complete()
    update_metadata(driver, paused=[None, 2, ACTOR, REASON])
    driver.clock.advance(86_400)
    assert driver.store.purge(JOB) == 1
    assert operator_metadata(driver) == {"paused": [None, 2, ACTOR, REASON]}


def test_timed_pause_refuses_exactly_the_slots_before_its_end(driver: StoreDriver) -> None:
    update_metadata(driver, paused=[to_ms(driver.slot(0.5)), to_ms(driver.base), ACTOR, ""])
    assert driver.claim(0.499).outcome == "paused"
    assert driver.win(0.5)


def test_future_resume_or_reset_does_not_block_after_a_clock_correction(driver: StoreDriver) -> None:
    tomorrow_ms = to_ms(driver.slot(86_400))
    update_metadata(driver, paused=[tomorrow_ms, tomorrow_ms, ACTOR, ""], schedule=[None, tomorrow_ms, ACTOR, ""])
    assert driver.win(0.1)
    update_metadata(driver, paused=[tomorrow_ms + 1, tomorrow_ms, ACTOR, ""])
    assert driver.claim(0.2, overlap="allow").outcome == "paused"


def test_pause_until_the_latest_allowed_year_can_be_resumed(driver: StoreDriver) -> None:
    driver.complete()
    driver.store.pause(JOB, until=driver.base.replace(year=9998, day=1))
    assert driver.store.resume(JOB) == [JOB]
