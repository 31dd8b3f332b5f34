"""The states of a run: `running`, and then for good `success`, `failed` or `interrupted`."""

import pytest

from tests.contract.run_states import State, expired, in_states, live
from tests.contract.store_driver import StoreDriver, reported_run
from tests.lease_rules.one_job import LEASE
from tests.support.harness import Work


def test_run_that_outlasts_a_lease_succeeds_in_its_first_attempt(job):
    job.work = Work(45_000)
    job.start_first_run(backups=2)
    job.advance_to(44)
    assert job.run().status == "running"
    job.advance(2 * LEASE)
    assert (job.run().status, job.starts()) == ("success", [(0, "scheduled")])


@pytest.mark.parametrize("has_seen_it", [False, True])
@pytest.mark.parametrize("reason", ["stopping", "timeout", "unreachable"])
def test_handler_that_returns_after_an_abort_succeeds_while_it_has_the_current_token(job, reason, has_seen_it):
    job.work = Work(27_000)
    runner = job.start_first_run(backups=1, max_runtime=10 if reason == "timeout" else None)
    if reason == "stopping":
        runner.stop()
    elif reason == "unreachable":
        job.world.cut("heartbeat")
    job.advance_to(26)
    assert runner.attempt().abort.reason == reason
    runner.attempt().abort.seen = has_seen_it
    job.world.restore()
    job.advance(2 * LEASE)
    assert (job.run().status, job.starts()) == ("success", [(0, "scheduled")])


def test_expired_run_is_still_stored_as_running(driver: StoreDriver) -> None:
    driver.win()
    with driver.assert_unchanged():
        driver.clock.advance(LEASE + 1)
    assert driver.run().status == "running"
    assert driver.run().lease_end < driver.store.now()


@pytest.mark.parametrize(("status", "error"), [("success", None), ("failed", "ValueError: no"), ("failed", None)])
@in_states(live, expired)
def test_finish_with_the_current_token_records_the_outcome(
    driver: StoreDriver, state: State, status: str, error: str | None
) -> None:
    response = state(driver)
    before = driver.store.now()
    old = driver.run()
    assert driver.finish(response, status, error)
    after = driver.store.now()
    run = driver.run()
    assert run.ended_at is not None
    assert before <= run.ended_at <= after
    assert (run.status, run.error) == (status, error)
    unchanged_fields = [name for name in old.__slots__ if name not in ("status", "error", "ended_at", "attempts")]
    assert [getattr(run, name) for name in unchanged_fields] == [getattr(old, name) for name in unchanged_fields]


def test_finish_cannot_change_the_recorded_status(driver: StoreDriver) -> None:
    for at, first, second in ((0.0, "success", "failed"), (0.5, "failed", "success")):
        response = driver.win(at)
        assert driver.finish(response, first)
        with driver.assert_unchanged():
            assert not driver.finish(response, second)


@pytest.mark.parametrize("status", ["success", "failed"])
def test_finished_run_refuses_every_claim(driver: StoreDriver, status: str) -> None:
    first = driver.win()
    assert driver.finish(first, status)
    with driver.assert_unchanged():
        responses = [driver.claim(), driver.resend(first), driver.claim(takeover_of=1)]
    assert [(a.outcome, a.run) for a in responses] == [("finished", driver.run())] * 3


def test_interrupted_run_refuses_every_claim(driver: StoreDriver) -> None:
    first = driver.win(max_attempts=1)
    driver.expire(first)
    assert driver.claim(max_attempts=1).outcome == "interrupted"
    with driver.assert_unchanged():
        responses = [driver.claim(max_attempts=9), driver.resend(first), driver.claim(takeover_of=1, max_attempts=9)]
    assert [(a.outcome, reported_run(a).status) for a in responses] == [("finished", "interrupted")] * 3
