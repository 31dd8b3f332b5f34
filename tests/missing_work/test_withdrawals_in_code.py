"""`cancel` also withdraws a one-off that is defined in code, whatever has become of its slot."""

from datetime import timedelta

import pytest

from leaselib import Scheduler
from leaselib._jobs.missing import doubt
from leaselib._leases.metadata import Doubt
from leaselib._operations.reviews import read_review
from leaselib._operations.selection import Selection
from leaselib._operations.updates import update_job
from leaselib.testing import Simulation
from tests.support.operators.repairs import queue_missing
from tests.support.records.stored_runs import state_of


def put_in_doubt(store):
    def plan(state, now_ms):
        return doubt.change_between(state, doubt.hold(read_review(store._bind(10), state), None, Doubt(now_ms)))

    assert update_job(store._bind(10), "launch", plan)


@pytest.mark.parametrize("cancels", [False, True])
@pytest.mark.parametrize("state", ["failed", "failing", "lost", "queued", "in doubt"])
def test_no_repair_calls_a_cancelled_one_off(state, cancels):
    scheduler, calls = Scheduler("memory://"), []
    cancel = (lambda: scheduler.cancel("launch")) if cancels else lambda: None

    @scheduler.at("2026-01-01 00:01Z")
    def launch(ctx):
        calls.append(ctx.reason)
        if ctx.reason != "manual":
            if state == "failing":
                cancel()
            raise OSError

    with Simulation(scheduler, raise_errors=False) as simulation:
        store = simulation.store
        simulation.advance(5)
        if state == "lost":
            simulation.kill()
        simulation.advance(timedelta(hours=1))
        simulation.start()
        simulation.advance(60)
        if state == "queued":
            scheduler.pause("launch")
            queue_missing(store, Selection(state="missing"))
        if state == "in doubt":
            put_in_doubt(store)
        if state != "failing":
            cancel()
        scheduler.resume("launch")
        queue_missing(store, Selection(state="missing"))
        simulation.advance(60)
        is_in_doubt = doubt.of_job(state_of(store, "launch")) is not None
    assert ("manual" in calls or is_in_doubt) != cancels
