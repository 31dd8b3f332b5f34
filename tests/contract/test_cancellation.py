"""A cancel request reaches the run's runner, or ends a run that has none."""

from typing import Any

import pytest

from leaselib._leases.records import ClaimResponse
from leaselib._leases.requests import (
    Cancel,
    Finish,
    GetRun,
    Heartbeat,
)
from leaselib._util.clock import to_ms
from tests.contract.operator_requests import ACTOR, REASON, send
from tests.contract.store_driver import JOB, StoreDriver, reported_run


def cancel(driver: StoreDriver, response: ClaimResponse) -> Any:
    return send(driver, Cancel(JOB, to_ms(reported_run(response).slot), f"cancelled by {ACTOR}: {REASON}"))


def test_heartbeat_delivers_the_cancel_request(driver: StoreDriver) -> None:
    response = driver.win()
    assert cancel(driver, response) is True
    assert driver.run().status == "running"
    cancel_request = send(driver, Heartbeat(JOB, to_ms(driver.base), response.token, 30_000)).cancel_request
    assert cancel_request == f"cancelled by {ACTOR}: {REASON}"
    assert driver.heartbeat(response) is True
    assert driver.finish(response, "failed", cancel_request)
    assert (driver.run().status, driver.run().error) == ("failed", cancel_request)
    assert cancel(driver, response) is False


@pytest.mark.parametrize("cancel_first", [True, False])
@pytest.mark.parametrize("how", ["expired", "released", "superseded"])
def test_cancelled_run_without_a_runner_fails_and_is_not_taken_over(
    driver: StoreDriver, how: str, cancel_first: bool
) -> None:
    response = driver.win(lease=2)
    if cancel_first:
        assert cancel(driver, response) is True
    if how == "released":
        assert driver.release(response)
    else:
        driver.expire(response)
    if not cancel_first:
        assert cancel(driver, response) is True
    elif how == "expired":
        assert driver.claim(takeover_of=1).outcome == "interrupted"
    elif how == "superseded":
        assert driver.win(2.5)
    run = driver.run()
    assert (run.status, run.error, run.attempt) == ("failed", f"cancelled by {ACTOR}: {REASON}", 1)
    assert run.ended_at is not None
    assert driver.claim(takeover_of=1).outcome == "finished"
    assert driver.store.unfinished([JOB]) == ([driver.run(2.5)] if how == "superseded" and cancel_first else [])


def test_resent_claim_reports_the_cancel_request(driver: StoreDriver) -> None:
    response = driver.win()
    assert cancel(driver, response) is True
    again = driver.claim(token=response.token)
    assert (again.outcome, reported_run(again).error) == ("won", f"cancelled by {ACTOR}: {REASON}")


def test_late_finish_does_not_change_a_cancelled_run(driver: StoreDriver) -> None:
    response = driver.win(lease=2)
    driver.expire(response)
    assert cancel(driver, response) is True
    ended = driver.run()
    late_finish = Finish(JOB, to_ms(driver.base), response.token, "failed", "mine", '{"result":null}')
    assert send(driver, late_finish) is True
    record = send(driver, GetRun(JOB, to_ms(driver.base)))
    assert (driver.run(), record.checkpoint) == (ended, None)
