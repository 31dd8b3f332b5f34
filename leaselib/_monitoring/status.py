"""Reduce everything that is known about a job to its one most urgent state."""

from __future__ import annotations

from datetime import datetime
from enum import IntEnum, auto

from leaselib._model.slots import read_schedule
from leaselib._monitoring.display import is_being_cancelled, lease_state
from leaselib._monitoring.rerun_advice import advice_for
from leaselib._monitoring.timeouts import describe_timeouts
from leaselib._monitoring.views import JobView
from leaselib.schedules import At


class Status(IntEnum):
    """The states of a job, most urgent first. `status_of` tests them in this order, and pages sort by it."""

    UNREADABLE = auto()
    HUNG = auto()
    TIMED_OUT = auto()
    BEHIND_HUNG_CALLS = auto()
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
    RETRYING = auto()
    WAITING = auto()
    FINISHED = auto()
    OK = auto()

    @property
    def label(self) -> str:
        """The name in plain words, such as `timed out`."""
        return self.name.lower().replace("_", " ")

    @property
    def is_problem(self) -> bool:
        """Whether an operator has to do something."""
        return self <= Status.DISAGREEMENT


def status_of(job: JobView, now: datetime) -> Status:
    """Return the most urgent of a job's states."""
    problem = _problem_of(job, now)
    if problem is not None:
        return problem
    if job.unfinished or job.queued_reruns:
        return _status_of_active_job(job, now)
    return _status_of_idle_job(job)


def _problem_of(job: JobView, now: datetime) -> Status | None:
    """Return the most urgent state about which an operator has to do something, if there is one."""
    if job.error:
        return Status.UNREADABLE
    if has_hung_call(job):
        return Status.HUNG
    if any(describe_timeouts(job, run, now) for run in job.unfinished):
        return Status.TIMED_OUT
    if job.hung_on:
        return Status.BEHIND_HUNG_CALLS
    if job.blocked_since:
        return Status.BLOCKED
    if job.overdue_since:
        return Status.OVERDUE

    # A failed job needs no operator if a run is queued or running, unless further slots still need a rerun.
    is_being_repaired = bool(job.queued_reruns or job.unfinished) and not job.needs_rerun
    if job.failed and not is_being_repaired and not job.removed:
        return Status.FAILED
    if advice_for(job, now) == "rerun":
        return Status.NEEDS_RERUN

    is_switched_off = job.finished or job.removed or job.paused
    if job.versions and not is_switched_off and not job.has_instance:
        return Status.NO_INSTANCE
    if job.definitions_differ:
        return Status.DISAGREEMENT
    return None


def _status_of_active_job(job: JobView, now: datetime) -> Status:
    """Return the state of a job that has no problem, and has an unfinished run or a queued rerun."""
    live_runs = [run for run in job.unfinished if lease_state(run, now) == "live"]
    if any(is_being_cancelled(run) for run in live_runs):
        return Status.CANCELLING
    if len(live_runs) < len(job.unfinished):
        return Status.AWAITING_TAKEOVER
    if job.queued_reruns or any(run.rerun_of for run in job.unfinished):
        return Status.RERUNNING
    return Status.RUNNING


def _status_of_idle_job(job: JobView) -> Status:
    if job.paused:
        return Status.PAUSED
    if job.removed:
        return Status.REMOVED
    if job.next_try:
        return Status.RETRYING
    if job.waiting_one_off:
        return Status.WAITING
    if job.finished:
        return Status.FINISHED
    if job.last is None:  # It has yet to run for the first time.
        return Status.WAITING
    return Status.OK


def has_hung_call(job: JobView) -> bool:
    """Return whether a job's own call is hung.

    `hung_on` counts only for a job in code. A stored job also has it set if other jobs of its handler are hung.
    """
    return bool(job.hung_calls_on or (job.hung_on and job.handler is None))


def is_stored_one_off(job: JobView) -> bool:
    """Return whether a job is a stored job with a single time."""
    return job.handler is not None and isinstance(read_schedule(job.schedule), At)
