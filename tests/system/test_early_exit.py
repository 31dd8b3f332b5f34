"""A script that ends right after `start()` gets a hint. Other short-lived processes stay quiet."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

APPLICATION = """
import threading, unittest
from leaselib import Scheduler

scheduler = Scheduler("memory://", catch_up=0)
ran = threading.Event()
scheduler.every(days=3650, name="job")(ran.set)
"""
TEST = """
class Test(unittest.TestCase):
    def test(self):
        scheduler.start()
unittest.main()
"""
SCRIPTS = {
    "bare start": ("scheduler.start()", True),
    "delayed start": ("import werkzeug.serving; scheduler.start()", True),
    "explicit stop": ("with scheduler: pass", False),
    "a job ran": ("scheduler.start().run_now('job'); ran.wait()", False),
    "exception": ("scheduler.start(); 1 / 0", False),
    "command that imports the application": ("import starting", False),
    "test": (TEST, False),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "gets_hint"),
    [
        pytest.param(script, gets_hint, id=name, marks=() if gets_hint else pytest.mark.slow)
        for name, (script, gets_hint) in SCRIPTS.items()
    ],
)
def test_hint_is_given_only_if_the_script_forgot_to_wait(tmp_path, script, gets_hint):
    (tmp_path / "starting.py").write_text(APPLICATION + "scheduler.start()")
    (tmp_path / "script.py").write_text(APPLICATION + script)
    done = subprocess.run([sys.executable, tmp_path / "script.py"], capture_output=True, text=True, timeout=60)
    assert done.returncode == ("1 / 0" in script), done.stderr
    assert ("run_forever()" in done.stderr) is gets_hint, done.stderr
