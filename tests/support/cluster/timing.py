"""Lease settings, time bounds and slot arithmetic for tests that run on real time."""

import os
import time

from leaselib import Every

LEASE_S = 1.0
HEARTBEAT_S = 0.15
LONG_LEASE_S = 30
"""A lease for tests in which no runner dies. It does not expire merely because the machine is busy."""
TAKEOVER_S = LEASE_S + 2 * HEARTBEAT_S
"""The longest time from a runner's last heartbeat to the takeover."""
STOP_FLUSH_S = 2.0
"""How long `stop()` waits beyond its timeout for requests that are in flight."""
SLACK_S = 1.5 * float(os.environ.get("LEASELIB_TEST_SLACK", "1"))
"""The tolerance added to every upper time bound, for machine load and store latency."""
OPTIONS = {"lease": LEASE_S, "heartbeat": HEARTBEAT_S, "jitter": 0.05, "stop_timeout": 4}
"""The default options of every scheduler."""


def wall_ms():
    return time.time_ns() // 1_000_000


def due_at(at_ms, *, min_interval_ms=600_000):
    """Return an interval in milliseconds that has a slot at `at_ms`, or at most 20 ms earlier."""
    interval_ms = min_interval_ms
    while at_ms % interval_ms > 20:
        interval_ms += 1
    return interval_ms


def due_in(seconds):
    """Return an interval in milliseconds that has one slot `seconds` from now and no other within ten minutes."""
    return due_at(wall_ms() + round(seconds * 1000))


def once_in(seconds=0.1):
    """Return a schedule that has one slot `seconds` from now and no other within ten minutes."""
    return Every(due_in(seconds) / 1000)


def slots_between(every_ms, first_ms, last_ms):
    """Return the slots of an interval from `first_ms` to `last_ms`, inclusive."""
    ms_to_first_slot = -first_ms % every_ms
    return list(range(first_ms + ms_to_first_slot, last_ms + 1, every_ms))
