"""When the end of the main thread stops the schedulers."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import pytest

from leaselib._system.process import registry, shutdown
from tests.support.waiting import until


@pytest.mark.parametrize("server", ["thread", "pool task"])
def test_schedulers_stop_only_when_the_application_no_longer_serves(fake_host, monkeypatch, server):
    monkeypatch.setattr(registry, "stopped_engines", registry.WeakRegistry())
    clock = mock.Mock()
    clock.SYSTEM.boot_ms = lambda: clock.sleep.call_count * 500
    monkeypatch.setattr(shutdown, "clock", clock)
    serving, may_end = threading.Event(), threading.Event()
    scheduler = mock.Mock()
    registry.schedulers.add(scheduler)

    def serve():
        serving.set()
        may_end.wait(20)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(serve if server == "pool task" else threading.Thread(target=serve, daemon=False).start)
        assert serving.wait(20)
        shutdown._stop_before_pools_close()
        until(lambda: clock.sleep.call_count > 10 or scheduler.stop.called, "several polls")
        stopped_early = scheduler.stop.called
        may_end.set()
    until(lambda: scheduler.stop.called, "the stop")
    assert not stopped_early


@pytest.mark.parametrize("is_console", [True, False])
def test_console_that_ends_right_after_the_start_gets_no_hint(monkeypatch, caplog, is_console):
    monkeypatch.setattr(shutdown, "clock", mock.Mock(**{"SYSTEM.boot_ms.return_value": 0}))
    for name in ("last_exc", "ps1"):
        monkeypatch.delattr(sys, name, raising=False)
    if is_console:
        monkeypatch.setattr(sys, "ps1", ">>> ", raising=False)
    shutdown.EarlyExitHint()._warn()
    assert ("run_forever()" in caplog.text) is not is_console
