"""Reduce everything that is known about a job to its one most urgent state."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from enum import IntEnum, auto

from leaselib._model.slots import read_schedule
from leaselib._monitoring.display import is_being_cancelled, lease_state
from leaselib._monitoring.timeouts import describe_timeouts
from leaselib._monitoring.views import JobView
from leaselib.schedules import At


class Status(IntEnum):
    """The states of a job, most urgent first."""

    UNREADABLE = auto()
    HUNG = auto()
    TIMED_OUT = auto()
    BLOCKED = auto()
    OVERDUE = auto()
    FAILED = auto()
    NEEDS_RERUN = auto()
    NO_INSTANCE = auto()
    DISAGREEMENT = auto()
    CANCELLING = auto()
    AWAITING_TAKEOVER = auto()
    RERUNNING = auto()
    RUNNING = auto()
    PAUSED = auto()
    REMOVED = auto()
    WAITING = auto()
    FINISHED = auto()
    OK = auto()

    @property
    def is_problem(self) -> bool:
        """Whether an operator has to do something."""
        return self <= Status.DISAGREEMENT


def status_of(job: JobView, now: datetime) -> Status:
    """Return the most urgent of a job's states."""
    return next(_statuses(job, now), Status.OK)


def _statuses(job: JobView, now: datetime) -> Iterator[Status]:
    is_in_hand = bool(job.queued_reruns or job.unfinished) and not job.needs_rerun
    is_expected_to_run = bool(job.versions) and not (job.finished or job.removed or job.paused)
    applies = {
        Status.UNREADABLE: job.error,
        Status.HUNG: job.hung_calls_on or job.hung_on,
        Status.TIMED_OUT: any(describe_timeouts(job, run, now) for run in job.unfinished),
        Status.BLOCKED: job.blocked_since,
        Status.OVERDUE: job.overdue_since,
        Status.FAILED: job.failed and not is_in_hand and not job.removed,
        Status.NEEDS_RERUN: job.needs_rerun,
        Status.NO_INSTANCE: is_expected_to_run and not job.has_instance,
        Status.DISAGREEMENT: job.definitions_differ,
        Status.CANCELLING: any(is_being_cancelled(run) and lease_state(run, now) == "live" for run in job.unfinished),
        Status.AWAITING_TAKEOVER: any(lease_state(run, now) != "live" for run in job.unfinished),
        Status.RERUNNING: job.queued_reruns or any(run.rerun_of for run in job.unfinished),
        Status.RUNNING: job.unfinished,
        Status.PAUSED: job.paused,
        Status.REMOVED: job.removed,
        Status.WAITING: job.waiting_one_off or (job.last is None and not job.finished),
        Status.FINISHED: job.finished,
    }
    return (status for status in Status if applies.get(status))


def is_stored_one_off(job: JobView) -> bool:
    """Return whether a job is a stored job with a single time."""
    return job.handler is not None and isinstance(read_schedule(job.schedule), At)
