"""Attempts: `max_attempts` limits how often a run starts, and counts only the runners that have died."""

import pytest

from tests.contract.store_driver import StoreDriver, reported_run
from tests.lease_rules.one_job import HEARTBEAT, LEASE
from tests.support.harness import Work, World, spec


def test_dead_run_is_interrupted_after_max_attempts(driver: StoreDriver) -> None:
    driver.expire(driver.win(max_attempts=2))
    second = driver.win(takeover_of=1, max_attempts=2)
    driver.expire(second)
    response = driver.claim(takeover_of=2, max_attempts=2)
    run = driver.run()
    assert (response.outcome, response.run) == ("interrupted", run)
    assert (run.status, run.error, run.ended_at) == ("interrupted", "max_attempts", response.now)
    assert (run.attempt, run.token, run.fence) == (2, second.token, reported_run(second).fence)
    assert [a.outcome for a in run.attempts] == ["expired", "interrupted"]


@pytest.mark.parametrize(("options", "limit"), [({}, 3), ({"max_attempts": 2}, 2)])
def test_run_whose_runners_all_die_starts_max_attempts_times(job, options, limit):
    job.start_first_run(backups=limit, **options)
    for _ in range(limit - 1):
        job.runner().kill()
        job.expect_takeover()
    job.runner().kill()
    job.advance(LEASE + 2 * HEARTBEAT)
    assert (job.run().status, len(job.starts())) == ("interrupted", limit)


def test_handler_that_raises_fails_and_is_not_retried(job):
    job.work = Work(1_000, "OSError")
    job.start_first_run(backups=1)
    job.advance(2 * LEASE)
    job.start_instance()
    job.advance(2 * HEARTBEAT)
    assert (job.run().status, job.starts()) == ("failed", [(0, "scheduled")])


def test_hand_overs_do_not_count_against_max_attempts(driver: StoreDriver) -> None:
    latest = driver.win(max_attempts=1)
    for n in range(1, 8):
        assert driver.release(latest)
        latest = driver.win(takeover_of=n, max_attempts=1)
    assert (driver.run().attempt, driver.run().handovers) == (8, 7)
    driver.expire(latest)
    assert driver.claim(takeover_of=8, max_attempts=1).outcome == "interrupted"


def test_crashes_between_hand_overs_count_against_max_attempts(driver: StoreDriver) -> None:
    latest = driver.win()
    n = 1
    for handed_over in (False, True, False, True):
        if handed_over:
            assert driver.release(latest)
        else:
            driver.expire(latest)
        latest = driver.win(takeover_of=n, max_attempts=3)
        n += 1
    driver.expire(latest)
    assert driver.claim(takeover_of=n, max_attempts=3).outcome == "interrupted"
    assert (driver.run().attempt, driver.run().handovers) == (5, 2)


def test_resent_requests_neither_use_up_nor_add_attempts(driver: StoreDriver) -> None:
    """An instance sends a request again if the response is lost."""
    first = driver.win(max_attempts=2)
    assert driver.resend(first, max_attempts=2).outcome == "won"
    assert driver.release(first)
    driver.clock.advance(1)
    with driver.assert_unchanged():
        assert driver.release(first)
    for previous_attempt in (1, 2):
        latest = driver.win(takeover_of=previous_attempt, max_attempts=2)
        assert driver.resend(latest, takeover_of=previous_attempt, max_attempts=2).outcome == "won"
        driver.expire(latest)
    assert driver.claim(takeover_of=3, max_attempts=2).outcome == "interrupted"
    assert (driver.run().attempt, driver.run().handovers) == (3, 1)


def test_deploys_use_up_no_attempts():
    world = World()
    world.work = lambda instance, attempt: Work(600_000, abort_delay_ms=10)
    for name in "abcd":
        instance = world.instance(spec(every=3_600, max_attempts=1), name=name)
        world.advance(1_000)
        instance.stop()
        world.advance(1_000)
        assert len(instance.events("start")) == 1
