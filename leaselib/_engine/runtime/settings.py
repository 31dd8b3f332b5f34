"""Internal timeouts of the threaded runtime. Tests replace them."""

from dataclasses import dataclass, field

from leaselib._engine.core import Timing
from leaselib._engine.runtime.notifications.settings import NotificationSettings


@dataclass(frozen=True, slots=True)
class RuntimeSettings(NotificationSettings):
    """Settings of one `Engine`.

    Attributes:
        timing: The core's intervals and timeouts.
        worker_idle_s: Idle time after which a pool thread exits.
        error_pause_s: Pause after an internal error, which prevents a busy loop.
        stall_ms: Delay of a scheduler thread or a claimed attempt after which `health()` reports a stall.
        health_lock_s: Time that `health()` waits for the engine lock before it reports a stall.
        run_now_ms: Longest wait of `run_now()` for its claim. Store timeouts normally end the wait sooner.
        checkpoint_grace_ms: `ctx.checkpoint(flush=True)` waits for a heartbeat to store the checkpoint. If a lock on
            the store blocks heartbeats, it raises StoreError after this time plus the timeouts of two heartbeats.
        flush_ms: Time that `stop()` allows for each of: pending store requests, events and pings.
        max_event_flush_ms: Longest wait for listeners and alerts, even if more of the stop timeout remains.
        join_ms: Time that `stop()` waits for idle threads to exit.
    """

    timing: Timing = field(default_factory=Timing)
    worker_idle_s: float = 60.0
    error_pause_s: float = 0.1
    stall_ms: int = 10_000
    health_lock_s: float = 2.0
    run_now_ms: int = 30_000
    checkpoint_grace_ms: int = 1_000
    flush_ms: int = 2_000
    max_event_flush_ms: int = 60_000
    join_ms: int = 500


DEFAULT_SETTINGS = RuntimeSettings()
