"""A handler's and a queue's limits hold in seeded histories, and the checker notices if they do not."""

import pytest

from leaselib._engine.core.limits.places import Places
from leaselib._engine.core.limits.turn import Turn
from leaselib._engine.core.state.capacity import SharedLimit
from tests.search.seeded_core import queues
from tests.search.seeded_core.limits import run_history, violations


@pytest.mark.parametrize(
    "seeds",
    [
        range(3),
        pytest.param(range(3, 18), marks=pytest.mark.slow),
        pytest.param(range(18, 63), marks=pytest.mark.slow),
    ],
    ids=str,
)
def test_limits_hold_and_every_job_runs(seeds):
    assert {seed: found for seed in seeds if (found := violations(run_history(seed)))} == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "method", "complaint"),
    [(Places, "_note_runs_elsewhere", "at once"), (SharedLimit, "count_start", "in a second")],
)
def test_checker_notices_a_limit_that_is_not_applied(monkeypatch, owner, method, complaint):
    monkeypatch.setattr(owner, method, lambda *_: None)
    assert any(complaint in text for seed in range(100) for text in violations(run_history(seed)))


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(3), range(3, 15)], ids=str)
def test_limits_of_a_queue_hold_and_its_handlers_take_turns(seeds):
    assert {seed: found for seed in seeds if (found := queues.violations(queues.run_history(seed)))} == {}


@pytest.mark.slow
def test_checker_notices_a_holder_that_keeps_the_turn_from_another_handler(monkeypatch):
    monkeypatch.setattr(Turn, "is_owed", lambda *_: False)
    assert any("no turn" in text for seed in range(20) for text in queues.violations(queues.run_history(seed)))


@pytest.mark.slow
def test_checker_notices_an_instance_that_counts_only_its_own_handlers(monkeypatch):
    monkeypatch.setattr(SharedLimit, "other_handlers", property(lambda _: set(), lambda *_: None))
    assert any("at once" in text for seed in range(20) for text in queues.violations(queues.run_history(seed)))
