"""Reading the stacks of other threads does no harm to the process."""

import sys
import threading
from types import SimpleNamespace

from leaselib._engine.runtime.notifications.alerts.stacks import capture_stack


def test_alert_reads_no_stack_under_uwsgi_where_that_can_crash_the_worker(monkeypatch):
    assert capture_stack(threading.current_thread())
    monkeypatch.setitem(sys.modules, "uwsgi", SimpleNamespace(worker_id=lambda: 1))
    assert capture_stack(threading.current_thread()) == []
