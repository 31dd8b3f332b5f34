"""A handler that returns without having seen the abort signal has done its work."""

import sys
from contextlib import suppress
from datetime import timedelta

import pytest

from leaselib import Aborted, At, Every, Scheduler, overview
from leaselib.integrations.opentelemetry import span
from leaselib.testing import Simulation
from tests.support.schedulers.runtime import RARELY, started
from tests.support.waiting import until

LOOKS = {
    "is_set": lambda ctx: ctx.signal.is_set(),
    "wait": lambda ctx: ctx.signal.wait(0),
    "abort_reason": lambda ctx: ctx.abort_reason,
    "check": lambda ctx: ctx.check(),
    "sleep": lambda ctx: ctx.sleep(0),
    "flush": lambda ctx: ctx.checkpoint(1, flush=True),
}


@pytest.mark.parametrize("around", [None, span])
@pytest.mark.parametrize("look", [None, *LOOKS])
def test_cancelled_handler_that_returns_fails_only_if_it_has_seen_the_signal(look, around):
    def work(ctx):
        for earlier_look in LOOKS.values():
            earlier_look(ctx)
        app.scheduler.cancel("job")
        until(lambda: ctx._handle.attempt.abort.reason, "the signal")
        if look is not None:
            with suppress(Aborted):
                LOOKS[look](ctx)

    with started(heartbeat=0.02, around=around) as app:
        app.run(work)
        assert app.wait("success", "failed").name == ("failed" if look else "success")


@pytest.mark.parametrize("cause", ["stop", "timeout", "cancel", "stall"])
def test_script_that_exits_with_status_0_succeeds(cause):
    scheduler = Scheduler("memory://")

    def script():
        if cause == "stop":
            scheduler.stop()
        elif cause == "stall":
            simulation.freeze(40)
        else:
            if cause == "cancel":
                scheduler.cancel("script")
            simulation.advance(20)
        sys.exit(0)

    scheduler.add(script, RARELY, max_runtime=10 if cause == "timeout" else None)
    with Simulation(scheduler) as simulation:
        scheduler.run_now("script")
        assert [(run.status, run.attempt) for run in simulation.store.runs("script")] == [("success", 1)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["slot", "one-off", "rerun of a failure", "rerun of a loss"])
def test_function_that_outlasts_its_cancellation_leaves_nothing_to_repair(kind):
    scheduler = Scheduler("memory://")

    @scheduler.handler("work")
    def work(ctx):
        if kind == "rerun of a failure" and ctx.reason != "manual":
            raise ConnectionError
        scheduler.cancel("job")
        simulation.advance(minutes=2)
        scheduler.cancel("job")  # This closes the expired run, as another instance would.

    with Simulation(scheduler, raise_errors=False) as simulation:
        schedule = At(simulation.now + timedelta(hours=1)) if kind == "one-off" else Every(hours=1)
        scheduler.put_job("job", "work", schedule)
        if kind == "rerun of a loss":
            simulation.kill()
        simulation.advance(minutes=80)
        if kind.startswith("rerun"):
            simulation.start()
            simulation.advance(minutes=1)
            simulation.store.rerun("job")
            simulation.advance(minutes=5)
        (job,) = overview(simulation.store)
        assert simulation.store.runs("job")[0].error.startswith("cancelled")
        assert (job.failed_slots, job.lost) == ((), ())


def test_hang_is_reported_although_the_lease_was_lost_before():
    scheduler = Scheduler("memory://")

    def stall_and_hang():
        simulation.freeze(35)
        simulation.advance(minutes=5)

    scheduler.add(stall_and_hang, RARELY, name="job", max_runtime=120)
    with Simulation(scheduler) as simulation:
        scheduler.run_now("job")
    assert [event.reason for event in simulation.events if event.name == "lost"] == ["unreachable", "timeout"]
