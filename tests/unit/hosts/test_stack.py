"""Reading the stacks of other threads does no harm to the process."""

import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from leaselib._runtime.notifications.alerts.stacks import capture_stack
from tests.support.programs import PROJECT_ROOT

COLLECT_WHILE_READING = """
import gc, threading
from leaselib._hosts.stack import main_stack

for threshold in range(1, 40):  # One of these starts a collection at the critical moment.
    gc.collect(0)
    gc.set_threshold(threshold)
    garbage = [threading.local()]
    garbage.append(garbage)
    del garbage
    assert list(main_stack()) and gc.isenabled()
gc.disable()
assert list(main_stack()) and not gc.isenabled()
"""


@pytest.mark.slow
@pytest.mark.system
def test_garbage_collection_cannot_deadlock_the_process():
    subprocess.run([sys.executable, "-c", COLLECT_WHILE_READING], cwd=PROJECT_ROOT, check=True, timeout=30)


def test_alert_reads_no_stack_under_uwsgi_where_that_can_crash_the_worker(monkeypatch):
    assert capture_stack(threading.current_thread())
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 1))
    assert capture_stack(threading.current_thread()) == []
