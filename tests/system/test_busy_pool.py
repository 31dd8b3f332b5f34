"""Signals, gevent and forks do not harm the other callers of a store whose connections are all in use."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.system, pytest.mark.slow]

PROGRAM = Path(__file__).with_name("busy_pool_program.py")
DISTURBANCES = [
    "call_in_signal_handler",
    "interrupt_by_signal",
    "fork",
    "interrupt_by_gevent",
]


@pytest.mark.parametrize("disturbance", DISTURBANCES)
def test_other_callers_get_correct_answers(cluster_url, cluster_store, disturbance):
    url = cluster_url if cluster_store == "sqlite" else f"{cluster_url}&max_connections=2"  # SQLite has no limit.
    command = [sys.executable, "-W", "ignore", PROGRAM, url, disturbance]  # Forks and late patching warn.
    result = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (result.stdout, result.stderr) == ("done\n", "")
