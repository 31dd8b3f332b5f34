"""A slow store delays work and does nothing worse, and the checks notice where release 1.0 fell short of that."""

import re

import pytest

from tests.search.workdays.runner import assert_days_pass, run_day
from tests.support.releases import RELEASE_1_0, extract_release

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [7_001, 7_020])
def test_slow_store_only_delays_work(seed):
    assert_days_pass("memory", [seed], new_store=list)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "first", "count"),
    [("memory", 7_002, 13), ("memory", 7_107, 1), ("sqlite", 7_030, 1), ("redis", 7_021, 1), ("postgres", 7_022, 1)],
)
def test_slow_store_only_delays_work_on_more_days(backend, first, count, new_store, effort):
    assert_days_pass(backend, range(first, first + count * effort), new_store)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("seed", "pattern"),
    [
        pytest.param(7_030, r"L27: .* of export:\d had no runner", id="slow replies hide a dead run"),
        pytest.param(7_107, r"L27: .* of export:\d had no runner", id="repeated pauses hide a dead run"),
        pytest.param(7_006, r"L28: tick was due .* did not start", id="slow search stops all jobs"),
        pytest.param(7_006, r"L29: .* although the store answered", id="slow search counts as an outage"),
        pytest.param(7_000, r"L29: 'broken failed .* was sent \d+ times", id="alerts ignore their hourly limit"),
    ],
)
def test_defect_of_release_1_0_is_detected(seed, pattern, tmp_path):
    _, violations = run_day(seed, package_root=extract_release(RELEASE_1_0, tmp_path))
    assert any(re.match(pattern, str(violation)) for violation in violations), violations
