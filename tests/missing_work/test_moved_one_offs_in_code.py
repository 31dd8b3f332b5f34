"""A one-off in code that gets a new time does its work once, and is missing again if it returns without a run."""

from datetime import timedelta

import pytest

from leaselib import At, Every, Scheduler
from leaselib._operations.selection import Selection
from leaselib.testing import Simulation
from tests.support.repairs import queue_missing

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
        if self.state == "queued":
            self.scheduler.pause("launch")
            queue_missing(self.simulation.store, Selection(state="missing"))
        self.is_broken = False

    def be_down(self):
        self.simulation.kill()
        self.simulation.advance(HOUR)
        self.simulation.start()
        self.simulation.advance(60)

    def move(self):
        self.scheduler.reschedule("launch", At(self.simulation.store.now() + timedelta(minutes=10)))
        self.scheduler.resume("launch")

    def repair(self):
        queue_missing(self.simulation.store, Selection(state="missing"))
        self.simulation.advance(HOUR)


@pytest.mark.parametrize("state", ["failed", "lost", "queued"])
@pytest.mark.parametrize(
    "then", ["runs", "is repaired early", "is reset", "recurs and is reset", "is lost again", "is lost and moved again"]
)
def test_work_is_done_once(state, then):
    launch = Launch(state)
    with launch.simulation:
        launch.miss()
        launch.move()
        if then == "recurs and is reset":
            launch.scheduler.reschedule("launch", Every(days=1))
        if then.endswith("is reset"):
            launch.scheduler.reschedule("launch", None)
        elif then.startswith("is lost"):
            launch.be_down()
            if then == "is lost and moved again":
                launch.move()
        if then != "is repaired early":
            launch.simulation.advance(HOUR)
        launch.repair()
        launch.repair()
    assert launch.successes == 1
