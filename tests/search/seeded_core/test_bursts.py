"""The guarantees hold under random faults while instances drop the claims that a preview has refused."""

import pytest

from leaselib._engine.core.claims.previews import Contention
from tests.search.seeded_core import runner
from tests.search.seeded_core.bursts import burst_plan
from tests.search.seeded_core.real_store import check_plan_on
from tests.search.seeded_core.timeline import relative_times
from tests.support.stores.store_registry import STORES


@pytest.fixture
def dropped(monkeypatch):
    """The outcomes for which claims were dropped."""
    outcomes = []
    drop = Contention._drop

    def record(self, claim, outcome, now_ms):
        outcomes.append(outcome)
        drop(self, claim, outcome, now_ms)

    monkeypatch.setattr(Contention, "_drop", record)
    return outcomes


@pytest.mark.slow
def test_guarantees_hold_in_bursts(dropped, effort):
    for seed in range(4 * effort):
        violations = runner.run_plan(burst_plan(seed)).violations
        assert [relative_times(str(violation)) for violation in violations] == [], f"seed {seed}"
    assert set(dropped) == {"running", "finished"}


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("backend", ["sqlite", "redis", "redis-cluster", "postgres"])
def test_guarantees_hold_in_bursts_on_a_real_store(backend, dropped, effort, tmp_path):
    with STORES[backend].factory(tmp_path) as real_store:
        for seed in range(2 * effort):
            _, violations = check_plan_on(real_store, burst_plan(seed))
            assert [relative_times(str(violation)) for violation in violations] == [], f"seed {seed}"
    assert dropped
