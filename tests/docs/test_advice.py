"""Following the advice of the opening pages has the effect that they describe."""

from datetime import datetime, timedelta, timezone
from unittest.mock import Mock

import pytest

from leaselib import Cron, Scheduler
from leaselib.testing import FakeContext, Simulation
from tests.docs import pages

NIGHTLY = Cron("0 2 * * *")
JUST_BEFORE = datetime(2027, 1, 4, 1, 59, tzinfo=timezone.utc)


@pytest.mark.parametrize(
    ("options", "minutes_late", "runs"),
    [({}, 4, 1), ({}, 6, 0), ({"catch_up": "12h"}, 6, 1), ({"catch_up": "12h"}, 13 * 60, 0)],
)
def test_nightly_job_after_downtime(options, minutes_late, runs):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, NIGHTLY, name="report", **options)
    with Simulation(scheduler, at=JUST_BEFORE) as simulation:
        scheduler.stop()
        simulation.advance(minutes=1 + minutes_late)
        simulation.start()
        simulation.advance(seconds=10)
        assert len(simulation.store.runs("report")) == runs


@pytest.mark.parametrize(("new_name", "calls"), [("report", 1), ("sales_report", 2)])
def test_renamed_job_repeats_its_latest_slot(new_name, calls):
    slots = []
    scheduler = Scheduler("memory://", catch_up="12h")
    scheduler.add(lambda ctx: slots.append(ctx.slot), NIGHTLY, name="report")
    with Simulation(scheduler, at=JUST_BEFORE) as simulation:
        simulation.advance(minutes=10)
        scheduler.stop()
        scheduler.remove("report")
        scheduler.add(lambda ctx: slots.append(ctx.slot), NIGHTLY, name=new_name)
        simulation.start()
        simulation.advance(seconds=10)
    assert slots == [JUST_BEFORE + timedelta(minutes=1)] * calls


@pytest.mark.parametrize("crashes", [False, True])
@pytest.mark.parametrize(("hours_down", "attempt"), [(3, 2), (24, 1), (27, 1)])
def test_only_instance_continues_its_run_unless_the_next_slot_is_due(crashes, hours_down, attempt):
    scheduler = Scheduler("memory://")
    scheduler.add(lambda ctx: ctx.check(), NIGHTLY, name="report")
    with Simulation(scheduler, at=JUST_BEFORE) as simulation:
        simulation.at_check(1, simulation.kill if crashes else scheduler.stop)
        simulation.advance(hours=hours_down, minutes=2)
        simulation.start()
        simulation.advance(seconds=15)
        assert simulation.store.runs("report")[-1].attempt == attempt


@pytest.mark.parametrize(
    ("page", "error", "tries", "waited"),
    [
        ("handlers.md", KeyError, 3, 3),
        ("advanced-handlers.md", TimeoutError, 5, 15),
        ("advanced-handlers.md", KeyError, 1, 0),
    ],
)
def test_retries(load_example, page, error, tries, waited):
    fetch, ctx = Mock(side_effect=error), FakeContext()
    sync = load_example(pages.example(page, "ctx.retrying("), print=fetch)["sync"]
    with pytest.raises(error):
        sync(ctx)
    assert (fetch.call_count, ctx.slept) == (tries, waited)
