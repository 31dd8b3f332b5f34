"""A full disk under standard error does not affect standard output."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.cli.terminal import LEASELIB, TIMEOUT_S, terminal_environment

pytestmark = [
    pytest.mark.slow,
    pytest.mark.system,
    pytest.mark.skipif(sys.platform != "linux", reason="Only Linux has /dev/full."),
]

APPLICATION = """
import atexit, os, signal
from leaselib import Scheduler

scheduler = Scheduler("memory://")

@scheduler.every(hours=1, run_on_start=True, jitter=0)
def stop_worker():
    os.kill(os.getpid(), signal.SIGTERM)

@atexit.register
def say_goodbye():
    print("Goodbye")
"""


def test_output_of_a_workers_exit_hook_is_kept(tmp_path):
    (tmp_path / "shop.py").write_text(APPLICATION)
    # Only a buffered stream keeps the log lines that it could not write, and fails again when it is flushed.
    environment = terminal_environment(PYTHONUNBUFFERED="")
    with Path("/dev/full").open("wb") as full_disk:
        worker = subprocess.run(
            [*LEASELIB, "worker", "shop"],
            cwd=tmp_path,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=full_disk,
            timeout=TIMEOUT_S,
        )
    assert worker.stdout == b"Goodbye\n"
