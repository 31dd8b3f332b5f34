"""Hand-over: an instance that stops releases its runs, so that a backup need not wait for their leases."""

import threading

import pytest

from leaselib import Aborted, MemoryStore, Scheduler
from leaselib.testing import Simulation
from tests.contract.run_states import State, expired, in_states, live
from tests.contract.store_driver import StoreDriver
from tests.lease_rules.one_job import HEARTBEAT, HOUR, LEASE
from tests.support.harness import Work
from tests.support.schedulers.runtime import RARELY, started


@in_states(live, expired)
def test_release_ends_the_lease_immediately(driver: StoreDriver, state: State) -> None:
    response = state(driver)
    before = driver.store.now()
    old = driver.run()
    assert driver.release(response)
    after = driver.store.now()
    run = driver.run()
    assert before <= run.lease_end <= after
    assert (run.status, run.released, run.handovers, run.ended_at) == ("running", True, 1, None)
    unchanged_fields = [name for name in old.__slots__ if name not in ("lease_end", "released", "handovers")]
    assert [getattr(run, name) for name in unchanged_fields] == [getattr(old, name) for name in unchanged_fields]


def test_released_lease_cannot_be_renewed_or_finished(driver: StoreDriver) -> None:
    response = driver.win()
    assert driver.release(response)
    with driver.assert_unchanged():
        assert not driver.heartbeat(response)
        assert not driver.finish(response)
    assert driver.win(takeover_of=1).outcome == "won"


def test_resent_claim_does_not_undo_a_release(driver: StoreDriver) -> None:
    first = driver.win()
    assert driver.release(first)
    with driver.assert_unchanged():
        assert driver.resend(first).outcome == "running"


def test_handler_that_raises_after_the_stop_signal_is_handed_over(job):
    job.work = Work(600_000, abort_delay_ms=3_000)
    runner = job.start_first_run(backups=1)
    runner.stop()
    job.advance_to(3)
    assert [event.handed_over for event in runner.events("interrupted")] == [True]
    job.advance(2 * HEARTBEAT)
    assert job.starts() == [(0, "scheduled"), (0, "hand-over")]


def test_handler_that_returns_after_the_stop_signal_succeeds(job):
    job.work = Work(3_000)
    job.start_first_run(backups=1).stop()
    job.advance(2 * LEASE)
    assert (job.run().status, job.starts()) == ("success", [(0, "scheduled")])


def poll_the_signal(ctx):
    ctx.checkpoint("working")
    assert ctx.signal.is_set()


def wait_for_the_signal(ctx):
    ctx.checkpoint("working")
    assert ctx.signal.wait(LEASE)


def catch_the_abort(ctx):
    ctx.checkpoint("working")
    with pytest.raises(Aborted):
        ctx.check()


@pytest.mark.parametrize("handler", [poll_the_signal, wait_for_the_signal, catch_the_abort])
def test_handler_that_sees_the_stop_signal_and_then_returns_succeeds(handler):
    scheduler = Scheduler(MemoryStore())
    scheduler.every(hours=1, name="job")(handler)
    with Simulation(scheduler, instances=2) as simulation:
        simulation.after_checkpoint(1, scheduler.stop)
        simulation.advance(HOUR + 3 * LEASE)
        assert [event.name for event in simulation.events if event.job == "job"] == ["start", "success"]
        assert [run.status for run in simulation.store.runs("job")] == ["success"]


def test_handler_that_outlasts_the_stop_timeout_is_taken_over_when_its_lease_expires(job):
    job.work = Work(600_000)
    runner = job.start_first_run(backups=1)
    runner.stop()
    job.advance_to(12)
    # The stop timeout passes.
    runner.abandon()
    assert job.lease_end() == 10 + LEASE
    job.expect_takeover()
    assert job.run().handovers == 0


def test_real_scheduler_stops_renewing_after_the_stop_timeout_although_its_process_lives_on():
    """Only the runtime's threads enforce that timeout, so this test runs in real time."""
    store = MemoryStore()
    may_return = threading.Event()
    with started(store, lease=0.3, jitter=0) as runner, started(store, lease=0.3, jitter=0) as backup:
        try:
            runner.run(lambda ctx: may_return.wait(), max_attempts=100)
            runner.wait("start")
            assert not runner.scheduler.stop(timeout=0.05)
            backup.scheduler.add(lambda ctx: None, RARELY, name="job", max_attempts=100)
            assert backup.wait("start").reason == "takeover"
        finally:
            may_return.set()
