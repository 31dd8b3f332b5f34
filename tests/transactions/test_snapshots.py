"""The rollback of a Django test restores each job from a snapshot."""

from leaselib import Every, Scheduler
from leaselib._operations.transactions.rollbacks import JobSnapshot
from leaselib.testing import Simulation


def test_pause_of_a_job_in_another_programs_code_is_undone():
    scheduler = Scheduler("memory://")
    scheduler.add(lambda: None, Every(hours=1), name="report")
    with Simulation(scheduler) as simulation:
        simulation.advance(5)
        snapshot = JobSnapshot.take(simulation.store._bind(), "report")
        simulation.store.pause("report")
        snapshot.restore()
        assert scheduler.view("report").paused is None
