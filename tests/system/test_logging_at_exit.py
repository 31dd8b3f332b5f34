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


DETACHING_PROGRAM = """
import io, logging, sys, threading
from leaselib import Scheduler

logging.basicConfig()
sys.stderr = io.TextIOWrapper(sys.stderr.detach(), "utf-8")
Scheduler("memory://").start()
threading.Thread(target=lambda: threading.main_thread().join() or print("finished")).start()
"""


def test_detached_stream_lets_the_applications_threads_finish():
    ended = subprocess.run([sys.executable, "-c", DETACHING_PROGRAM], capture_output=True, text=True, timeout=60)
    assert (ended.returncode, ended.stdout) == (0, "finished\n")
