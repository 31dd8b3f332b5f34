"""Internal timeouts and synchronization primitives of the threads that notify. Tests replace them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass


def _new_lock() -> threading.RLock:
    return threading.RLock()


def _new_condition(lock: threading.RLock) -> threading.Condition:
    return threading.Condition(lock)


@dataclass(frozen=True, slots=True)
class NotificationSettings:
    """The part of `RuntimeSettings` that events, alerts and pings use.

    Attributes:
        max_sleep_ms: Longest uninterrupted wait. Waits do not count system suspend, so threads re-read the clock.
        ping_timeout_s: Timeout of one ping request.
        ping_retry_delays_s: Delay before each retry of a ping.
        ping_closing_delay_s: Delay before a retry while `stop()` is waiting.
        lock_factory: Creates a reentrant lock.
        condition_factory: Creates a condition on such a lock.
    """

    max_sleep_ms: int = 60_000
    ping_timeout_s: float = 10.0
    ping_retry_delays_s: tuple[float, ...] = (0.5, 2.0, 8.0)
    ping_closing_delay_s: float = 0.1
    lock_factory: Callable[[], threading.RLock] = _new_lock
    condition_factory: Callable[[threading.RLock], threading.Condition] = _new_condition


DEFAULT_SETTINGS = NotificationSettings()
