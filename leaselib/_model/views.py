"""The values that the public API returns."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from leaselib._model.enums import (
    Reason,
    Status,
)


@dataclass(frozen=True, slots=True)
class Attempt:
    """One execution of a run. Instants are aware UTC datetimes on the store's clock.

    `outcome` is None while it runs, then `success`, `failed`, `interrupted`, `expired` (the lease ran out and another
    attempt began) or `handed-over`. For `expired`, `ended_at` is the lease's end.
    """

    number: int
    runner: str
    started_at: datetime
    ended_at: datetime | None
    outcome: str | None


@dataclass(frozen=True, slots=True)
class Run:
    """A run of a job, as the store recorded it. Instants are aware UTC datetimes on the store's clock.

    `attempt`, `token`, `runner`, `fence`, `reason` and `started_at` are the latest attempt's. `lease` is in seconds.
    `attempts` lists the latest 20 or so ended attempts and the current one, oldest first.
    An `interrupted` run says in `error` why: `max_attempts` or `superseded`; a `running` one who has cancelled it.
    Of a run that has ended, `progress` is what its handler told last (done, total, text, when in milliseconds since
    1970), and `result` what it returned, if that was a small JSON value.
    """

    job: str
    slot: datetime
    status: Status
    attempt: int
    handovers: int
    token: str
    runner: str
    fence: int
    lease: float
    lease_end: datetime
    released: bool
    reason: Reason
    started_at: datetime
    ended_at: datetime | None
    error: str | None
    checkpoint: Any
    attempts: tuple[Attempt, ...]
    progress: Any = None
    result: Any = None


@dataclass(frozen=True, slots=True)
class Skip:
    """The latest slot of a job that was asked for in vain: why, and how many such slots there were in a row."""

    slot: datetime
    reason: str
    count: int


@dataclass(frozen=True, slots=True)
class Override:
    """What somebody has set for a job: a pause, or another schedule.

    Attributes:
        since: when it was set.
        by: by whom.
        why: the reason given.
        until: when the pause ends by itself.
        schedule: the schedule that holds instead of the programs' own.
    """

    since: datetime
    by: str
    why: str = ""
    until: datetime | None = None
    schedule: str | None = None


@dataclass(frozen=True, slots=True)
class JobStatus:
    """How a job is, as its store knows it; for this no instance has to run.

    Attributes:
        job: its name.
        last: the newest run.
        unfinished: the runs that are `running`, whether their leases are live or not; oldest slot first.
        counts: how many of the newest 100 runs have each status.
        skipped: the latest slot that was refused, if one was since the job exists.
        paused: by whom the job is paused, if it is.
        rescheduled: who has set another schedule, if one holds.
        error: why what is stored of the job can't be read; then the rest is empty.
    """

    job: str
    last: Run | None = None
    unfinished: tuple[Run, ...] = ()
    counts: Mapping[str, int] = field(default_factory=dict)
    skipped: Skip | None = None
    error: str | None = None
    paused: Override | None = None
    rescheduled: Override | None = None
