"""The events that a scheduler passes to its listeners."""

from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, get_args

from leaselib._leases.enums import EventReason

EventName = Literal[
    "start",
    "success",
    "failed",
    "lost",
    "interrupted",
    "skip",
    "rescheduled",
    "overdue",
    "blocked",
    "store_error",
    "store_ok",
    "stopped",
]
"""The names that `Scheduler.on` accepts."""
EVENT_NAMES: tuple[EventName, ...] = get_args(EventName)


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened to a run or an instance.

    The manual's page "Monitoring" says when each event is emitted. `lost` means that this instance lost a run's lease.
    A lost slot is a `skip` with the reason `missed` (downtime), `late` (usually a slow claim) or `busy` (as when no
    thread was free). With `overlap="skip"`, a slot is `superseded` if a newer run has already started, or if the slot
    may have had a run that was deleted from the history. A slot is `repeated` if an instance with different time zone
    data has already started the job for that local time.

    Attributes:
        name: `start`, `success`, `failed`, `lost`, `interrupted`, `skip`, `rescheduled`, `overdue`, `blocked`,
            `store_error`, `store_ok` or `stopped`.
        job: The job's name, or None if the event is not about a job.
        slot: The run's scheduled time, in UTC.
        attempt: The attempt number, starting at 1.
        token: The attempt's token. Anyone with write access to the store can use it to end the run.
        runner: The instance that emitted the event.
        at: The time of the event in UTC, on the store's clock. The local clock is used until the store responds.
        reason: Depends on the event.

            - `start`: the same as `RunContext.reason`.
            - `skip`: `overlap`, `late`, `missed`, `busy`, `superseded`, `repeated` or `paused`.
            - `lost`: `refused`, `unreachable`, `timeout` or `cancelled`. None or `stopping` if a subprocess was killed.
            - `interrupted`: `max_attempts`, `superseded`, `stopping` or `unreachable`.
            - `failed`: `cancelled` if the run was cancelled, or `discarded` if its exception matches `discard_on`.
            - `store_error`: the kind of error.
        error: The handler's or the store's error message. For `success`, an exception raised after `ctx.finish()`
            was committed. For `skip`, `overdue` and `blocked`, an explanation if one is known.
        duration: The handler's running time in seconds.
        handed_over: For `interrupted`, whether the run was released so that a backup can start it immediately.
        count: For `skip`, the number of skipped slots, capped at 1000.
        handler: For a stored job, the name of its handler.
    """

    name: EventName
    job: str | None
    slot: datetime | None
    attempt: int | None
    token: str | None
    runner: str
    at: datetime
    reason: EventReason | None = None
    error: str | None = None
    duration: float | None = None
    handed_over: bool = False
    count: int | None = None
    handler: str | None = None


Listener = Callable[[Event], object]
