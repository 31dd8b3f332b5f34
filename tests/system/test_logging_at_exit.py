"""A scheduler that is stopped only at exit may find the application's log stream closed, as pytest leaves it."""

import subprocess
import sys

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.system]

PROGRAM = """
import logging, sys, tempfile
from leaselib import Scheduler

captured = tempfile.TemporaryFile("w")
logging.basicConfig(level="DEBUG", handlers=[logging.StreamHandler(captured), logging.StreamHandler(sys.stdout)])
Scheduler("memory://").start()
with logging.getLogger().handlers[0].lock:
    captured.close()
"""


def test_closed_stream_causes_no_traceback_and_other_handlers_still_log():
    ended = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=True)
    assert "leaselib.scheduler:stopped" in ended.stdout
    assert "'stopped'" not in ended.stderr  # A logging error quotes its record's arguments.
