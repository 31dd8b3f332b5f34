"""The handler of a withdrawn run cannot bring its own job back, unless it has withdrawn the run itself."""

from contextvars import Context
from datetime import timedelta

import pytest

from leaselib import At, Scheduler
from leaselib._operations.cancel_and_purge import CancelAndPurge
from leaselib.testing import Simulation
from tests.unit.scheduler.launch import HOUR, START

NEXT = At(START + HOUR)
CHANGES = {
    "put": lambda scheduler: scheduler.put_job("poll", "poll", NEXT),
    "put_jobs": lambda scheduler: scheduler.put_jobs([("poll", "poll", NEXT)]),
    "store": lambda scheduler: scheduler.store.put_job("poll", "poll", NEXT, replace=False),
    "delete and put": lambda scheduler: (scheduler.delete_job("poll"), scheduler.put_job("poll", "poll", NEXT)),
    "cancel and put": lambda scheduler: (scheduler.cancel("poll"), scheduler.put_job("poll", "poll", NEXT)),
}
each_withdrawal = pytest.mark.parametrize("withdrawal", ["delete_job", "cancel"])


def as_user(func, *args):
    return Context().run(func, *args)


def later_slots(first_call, *, in_code=False):
    """Return the slots of the calls after the first."""
    scheduler, slots = Scheduler("memory://"), []

    def poll(ctx):
        slots.append(ctx.slot)
        if len(slots) == 1:
            first_call(scheduler)

    with Simulation(scheduler, at=START) as simulation:
        if in_code:
            scheduler.add(poll, At(START + timedelta(minutes=1)), name="poll")
        else:
            scheduler.handler("poll")(poll)
            scheduler.put_job("poll", "poll", At(START))
        simulation.advance(hours=5)
    return slots[1:]


@each_withdrawal
@pytest.mark.parametrize("change", CHANGES)
def test_own_put_is_ignored(withdrawal, change, caplog):
    def call(scheduler):
        as_user(getattr(scheduler, withdrawal), "poll")
        CHANGES[change](scheduler)

    assert later_slots(call) == []
    assert "is ignored" in caplog.text


@pytest.mark.parametrize("in_code", [False, True])
def test_own_reschedule_is_ignored(in_code):
    def call(scheduler):
        as_user(scheduler.cancel, "poll")
        scheduler.reschedule("poll", NEXT)

    assert later_slots(call, in_code=in_code) == []


@pytest.mark.parametrize("change", ["delete and put", "cancel and put"])
def test_handler_that_has_withdrawn_itself_may_put(change):
    assert later_slots(CHANGES[change]) == [NEXT.when]


@each_withdrawal
def test_user_overrides_a_handler_that_has_cancelled_itself(withdrawal):
    def call(scheduler):
        scheduler.cancel("poll")
        as_user(getattr(scheduler, withdrawal), "poll")
        CHANGES["put"](scheduler)

    assert later_slots(call) == []


@pytest.mark.parametrize("change", ["put", "delete and put"])
def test_job_that_a_user_has_put_again_keeps_its_time(change):
    def call(scheduler):
        as_user(scheduler.delete_job, "poll")
        as_user(scheduler.put_job, "poll", "poll", At(START + 2 * HOUR))
        CHANGES[change](scheduler)

    assert later_slots(call) == [START + 2 * HOUR]


def test_run_that_is_wanted_again_may_put():
    def call(scheduler):
        as_user(scheduler.delete_job, "poll")
        as_user(scheduler.put_job, "poll", "poll", At(START))
        CHANGES["put"](scheduler)

    assert later_slots(call) == [NEXT.when]


def test_withdrawn_run_may_put_other_jobs():
    def call(scheduler):
        as_user(scheduler.delete_job, "poll")
        scheduler.put_job("other", "poll", NEXT)

    assert later_slots(call) == [NEXT.when]


def test_put_between_the_read_and_the_write_of_a_cancellation_is_withdrawn(monkeypatch):
    original = CancelAndPurge._cancel

    def call(scheduler):
        def put_first(self, runs):
            monkeypatch.undo()
            CHANGES["put"](scheduler)
            return original(self, runs)

        monkeypatch.setattr(CancelAndPurge, "_cancel", put_first)
        as_user(scheduler.cancel, "poll")

    assert later_slots(call) == []
