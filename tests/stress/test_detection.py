"""The stress tests detect known defects in the product. `pytest -rP` shows the detection rates."""

import shutil

import pytest

from tests.stress.checks import check_report, run_scenario
from tests.stress.scenarios import make_scenario
from tests.support.programs import PROJECT_ROOT
from tests.support.releases import SECOND_RELEASE, extract_release
from tests.support.reverted_fixes import DEFECTS, replace_once

pytestmark = [pytest.mark.system, pytest.mark.long, pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    ("workload", "backend", "invariant"),
    [
        pytest.param("idle", "memory", "L1", id="lost worker wake-up"),
        pytest.param("restarts", "redis", "L2", id="run missing from the Redis lease index"),
        pytest.param("heartbeat-failures", "memory", "S10", id="unreachable attempt released as a hand-over"),
    ],
)
def test_defect_of_the_previous_release_is_detected(workload, invariant, new_store, effort, tmp_path):
    assert_detected(workload, invariant, new_store, effort, extract_release(SECOND_RELEASE, tmp_path))


@pytest.mark.parametrize(
    ("workload", "backend", "invariant", "defect"),
    [
        ("idle", "memory", "L1", "lost wake-up"),
        ("short-timeouts", "memory", "L1", "lost wake-up"),
        ("restarts", "redis", "L2", "incomplete lease index"),
        ("heartbeat-failures", "memory", "S10", "unlimited hand-overs"),
    ],
)
def test_reverted_fix_is_detected(workload, invariant, defect, new_store, effort, tmp_path):
    package = shutil.copytree(
        PROJECT_ROOT / "leaselib", tmp_path / "leaselib", ignore=shutil.ignore_patterns("__pycache__")
    )
    for path, original, replacement in DEFECTS[defect]:
        file = package / path
        file.write_text(replace_once(file.read_text(), original, replacement))
    assert_detected(workload, invariant, new_store, effort, tmp_path)


def assert_detected(workload, invariant, new_store, effort, package_root):
    seeds = range(5 * effort)
    detected = []
    for seed in seeds:
        report = run_scenario(workload, seed, new_store(), package_root)
        if any(violation.id == invariant for violation in check_report(make_scenario(workload, seed), report)):
            detected.append(seed)
    print(f"Detected with {len(detected)} of {len(seeds)} seeds: {detected}")
    assert detected
