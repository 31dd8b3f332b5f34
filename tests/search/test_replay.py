"""One command replays a seed of any searching suite."""

import subprocess
import sys

import pytest

from tests.search.mutation.bugs import BUGS
from tests.search.mutation.detectors import installed
from tests.search.random_operations.explorer import Walk
from tests.support.programs import PROJECT_ROOT

pytestmark = [pytest.mark.slow, pytest.mark.system]


def replay(arguments):
    command = [sys.executable, "-m", "tests.search", *arguments.split()]
    return subprocess.run(command, cwd=PROJECT_ROOT, capture_output=True, text=True)


@pytest.mark.parametrize(
    "arguments",
    [
        "deploys --seed 1",
        "random_operations --seed 1",
        "random_operations --seed 1 --store sqlite",
        "seeded_core --seed 1",
        "stress --seed 0 --workload restarts",
        "workdays --seed 4001",
    ],
)
def test_seed_is_replayed(arguments):
    result = replay(arguments)
    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines()[-1].startswith("0 violations")


def test_seed_is_replayed_with_a_deliberate_bug():
    with installed(BUGS["no_overlap_check"]):
        seed = next(seed for seed in range(100) if "S1" in Walk(seed).report().ids())
    result = replay(f"random_operations --seed {seed} --bug no_overlap_check")
    assert result.returncode == 1, result.stderr
    assert "S1 at entry" in result.stdout
