"""Every due slot runs or is accounted for on a busy day, on every store."""

import pytest

from tests.simulation.workday.runner import run_day

pytestmark = [pytest.mark.system, pytest.mark.timeout(600)]


def assert_days_pass(backend, seeds, new_store):
    for seed in seeds:
        _, violations = run_day(seed, store_arguments=new_store())
        replay = f"python -m tests.simulation.workday --store {backend} --seed {seed}"
        assert not violations, "\n".join([*map(str, violations[:10]), f"replay: {replay}"])


@pytest.mark.long_except(backend=["sqlite", "redis"])
@pytest.mark.parametrize(("backend", "seed"), [("memory", 0), ("sqlite", 1), ("redis", 10), ("postgres", 7)])
def test_due_work_runs_or_is_accounted_for(backend, seed, new_store):
    assert_days_pass(backend, [seed], new_store)


@pytest.mark.long
@pytest.mark.parametrize(
    ("backend", "first", "count"),
    [
        ("memory", 11, 5),
        ("memory", 16, 5),
        ("memory", 1_000, 5),
        ("memory", 1_005, 5),
        ("sqlite", 2, 2),
        ("redis", 4, 2),
        ("redis-cluster", 6, 1),
        ("postgres", 8, 2),
    ],
)
def test_due_work_runs_or_is_accounted_for_on_more_days(backend, first, count, new_store, effort):
    assert_days_pass(backend, range(first, first + count * effort), new_store)
