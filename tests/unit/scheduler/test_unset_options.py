"""`None` leaves `catch_up`, `max_late` and `covers_missed` unset, wherever an option can be given."""

from datetime import timedelta

import pytest

from leaselib import At, Cron, Scheduler
from leaselib.testing import Simulation

LIMITS = {"max_late": 60, "catch_up": 300}


def runs_behind_a_busy_worker(defaults, options):
    scheduler = Scheduler("memory://", max_workers=1, **defaults)
    scheduler.add(lambda ctx: ctx.sleep(600), Cron("0 1 * * *"), name="slow")
    scheduler.add(lambda: None, Cron("1 1 * * *"), name="report", **options)
    with Simulation(scheduler) as simulation:
        simulation.advance(hours=2)
        return len(simulation.store.runs("report"))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "limit"), LIMITS.items())
def test_none_lets_a_slot_wait_for_a_worker(name, limit):
    assert runs_behind_a_busy_worker({}, {name: limit}) == 0
    assert runs_behind_a_busy_worker({name: None}, {}) == 1
    assert runs_behind_a_busy_worker({name: limit}, {name: None}) == 1


@pytest.mark.parametrize("name", LIMITS)
@pytest.mark.parametrize(("handler_limit", "runs"), [(None, 1), (60, 0)])
def test_one_off_with_none_follows_its_handler(name, handler_limit, runs):
    scheduler = Scheduler("memory://")
    scheduler.handler("remind", covers_missed=None, **{name: handler_limit})(lambda: None)
    with Simulation(scheduler) as simulation:
        scheduler.put_job("late", "remind", At(simulation.now - timedelta(hours=1)), covers_missed=None, **{name: None})
        assert scheduler.get_job("late").options == {}  # The previous release could not read a stored None.
        simulation.advance(minutes=1)
        assert len(simulation.store.runs("late")) == runs
