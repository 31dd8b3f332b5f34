"""The states of a run, as seen by the holder of one token."""

from collections.abc import Callable

import pytest

from leaselib._leases.records import ClaimResponse
from tests.contract.store_driver import JOB, StoreDriver


def live(driver: StoreDriver) -> ClaimResponse:
    return driver.win()


def expired(driver: StoreDriver) -> ClaimResponse:
    response = driver.win(lease=5)
    driver.clock.advance(1000)
    return response


def released(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    assert driver.release(response)
    return response


def taken_over(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    driver.expire(response)
    driver.win(takeover_of=1)
    return response


def handed_over(driver: StoreDriver) -> ClaimResponse:
    response = released(driver)
    driver.win(takeover_of=1)
    return response


def success(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    assert driver.finish(response, "success")
    return response


def failed(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    assert driver.finish(response, "failed", "first")
    return response


def finished_by_the_next_attempt(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    driver.expire(response)
    assert driver.finish(driver.win(takeover_of=1), "success")
    return response


def interrupted(driver: StoreDriver) -> ClaimResponse:
    response = driver.win(max_attempts=1)
    driver.expire(response)
    assert driver.claim(max_attempts=1).outcome == "interrupted"
    return response


def superseded(driver: StoreDriver) -> ClaimResponse:
    response = driver.win(0, lease=5)
    driver.clock.advance(20)
    driver.win(20)
    return response


def purged(driver: StoreDriver) -> ClaimResponse:
    response = driver.win()
    assert driver.store.purge(JOB, force=True) == 1
    return response


def never_won(driver: StoreDriver) -> ClaimResponse:
    driver.win()
    return driver.claim()


State = Callable[[StoreDriver], ClaimResponse]
LOST: list[State] = [
    taken_over,
    handed_over,
    finished_by_the_next_attempt,
    interrupted,
    superseded,
    purged,
    never_won,
]
ENDED: list[State] = [success, failed]


def in_states(*states: State) -> pytest.MarkDecorator:
    """Run a test once per state. Each state function sets up a run and returns the claim whose token is tested."""
    return pytest.mark.parametrize("state", states, ids=lambda state: state.__name__)
