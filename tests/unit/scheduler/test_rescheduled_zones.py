"""A new cron schedule without a zone gets the job's, or else the scheduler's."""

import pytest

from leaselib import Cron, Every, Scheduler
from leaselib.cli import run_command
from leaselib.testing import Simulation

TOKYO, PARIS = "Asia/Tokyo", "Europe/Paris"
CHANGES = {
    "object": lambda scheduler: scheduler.reschedule("job", Cron("0 6 * * *")),
    "text": lambda scheduler: scheduler.reschedule("job", "0 6 * * *"),
    "command": lambda scheduler: run_command(
        ["reschedule", "job", "--cron", "0 6 * * *"], "memory://", scheduler.store, scheduler=scheduler
    ),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize(
    ("old", "zone"),
    [
        (Every(hours=1), TOKYO),
        (Every(hours=1, tz=PARIS), PARIS),
        (Every(hours=1, tz="UTC"), "UTC"),
        (Every(days=1, tz=PARIS), PARIS),
        (Cron(hour=9), TOKYO),
        (Cron(hour=9, tz=PARIS), PARIS),
        (Cron(hour=9, tz="UTC"), "UTC"),
    ],
)
def test_zone_is_the_jobs_or_else_the_schedulers(change, is_stored, old, zone):
    scheduler = Scheduler("memory://", tz=TOKYO)
    scheduler.handler("sync")(lambda: None)
    if not is_stored:
        scheduler.add(lambda: None, old, name="job")
    with Simulation(scheduler) as simulation:
        if is_stored:
            scheduler.put_job("job", "sync", old)
        simulation.advance(seconds=10)
        change(scheduler)
        assert scheduler.view("job").schedule == Cron("0 6 * * *", zone).describe()


@pytest.mark.parametrize("new", [Cron("0 6 * * *", "UTC"), "0 6 * * * UTC"])
def test_named_zone_replaces_both(new):
    scheduler = Scheduler("memory://", tz=TOKYO)
    scheduler.put_job("job", "sync", Every(hours=1, tz=PARIS))
    scheduler.reschedule("job", new)
    assert scheduler.get_job("job").schedule == Cron("0 6 * * *", "UTC")
