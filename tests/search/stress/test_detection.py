"""The stress tests detect the known defects of an earlier release. `pytest -rP --effort 2` shows detection rates."""

import pytest

from tests.search.stress.checks import check_report, run_scenario
from tests.search.stress.scenarios import make_scenario
from tests.support.releases import SECOND_RELEASE, extract_release

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    ("workload", "backend", "invariant"),
    [
        pytest.param("idle", "memory", "L1", id="lost worker wake-up"),
        pytest.param("restarts", "redis", "L2", id="run missing from the Redis lease index"),
        pytest.param("heartbeat-failures", "memory", "S10", id="unreachable attempt released as a hand-over"),
    ],
)
def test_defect_of_an_earlier_release_is_detected(workload, invariant, new_store, effort, tmp_path):
    package_root = extract_release(SECOND_RELEASE, tmp_path)
    seeds = range(5 * effort)
    detected = []
    for seed in seeds:
        report = run_scenario(workload, seed, new_store(), package_root)
        if any(violation.id == invariant for violation in check_report(make_scenario(workload, seed), report)):
            if effort == 1:
                return
            detected.append(seed)
    print(f"Detected with {len(detected)} of {len(seeds)} seeds: {detected}")
    assert detected
