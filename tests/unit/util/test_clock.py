"""The system's clocks."""

import errno
from types import SimpleNamespace

from leaselib._util import clock


def test_monotonic_clock_replaces_a_boot_clock_that_the_system_rejects(monkeypatch):
    def reject(clock_id):
        raise OSError(errno.EINVAL, "Invalid argument")

    time = SimpleNamespace(
        CLOCK_BOOTTIME=7, CLOCK_MONOTONIC_RAW=4, clock_gettime_ns=reject, monotonic_ns=lambda: 5_000_001
    )
    with monkeypatch.context() as patch:
        patch.setattr(clock, "time", time)
        system = clock.SystemClock()
        assert (system.boot_ms(), system.boot_ns()) == (5, 5_000_001)
