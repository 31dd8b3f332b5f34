"""Fixtures for the tests of the threaded runtime."""

import pytest

from leaselib._util.clock import SystemClock


@pytest.fixture
def skip_time(monkeypatch):
    """Return a function that moves the boot clock ahead by some milliseconds, as a system suspend does."""
    skipped_ms = []
    boot_ns = SystemClock.boot_ns
    monkeypatch.setattr(SystemClock, "boot_ns", lambda self: boot_ns(self) + sum(skipped_ms) * 1_000_000)
    return skipped_ms.append
