"""Each attempt of a stored job receives what is stored, whatever an earlier call did to its arguments."""

import pytest

from leaselib import Every, Scheduler
from leaselib.testing import Simulation

ARGUMENTS = pytest.mark.parametrize(
    ("stored", "innermost"),
    [
        (["a", "b"], lambda value: value),
        ({"a": 1, "b": 2}, lambda value: value),
        ({"hosts": [["a", "b"]]}, lambda value: value["hosts"][0]),
    ],
    ids=["list", "dict", "nested"],
)


def consuming_scheduler(innermost, then=lambda ctx: None):
    """Return a scheduler whose handler empties its argument, and the sizes that the calls have received."""
    scheduler, sizes = Scheduler("memory://"), []

    @scheduler.handler
    def visit(ctx, hosts, port):
        sizes.append(len(innermost(hosts)))
        innermost(hosts).clear()
        then(ctx)

    return scheduler, sizes


@ARGUMENTS
def test_next_slot_and_extra_run_receive_the_stored_arguments(stored, innermost):
    scheduler, sizes = consuming_scheduler(innermost)
    with Simulation(scheduler) as simulation:
        scheduler.put_job("job", "visit", Every(1), kwargs={"hosts": stored, "port": 80})
        simulation.advance(4)
        scheduler.run_now("job")
        simulation.advance(1)
    assert len(sizes) >= 5
    assert set(sizes) == {2}


@ARGUMENTS
def test_later_try_receives_the_stored_arguments(stored, innermost):
    def fail(ctx):
        with ctx.retry_later(tries=3, on=ConnectionError, delay=1):
            raise ConnectionError

    scheduler, sizes = consuming_scheduler(innermost, then=fail)
    with Simulation(scheduler, raise_errors=False) as simulation:
        scheduler.enqueue("visit", kwargs={"hosts": stored, "port": 80})
        simulation.advance(60)
    assert sizes == [2, 2, 2]


def test_job_in_code_keeps_the_objects_that_it_was_given():
    scheduler, seen = Scheduler("memory://"), []
    scheduler.add(lambda seen: seen.append(len(seen)), Every(1), name="job", kwargs={"seen": seen})
    with Simulation(scheduler) as simulation:
        simulation.advance(3)
    assert seen[:3] == [0, 1, 2]
