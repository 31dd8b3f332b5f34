"""The exception of a one-off's try fails a test, unless a later try succeeds in the same `advance()`."""

from unittest.mock import Mock

import pytest

from leaselib import Scheduler
from leaselib.testing import Simulation


@pytest.fixture
def scheduler():
    return Scheduler("memory://")


@pytest.fixture(params=[False, True], ids=["lazy", "eager"])
def simulation(request, scheduler):
    with Simulation(scheduler, eager=request.param) as simulation:
        yield simulation


def enqueue(scheduler, name, *outcomes):
    """Enqueue a job with three tries, whose calls have these outcomes."""
    service = Mock(side_effect=outcomes)

    @scheduler.handler(name, retry_on=OSError, tries=3)
    def call():
        return service()

    return scheduler.enqueue(name)


def test_tries_that_end_in_a_success_pass(scheduler, simulation):
    jobs = [enqueue(scheduler, "a", OSError(), OSError(), "sent"), enqueue(scheduler, "b", OSError(), "sent")]
    simulation.advance(hours=1)
    assert [scheduler.view(job).result for job in jobs] == ["sent", "sent"]


def test_last_try_fails_the_test(scheduler, simulation):
    enqueue(scheduler, "a", OSError("first"), OSError("second"), OSError("last"))
    with pytest.raises(OSError, match="last"):
        simulation.advance(hours=1)


@pytest.mark.parametrize("names", ["ab", "ba"])
def test_success_of_one_job_does_not_hide_the_error_of_another(scheduler, simulation, names):
    outcomes = {"a": (OSError(), "sent"), "b": (KeyError("bug"),)}
    for name in names:
        enqueue(scheduler, name, *outcomes[name])
    with pytest.raises(KeyError, match="bug"):
        simulation.advance(hours=1)


def test_try_that_still_waits_fails_the_test_once_and_says_why(scheduler, simulation, caplog):
    job = enqueue(scheduler, "a", OSError("first"), "sent")
    with pytest.raises(OSError, match="first"):
        simulation.advance(seconds=30)
    assert f"{job!r} still waits for a later try" in caplog.text
    simulation.advance(minutes=1)
    assert scheduler.view(job).state == "success"


def test_eager_test_that_never_advances_fails_at_its_end(scheduler):
    with pytest.raises(OSError, match="first"), Simulation(scheduler, eager=True):
        enqueue(scheduler, "a", OSError("first"), "sent")
