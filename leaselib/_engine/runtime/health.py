"""The value that `Scheduler.health()` returns."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Health:
    """The state of one instance, for health checks.

    Attributes:
        started: Whether the scheduler is started.
        store_reachable: Whether the store is responding. Until the first request completes, this is False and
            `store_error` is None.
        store_unreachable_for: Seconds since the store stopped responding, or 0.
        store_error: The latest error, while the store is unreachable.
        clock_offset: Seconds by which the store's clock is ahead of the local one. None before the first response.
        attempts_running: The number of handlers running on this instance.
        backups_held: The number of other instances' runs for which this instance is a backup.
        last_claim_late: Seconds from the latest scheduled slot to the response to its claim. None before the first.
        events_dropped: The number of events dropped because listeners were too slow.
        internal_errors: The number of unexpected errors in leaselib. Each is logged with its traceback.
        handlers_hung: How many of `attempts_running` ignored an abort for a whole lease and lost their runs. Their
            threads do not count against `max_workers`, but remain until the handler returns or the process exits.
        store_calls: The number of request batches sent to the store, including failed ones.
        store_call_time: The total duration of those batches in seconds.
        stalled: Whether the scheduler thread is stuck, a claimed attempt has waited over 10 seconds for a thread, or
            `thread_error` has lasted that long. Restart a process that stays stalled. A store outage or busy threads
            are not a stall.
        oldest_unstarted_age: Seconds for which the oldest claimed attempt has been waiting for a thread, or 0.
        hung_jobs: The jobs and handlers (`handler:NAME`) that this instance does not start: each has at least 3 hung
            calls.
        store_misconfigured: Whether the store has not worked since the start, and `store_error` is one that waiting
            will not fix, such as a wrong password or an unknown database.
        thread_error: Why this process cannot start a thread that its runs, events, alerts or pings need, as under a
            container's limit on processes. None again once it can.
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
    stalled: bool = False
    oldest_unstarted_age: float = 0.0
    hung_jobs: tuple[str, ...] = ()
    store_misconfigured: bool = False
    thread_error: str | None = None
