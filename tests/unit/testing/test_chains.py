"""A simulation ends a chain of jobs that would hang its test, and no other."""

import pytest

from leaselib import ConfigurationError, Scheduler
from leaselib.testing import Simulation, _chains

LIMIT = 20


@pytest.fixture
def low_limit(monkeypatch):
    monkeypatch.setattr(_chains, "MAX_CHAIN_LENGTH", LIMIT)


def chain(steps, length):
    """Return a scheduler and the calls of its handler, which takes these steps until it has had `length` calls."""
    scheduler, calls = Scheduler("memory://"), []

    @scheduler.handler
    def poll(ctx):
        calls.append(ctx.job)
        actions = {
            "enqueue": lambda: scheduler.enqueue(poll),
            "delay": lambda: scheduler.enqueue(poll, delay=1),
            "sleep": lambda: ctx.sleep(1),
        }
        if len(calls) < length:
            for step in steps.split():
                actions[step]()

    return scheduler, calls


@pytest.mark.usefixtures("low_limit")
@pytest.mark.parametrize("raise_errors", [True, False])
@pytest.mark.parametrize(
    ("eager", "steps"), [(False, "enqueue"), (True, "enqueue"), (True, "sleep enqueue"), (True, "enqueue sleep")]
)
def test_chain_that_keeps_the_test_from_continuing_fails_it(eager, steps, raise_errors):
    scheduler, calls = chain(steps, 3 * LIMIT)
    with Simulation(scheduler, eager=eager, raise_errors=raise_errors) as simulation:
        scheduler.enqueue("poll")
        with pytest.raises(ConfigurationError, match=f"'poll' is in a chain of {LIMIT} jobs.*delay="):
            simulation.advance()
    assert len(calls) == LIMIT


@pytest.mark.usefixtures("low_limit")
@pytest.mark.parametrize(
    ("eager", "steps", "length"),
    [
        (True, "enqueue", LIMIT),
        (True, "delay", 2 * LIMIT),
        (False, "delay", 2 * LIMIT),
        (False, "sleep enqueue", 2 * LIMIT),
        (False, "enqueue sleep", 2 * LIMIT),
    ],
)
def test_chain_that_is_short_or_uses_up_the_advanced_time_runs_to_its_end(eager, steps, length):
    scheduler, calls = chain(steps, length)
    with Simulation(scheduler, eager=eager) as simulation:
        scheduler.enqueue("poll")
        simulation.advance(minutes=5)
    assert len(calls) == length


@pytest.mark.usefixtures("low_limit")
def test_jobs_of_one_handler_or_of_the_test_are_no_chain():
    scheduler, calls = chain("", 0)
    fan_out = scheduler.handler("fan_out")(lambda: [scheduler.enqueue("poll") for _ in range(LIMIT + 1)])
    with Simulation(scheduler, eager=True):
        scheduler.enqueue("fan_out")
        fan_out()
    assert len(calls) == 2 * (LIMIT + 1)


@pytest.mark.slow
def test_limit_is_ten_thousand_jobs():
    scheduler, calls = chain("enqueue", 10_001)
    with pytest.raises(ConfigurationError, match="10,000"), Simulation(scheduler, eager=True):
        scheduler.enqueue("poll")
    assert len(calls) == 10_000
