"""Fixtures for the tests of the threaded runtime."""

import time

import pytest


@pytest.fixture
def skip_time(monkeypatch):
    """Return a function that moves the boot clock ahead by some milliseconds, as a system suspend does."""
    skipped_ms = []
    read_ns = time.clock_gettime_ns
    monkeypatch.setattr(time, "clock_gettime_ns", lambda clock: read_ns(clock) + sum(skipped_ms) * 1_000_000)
    return skipped_ms.append
