"""The guarantees hold under random faults while instances drop the claims that a preview has refused."""

from dataclasses import replace
from random import Random

import pytest

from leaselib._engine.core.claims.previews import Contention
from tests.search.seeded_core import generator, runner
from tests.search.seeded_core.real_store import check_plan_on
from tests.search.seeded_core.timeline import relative_times
from tests.support.stores.store_registry import STORES

JOB_COUNT = 8


def burst_plan(seed):
    """Return a plan in which more jobs are due together than an instance has workers."""
    rng = Random(f"burst-{seed}")
    job = generator._random_job(rng, "job")
    job = replace(job, max_duration_ms=rng.choice((50, job.interval_ms // 4)))
    jobs = tuple(replace(job, name=f"job-{number}") for number in range(JOB_COUNT))
    plan = replace(generator._base_plan(rng, seed, jobs, size=4), workers=rng.choice((2, 4)), shard="")
    return generator._with_random_faults(rng, plan)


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
@pytest.mark.release
@pytest.mark.timeout(600)
@pytest.mark.parametrize("backend", ["sqlite", "redis", "postgres"])
def test_guarantees_hold_in_bursts_on_a_real_store(backend, dropped, effort, tmp_path):
    with STORES[backend].factory(tmp_path) as real_store:
        for seed in range(2 * effort):
            _, violations = check_plan_on(real_store, burst_plan(seed))
            assert [relative_times(str(violation)) for violation in violations] == [], f"seed {seed}"
    assert dropped
