"""The seeded core's invariants and guarantees hold on every real store."""

import pytest

from tests.search.seeded_core.generator import LONG_RUN_SEEDS, make_plan
from tests.search.seeded_core.real_store import check_plan_on
from tests.search.seeded_core.timeline import relative_times
from tests.support.stores.store_registry import STORES

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]

BACKENDS = ["sqlite", "redis", "postgres", pytest.param("redis-cluster", marks=pytest.mark.slow)]


@pytest.fixture
def real_store(backend, tmp_path):
    with STORES[backend].factory(tmp_path) as under_test:
        yield under_test


def assert_no_violations(real_store, seeds):
    for seed in seeds:
        _, violations = check_plan_on(real_store, make_plan(seed))
        assert [relative_times(str(violation)) for violation in violations] == [], f"seed {seed}"


@pytest.mark.slow
@pytest.mark.parametrize("backend", ["sqlite", "redis", "postgres", "redis-cluster"])
def test_long_runs_survive_crashes_and_heartbeat_failures(real_store, effort):
    assert {"crash", "fail-heartbeats"} <= {fault.kind for fault in make_plan(LONG_RUN_SEEDS[0]).faults}
    assert_no_violations(real_store, LONG_RUN_SEEDS[:effort])


@pytest.mark.slow
@pytest.mark.parametrize("backend", BACKENDS)
def test_invariants_hold_under_random_faults(real_store, effort):
    assert_no_violations(real_store, range(6, 6 + 5 * effort))
