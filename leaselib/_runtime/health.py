"""Health: how an instance is, as users see it. A value."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Health:
    """How an instance is, for a /healthz route.

    Attributes:
        started: whether it runs.
        store_reachable: whether the store answered last. Before its first answer, or the first failure, nobody knows:
            this is False then, and `store_error` None.
        store_unreachable_for: seconds since it stopped answering; 0 while it answers.
        store_error: what it last failed with, while it is unreachable.
        clock_offset: seconds that the store's clock is ahead of this machine's; None before the first answer.
        attempts_running: handlers running here.
        backups_held: runs of others that this instance watches.
        last_claim_late: seconds between the slot that was claimed last, in time, and the store's answer; None before.
        events_dropped: events that listeners were too slow for.
        internal_errors: errors of leaselib's own, logged with their traceback; anything but 0 is worth a report.
        handlers_hung: those of `attempts_running` that went on for a lease after `max_runtime`, so that their runs were
            left to others. Each keeps a worker until it returns; only a restart of the process ends it.
        store_calls: how often this instance asked the store, also in vain; one such call may carry much.
        store_call_time: seconds that all of them took together.
    """

    started: bool = False
    store_reachable: bool = False
    store_unreachable_for: float = 0.0
    store_error: str | None = None
    clock_offset: float | None = None
    attempts_running: int = 0
    backups_held: int = 0
    last_claim_late: float | None = None
    events_dropped: int = 0
    internal_errors: int = 0
    handlers_hung: int = 0
    store_calls: int = 0
    store_call_time: float = 0.0
