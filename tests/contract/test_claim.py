"""Claims for new runs, resent claims, and claims for runs that are live or have ended."""

import math
from datetime import timedelta
from typing import Any

import pytest

from leaselib.errors import ConfigurationError
from tests.contract.store_driver import JOB, StoreDriver, reported_run
from tests.support.stores.store_registry import each_store


@each_store("memory", others=pytest.mark.slow)
@pytest.mark.parametrize(
    "options",
    [
        {"reason": "oops"},
        {"reason": None},
        {"reason": ""},
        {"max_late": -1},
        {"max_late": math.nan},
        {"max_late": math.inf},
        {"max_late": "soon"},
        {"max_late": None},
        {"max_late": True},
        {"keep": -1},
        {"keep": math.nan},
        {"keep": "soon"},
        {"history_size": -1},
        {"history_size": 1.5},
        {"history_size": None},
        {"history_size": True},
        {"takeover_of": -1},
        {"takeover_of": 1.0},
        {"takeover_of": "one"},
        {"lease": 0},
        {"lease": math.nan},
        {"max_attempts": 0},
        {"max_attempts": None},
        {"overlap": "both"},
        {"overlap": None},
    ],
    ids=str,
)
def test_invalid_argument_is_rejected_before_sending(driver: StoreDriver, options: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError, match=next(iter(options))):
        driver.claim(**options)
    assert driver.store.get(JOB, driver.slot()) is None
    assert driver.claim().outcome == "won"


def test_durations_accept_timedeltas(driver: StoreDriver) -> None:
    assert driver.claim(-60, lease=timedelta(seconds=5), max_late=timedelta(minutes=2)).outcome == "won"


def test_every_response_carries_token_time_and_epoch(driver: StoreDriver) -> None:
    won = driver.win()
    responses = [
        won,
        driver.resend(won),
        driver.claim(),
        driver.claim(1),
        driver.claim(takeover_of=1),
        driver.claim(9_999),
    ]
    responses += [driver.claim(-9_999), driver.claim(-9_999, takeover_of=1)]
    outcomes = [response.outcome for response in responses]
    assert outcomes == ["won", "won", "running", "overlap", "running", "early", "late", "gone"]
    epoch = driver.store.ping().epoch
    for response in responses:
        assert response.epoch == epoch
        assert driver.base <= response.now <= driver.store.now()


@pytest.mark.parametrize("reason", ["scheduled", "catch-up", "manual"])
def test_new_run_records_the_claim_reason(driver: StoreDriver, reason: str) -> None:
    assert reported_run(driver.win(reason=reason)).reason == reason


def test_resent_claim_wins_the_same_attempt_and_renews_its_lease(driver: StoreDriver) -> None:
    first = driver.win(lease=30)
    driver.clock.advance(20)
    resent = driver.resend(first)
    assert resent.outcome == "won"
    assert resent.run == driver.run()
    run = driver.run()
    before = reported_run(first)
    assert run.lease_end == resent.now + timedelta(seconds=30) > before.lease_end
    unchanged = ("attempt", "fence", "started_at", "runner", "token", "reason", "handovers", "attempts", "status")
    for name in unchanged:
        assert getattr(run, name) == getattr(before, name)


def test_repeated_resends_start_only_one_attempt(driver: StoreDriver) -> None:
    first = driver.win()
    responses = [driver.resend(first) for _ in range(5)]
    assert {(a.outcome, reported_run(a).attempt, reported_run(a).fence) for a in responses} == {
        ("won", 1, reported_run(first).fence)
    }


def test_resent_claim_wins_after_expiry_if_nobody_took_over(driver: StoreDriver) -> None:
    first = driver.win(lease=10)
    driver.clock.advance(60)
    resent = driver.resend(first)
    assert resent.outcome == "won"
    assert reported_run(resent).attempt == 1
    assert driver.run().lease_end == resent.now + timedelta(seconds=10)


def test_resent_claim_is_never_late(driver: StoreDriver) -> None:
    first = driver.win(max_late=1)
    driver.clock.advance(600)
    assert driver.resend(first, max_late=1).outcome == "won"


def test_resent_claim_renews_by_the_stored_lease_duration(driver: StoreDriver) -> None:
    first = driver.win(lease=30)
    assert driver.heartbeat(first, lease=90)
    resent = driver.resend(first, lease=30)
    assert reported_run(resent).lease == 90
    assert driver.run().lease_end == resent.now + timedelta(seconds=90)


def test_resent_takeover_wins_the_same_attempt(driver: StoreDriver) -> None:
    driver.expire(driver.win())
    second = driver.win(takeover_of=1)
    resent = driver.resend(second, takeover_of=1)
    assert resent.outcome == "won"
    assert (reported_run(resent).attempt, reported_run(resent).fence) == (2, reported_run(second).fence)


def test_resent_claim_loses_after_a_takeover(driver: StoreDriver) -> None:
    first = driver.win()
    driver.expire(first)
    driver.win(takeover_of=1)
    with driver.assert_unchanged():
        assert driver.resend(first).outcome == "running"


@pytest.mark.parametrize("handed_over", [False, True])
def test_resent_claim_does_not_start_a_third_attempt(driver: StoreDriver, handed_over: bool) -> None:
    """A token never starts two attempts, even after its successor has died."""
    first = driver.win()
    if handed_over:
        driver.release(first)
    else:
        driver.expire(first)
    driver.expire(driver.win(takeover_of=1))
    with driver.assert_unchanged():
        assert driver.resend(first).outcome != "won"
    assert driver.win(takeover_of=2).outcome == "won"


def test_resent_takeover_does_not_start_a_later_attempt(driver: StoreDriver) -> None:
    driver.expire(driver.win(max_attempts=9))
    second = driver.win(takeover_of=1, max_attempts=9)
    driver.expire(second)
    driver.expire(driver.win(takeover_of=2, max_attempts=9))
    with driver.assert_unchanged():
        assert driver.resend(second, takeover_of=1, max_attempts=9).outcome != "won"


def test_ownership_depends_on_the_token_and_not_the_runner_name(driver: StoreDriver) -> None:
    driver.win(runner="api")
    assert driver.claim(runner="api").outcome == "running"


def test_finished_takes_precedence_over_late(driver: StoreDriver) -> None:
    driver.complete()
    driver.clock.advance(100_000)
    assert driver.claim(max_late=0).outcome == "finished"
