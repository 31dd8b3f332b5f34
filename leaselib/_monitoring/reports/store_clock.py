"""Measure a store's clock offset and response time."""

from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple

from leaselib._util import clock
from leaselib.stores import Store


class ClockReading(NamedTuple):
    """A store's clock, compared with the local one."""

    now: datetime
    epoch: str  # Changes when the store is reset or replaced. Empty if the namespace has never been used.
    offset_s: float  # Positive if the store's clock is ahead.
    uncertainty_s: float

    def describe_offset(self) -> str:
        return f"{self.offset_s:+.3f} s from the local clock (± {self.uncertainty_s:.3f})"


def read_clock(store: Store, timeout: float) -> ClockReading:
    """Read the store's clock. The store should be connected already, because connecting adds to the uncertainty."""
    sent_ms = clock.SYSTEM.wall_ms()
    pong = store.ping(timeout=timeout)
    received_ms = clock.SYSTEM.wall_ms()
    midpoint = clock.from_ms((sent_ms + received_ms) // 2)
    round_trip_s = max(1, received_ms - sent_ms) / 1000
    return ClockReading(
        now=pong.now, epoch=pong.epoch, offset_s=(pong.now - midpoint).total_seconds(), uncertainty_s=round_trip_s / 2
    )


def measure_s(operation: Callable[[], object]) -> float:
    """Call the operation and return its duration in seconds."""
    started_ns = clock.SYSTEM.boot_ns()
    operation()
    return (clock.SYSTEM.boot_ns() - started_ns) / 1e9
