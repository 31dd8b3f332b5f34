"""Internal timeouts and synchronization primitives of the threaded runtime. Tests replace them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass, field

from leaselib._core import Timing


def _new_lock() -> threading.RLock:
    return threading.RLock()


def _new_condition(lock: threading.RLock) -> threading.Condition:
    return threading.Condition(lock)


@dataclass(frozen=True, slots=True)
class RuntimeSettings:
    """Settings of one `Engine`.

    Attributes:
        timing: The core's intervals and timeouts.
        worker_idle_s: Idle time after which a worker thread exits.
        max_sleep_ms: Longest uninterrupted wait. Waits do not count system suspend, so threads re-read the clock.
        error_pause_s: Pause after an internal error, which prevents a busy loop.
        shard_lookup_s: Timeout for finding the shards of new jobs.
        stall_ms: Delay of a scheduler thread or a claimed attempt after which `health()` reports a stall.
        health_lock_s: Time that `health()` waits for the engine lock before it reports a stall.
        run_now_ms: Longest wait of `run_now()` for its claim. Store timeouts normally end the wait sooner.
        checkpoint_grace_ms: Time that a checkpoint flush may take in addition to two heartbeat requests.
        flush_ms: Time that `stop()` allows for each of: pending store requests, events and pings.
        alert_flush_ms: Longest wait for events if an alert may be among them.
        join_ms: Time that `stop()` waits for idle threads to exit.
        ping_timeout_s: Timeout of one ping request.
        ping_retry_delays_s: Delay before each retry of a ping.
        ping_closing_delay_s: Delay before a retry while `stop()` is waiting.
        lock_factory: Creates a reentrant lock.
        condition_factory: Creates a condition on such a lock.
    """

    timing: Timing = field(default_factory=Timing)
    worker_idle_s: float = 60.0
    max_sleep_ms: int = 60_000
    error_pause_s: float = 0.1
    shard_lookup_s: float = 5.0
    stall_ms: int = 10_000
    health_lock_s: float = 2.0
    run_now_ms: int = 30_000
    checkpoint_grace_ms: int = 1_000
    flush_ms: int = 2_000
    alert_flush_ms: int = 60_000
    join_ms: int = 500
    ping_timeout_s: float = 10.0
    ping_retry_delays_s: tuple[float, ...] = (0.5, 2.0, 8.0)
    ping_closing_delay_s: float = 0.1
    lock_factory: Callable[[], threading.RLock] = _new_lock
    condition_factory: Callable[[threading.RLock], threading.Condition] = _new_condition


DEFAULT_SETTINGS = RuntimeSettings()
