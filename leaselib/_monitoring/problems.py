"""Decide what is wrong with a job, and what to do about it. The CLI, the dashboard and alerts present the result."""

from collections.abc import Iterable, Iterator
from datetime import datetime
from enum import IntEnum, auto
from typing import NamedTuple

from leaselib._jobs.wording import remedies
from leaselib._jobs.wording.remedies import NAME_CONFLICT_ADVICE, SCHEDULE_CONFLICT_ADVICE
from leaselib._leases.metadata import format_skip_count
from leaselib._monitoring.outcomes import Outcome, ending_of
from leaselib._monitoring.phases import Phase
from leaselib._monitoring.rerun_advice import advice_for
from leaselib._monitoring.timeouts import describe_timeouts
from leaselib._monitoring.views import JobView
from leaselib._util.formatting import format_time


class Status(IntEnum):
    """The states of a job, most urgent first. Several can apply at once."""

    UNREADABLE = auto()
    HUNG = auto()
    TIMED_OUT = auto()
    BEHIND_HUNG_CALLS = auto()
    BLOCKED = auto()
    OVERDUE = auto()
    CANNOT_RUN = auto()
    FAILED = auto()
    NEEDS_A_RERUN = auto()
    IN_DOUBT = auto()
    NO_INSTANCE = auto()
    INSTANCES_DISAGREE = auto()
    CANCELLING = auto()
    AWAITING_TAKEOVER = auto()
    RERUNNING = auto()
    RUNNING = auto()
    PAUSED = auto()
    REMOVED = auto()
    RETRYING = auto()
    MISSING_WORK = auto()  # The job's next success will do that work, so it needs no rerun.
    WAITING = auto()
    DISMISSED = auto()
    DISCARDED = auto()
    CANCELLED = auto()
    FINISHED = auto()
    SUCCESS = auto()

    @property
    def label(self) -> str:
        """The name in plain words, such as `timed out`."""
        return Phase.DISMISSED if self is Status.DISMISSED else self.name.lower().replace("_", " ")

    @property
    def needs_operator(self) -> bool:
        """Whether an operator has to do something."""
        return self <= Status.INSTANCES_DISAGREE

    @property
    def may_need_restart(self) -> bool:
        """Whether the remedy is a restart, so that the operator must also learn what follows one."""
        return self in (Status.HUNG, Status.TIMED_OUT, Status.BEHIND_HUNG_CALLS, Status.BLOCKED)


class Problem(NamedTuple):
    """One thing that is wrong with a job, or with the fleet.

    Attributes:
        status: Its kind.
        summary: What is wrong. It is empty for a job's failed and missing work, whose runs and slots are shown instead.
        remedy: Sentences that say what to do, or else give the likely cause.
        since: The first slot that the problem has kept from starting.
        is_being_repaired: Whether a queued or running call may yet end the problem.
        job: The only job that has this problem of the fleet. It is the subject of `summary`, as in `sync is hung`.
    """

    status: Status
    summary: str = ""
    remedy: str = ""
    since: datetime | None = None
    is_being_repaired: bool = False
    job: str | None = None


def job_problems(job: JobView, now: datetime, *, details: bool = True) -> dict[Status, Problem]:
    """Return a job's problems, most urgent first. Without `details`, omit texts that could reveal its arguments."""
    if job.error:
        problems = [Problem(Status.UNREADABLE, "cannot read this job's records", job.error if details else "")]
    else:
        problems = [
            *_stuck_calls(job, now),
            *_failures_to_start(job, details=details),
            *_missing_work(job, now),
            *_deployment_problems(job, now),
        ]
    return {problem.status: problem for problem in sorted(problems, key=lambda problem: problem.status)}


def last_run_was_cancelled(job: JobView) -> bool:
    """Return whether an operator has ended the job's latest run."""
    return job.last is not None and ending_of(job.last) is Outcome.CANCELLED


def advise_on_stuck_runs(jobs: Iterable[JobView]) -> str:
    """Name the instances of the jobs' unfinished runs, and say what to do if those runs are stuck."""
    runners = sorted({run.runner for job in jobs for run in job.unfinished})
    return f"The run is on {' or '.join(runners)}. {remedies.STUCK_RUN}" if runners else remedies.STUCK_RUN


def _stuck_calls(job: JobView, now: datetime) -> Iterator[Problem]:
    if job.unfinished and job.versions and not job.has_instance:
        return  # Its instances are gone, so no call is left to wait for, and `_deployment_problems` has the cause.
    # `hung_calls_on` lists the instances on which a call of this job is hung. `hung_on` lists those that no longer
    # start the job because of too many hung calls. For a stored job, these can be calls of its handler's other jobs.
    has_hung_call = job.hung_calls_on or (job.hung_on and job.handler is None)
    if job.hung_calls_on or job.hung_on:
        summary = f"a call is hung on {', '.join(job.hung_calls_on)}"
        if job.hung_on:
            calls = "too many calls" if has_hung_call else "other jobs' calls"
            summary = f"cannot start on {', '.join(job.hung_on)}, where {calls} are hung"
        restart = remedies.advise_ending_hung_calls([*job.hung_calls_on, *job.hung_on])
        yield Problem(Status.HUNG if has_hung_call else Status.BEHIND_HUNG_CALLS, summary, restart)
    if not has_hung_call and any(describe_timeouts(job, run, now) for run in job.unfinished):
        yield Problem(Status.TIMED_OUT, "a run has exceeded max_runtime", advise_on_stuck_runs([job]))
    if job.blocked_since:
        yield Problem(Status.BLOCKED, "blocked by an unfinished run", advise_on_stuck_runs([job]), job.blocked_since)


def _failures_to_start(job: JobView, *, details: bool) -> Iterator[Problem]:
    cause = job.overdue_cause or ""
    if job.unrunnable and not details:
        cause = "An instance with this handler cannot run this job."
    if job.overdue_since:
        yield Problem(Status.OVERDUE, "overdue", cause, job.overdue_since)
    is_quoted_by_cause = job.unrunnable and job.unrunnable in (job.overdue_cause or "")
    if job.unrunnable and not is_quoted_by_cause:
        reason = f": {job.unrunnable}" if details else ""
        yield Problem(Status.CANNOT_RUN, f"an instance cannot run it{reason}")


def _missing_work(job: JobView, now: datetime) -> Iterator[Problem]:
    if job.failed and not job.removed:
        has_call_to_come = bool(job.queued_reruns or job.unfinished)
        yield Problem(Status.FAILED, is_being_repaired=has_call_to_come and not job.needs_rerun)
    if job._hold or job._slots_in_doubt:
        yield Problem(Status.IN_DOUBT, _describe_doubt(job), remedies.advise_review())
    if job.needs_rerun:
        yield Problem(Status.NEEDS_A_RERUN if advice_for(job, now) == "rerun" else Status.MISSING_WORK)


def _describe_doubt(job: JobView) -> str:
    count = job._slots_in_doubt
    slots = "1 slot is" if count == 1 else f"{format_skip_count(count)} slots are"
    if not job._hold:
        return f"{slots} in doubt after a restore or a loss of data"
    return "waits for a review after a restore or a loss of data" + (f", and {slots} in doubt" if count else "")


def _deployment_problems(job: JobView, now: datetime) -> Iterator[Problem]:
    is_switched_off = job.finished or job.removed or job.paused
    if job.versions and not job.has_instance and not is_switched_off:
        if job.handler is None:
            last_seen = max(definition.until for definition in job.versions)
            subject = f"this job; last seen {format_time(last_seen, now)}"
        else:
            subject = f"the handler {job.handler}"
        yield Problem(Status.NO_INSTANCE, f"no running instance has {subject}", remedies.NO_INSTANCE)
    if job.definitions_differ:
        running = [version for version in job.versions if version.alive]
        has_one_function = len({version.function for version in running}) == 1
        schedules_differ = len({version.schedule for version in running}) > 1
        advice = SCHEDULE_CONFLICT_ADVICE if has_one_function and schedules_differ else NAME_CONFLICT_ADVICE
        yield Problem(Status.INSTANCES_DISAGREE, "job definitions differ", f"{remedies.DISAGREEMENT} {advice}")
