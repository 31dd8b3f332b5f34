"""A one-off in code that gets a new time stays listed as missing until it succeeds."""

from datetime import timedelta

import pytest

from leaselib import At, Every, Schedule, Scheduler
from leaselib._operations.selection import Selection
from leaselib.testing import Simulation
from tests.support.operators.repairs import queue_missing

HOUR = timedelta(hours=1)


class Launch:
    """A one-off whose first time has passed without a success."""

    def __init__(self, state):
        self.state = state
        self.scheduler = Scheduler("memory://")
        self.simulation = Simulation(self.scheduler, raise_errors=False)
        self.successes = 0
        self.is_broken = state == "failed"
        self.scheduler.at("2026-01-01 00:01Z", name="launch")(self.run)

    def run(self, ctx):
        if self.is_broken:
            raise OSError
        self.successes += 1

    def miss(self):
        self.simulation.advance(5)
        if self.state == "failed":
            self.simulation.advance(HOUR)
        else:
            self.be_down()
        self.is_broken = False

    def be_down(self):
        self.simulation.kill()
        self.simulation.advance(HOUR)
        self.simulation.start()
        self.simulation.advance(60)

    def move(self):
        self.scheduler.reschedule("launch", At(self.simulation.store.now() + timedelta(minutes=10)))

    def repair(self):
        queue_missing(self.simulation.store, Selection(state="missing"))
        self.simulation.advance(HOUR)


@pytest.mark.parametrize("state", ["failed", "lost"])
@pytest.mark.parametrize("then", ["runs", "runs and is reset", "is reset", "is paused", "is lost again"])
def test_work_is_done_once(state, then):
    launch = Launch(state)
    with launch.simulation:
        launch.miss()
        launch.move()
        if then == "is reset":
            launch.scheduler.reschedule("launch", None)
        elif then == "is paused":
            launch.scheduler.pause("launch", until=timedelta(minutes=30))
        elif then == "is lost again":
            launch.be_down()
        launch.simulation.advance(HOUR)
        if then == "runs and is reset":
            launch.scheduler.reschedule("launch", None)
        launch.repair()
        launch.repair()
    assert launch.successes == 1


@pytest.mark.parametrize("state", ["failed", "lost"])
def test_cancel_withdraws_both_times(state):
    launch = Launch(state)
    with launch.simulation:
        launch.miss()
        launch.move()
        launch.scheduler.cancel("launch")
        launch.repair()
        launch.repair()
    assert launch.successes == 0


RECURRING = Every(minutes=20)


class Custom(Schedule):
    """A schedule that cannot be read from its description."""

    next_ms, latest_ms, count_ms = RECURRING.next_ms, RECURRING.latest_ms, RECURRING.count_ms

    def describe(self):
        return "custom"


@pytest.mark.parametrize(
    ("in_code", "is_cancelled"),
    [(At("2026-01-01 00:01Z"), False), (RECURRING, False), (RECURRING, True), (Custom(), True)],
)
def test_queued_reruns_from_when_the_job_recurred_still_run(in_code, is_cancelled):
    scheduler, failed, succeeded = Scheduler("memory://"), set(), set()
    is_broken = False

    def report(ctx):
        (failed if is_broken else succeeded).add(ctx.slot)
        if is_broken:
            raise OSError

    scheduler.add(report, in_code, name="report")
    with Simulation(scheduler, raise_errors=False) as simulation:
        simulation.advance(HOUR / 2)
        scheduler.reschedule("report", RECURRING)
        is_broken = True
        simulation.advance(HOUR)
        is_broken = False
        queue_missing(simulation.store, Selection(state="missing"))
        scheduler.reschedule("report", At(simulation.store.now() + HOUR))
        if is_cancelled:
            scheduler.cancel("report")
        simulation.advance(2 * HOUR)
    assert len(failed) == 3
    assert failed <= succeeded
