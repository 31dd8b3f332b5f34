"""The threaded runtime keeps its guarantees when timeouts, polls and wake-ups collide."""

import pytest

from tests.search.stress.checks import check_report, run_scenario
from tests.search.stress.scenarios import WORKLOADS, make_scenario

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


def assert_guarantees(workload, seeds, backend, new_store):
    for seed in seeds:
        report = run_scenario(workload, seed, new_store())
        violations = check_report(make_scenario(workload, seed), report)
        replay = f"python -m tests.search stress --seed {seed} --workload {workload} --store {backend}"
        assert not violations, "\n".join([*map(str, violations[:10]), f"replay: {replay}"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "workload"),
    [
        *(
            pytest.param("memory", name, marks=() if name in ("busy", "restarts") else pytest.mark.slow)
            for name in WORKLOADS
        ),
        ("redis", "restarts"),
    ],
)
def test_guarantees_hold(workload, backend, new_store, effort):
    assert_guarantees(workload, range(effort), backend, new_store)


@pytest.mark.slow
@pytest.mark.parametrize("workload", WORKLOADS)
@pytest.mark.parametrize(
    ("backend", "seeds"), [("memory", 6), ("sqlite", 1), ("redis", 1), ("redis-cluster", 1), ("postgres", 1)]
)
def test_guarantees_hold_with_more_seeds_and_stores(workload, seeds, backend, new_store, effort):
    assert_guarantees(workload, range(1_000, 1_000 + seeds * effort), backend, new_store)


@pytest.mark.slow
def test_same_seed_gives_the_same_report():
    assert run_scenario("heartbeat-failures", 1) == run_scenario("heartbeat-failures", 1)
