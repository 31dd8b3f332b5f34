"""Choose what a screen shows as a job's state: its most urgent problem, or else its phase."""

from datetime import datetime

from leaselib._jobs.definitions.slots import read_schedule
from leaselib._monitoring.outcomes import Outcome, ending_of
from leaselib._monitoring.phases import Phase
from leaselib._monitoring.problems import Status, job_problems
from leaselib._monitoring.reports.display import is_being_cancelled, lease_state
from leaselib._monitoring.views import JobView
from leaselib.schedules import At

_STATUS_OF_ENDING = {
    Outcome.SUCCESS: Status.SUCCESS,
    Outcome.DISCARDED: Status.DISCARDED,
    Outcome.CANCELLED: Status.CANCELLED,
}


def status_of(job: JobView, now: datetime) -> Status:
    """Return the most urgent of a job's problems and its phase. A failure that is being repaired gives way."""
    problems = [problem.status for problem in job_problems(job, now).values() if not problem.is_being_repaired]
    return min([_status_of_phase(job, now), *problems])


def _status_of_phase(job: JobView, now: datetime) -> Status:
    match job._phase:
        case Phase.RUNNING:
            return _status_of_running_job(job, now)
        case Phase.AWAITING_TAKEOVER:
            return Status.AWAITING_TAKEOVER
        case _ if job.queued_reruns:
            return Status.RERUNNING
        case Phase.PAUSED:
            return Status.PAUSED
        case _ if job.removed:
            return Status.REMOVED
        case Phase.HELD:
            return Status.IN_DOUBT
        case Phase.FAILED:
            return Status.FAILED
        case Phase.RETRYING:
            return Status.RETRYING
        case Phase.DISMISSED | Phase.DROPPED:
            return Status.DISMISSED
        case Phase.DISCARDED:
            return Status.DISCARDED
        case Phase.CANCELLED:
            return Status.CANCELLED
        case Phase.FINISHED if job.handler is not None:
            return Status.FINISHED
        case _:
            return _status_between_runs(job)


def _status_of_running_job(job: JobView, now: datetime) -> Status:
    live_runs = [run for run in job.unfinished if lease_state(run, now) == "live"]
    if any(is_being_cancelled(run) for run in live_runs):
        return Status.CANCELLING
    if len(live_runs) < len(job.unfinished):  # Its runs may overlap, and one of them is dead.
        return Status.AWAITING_TAKEOVER
    if job.queued_reruns or any(run.rerun_of for run in job.unfinished):
        return Status.RERUNNING
    return Status.RUNNING


def _status_between_runs(job: JobView) -> Status:
    """Return the outcome of the job's last run, unless that says nothing about the work to come."""
    if job.last is None or job.waiting_one_off or job._phase is Phase.LIMITED:
        return Status.WAITING
    return _STATUS_OF_ENDING.get(ending_of(job.last), Status.WAITING)  # Any other failure has been dismissed.


def describe_outcome(job: JobView, status: Status) -> str | None:
    """Return the label of a job whose last run's own status would mislead, or None. `status` is from `status_of`."""
    match status:
        case Status.FAILED if job.missed:  # A stored job's last slot was lost, as when a one-off exceeds `max_late`.
            return "missed"
        case Status.FAILED if job.last and ending_of(job.last) in (Outcome.CANCELLED, Outcome.INTERRUPTED):
            return ending_of(job.last)
        case Status.WAITING | Status.SUCCESS | Status.DISMISSED if is_cancelled_one_off(job):
            return Status.CANCELLED.label
        case Status.DISMISSED if job._phase is Phase.DROPPED:
            return Phase.DROPPED
        case Status.DISMISSED if job.last is None:
            return "missed, dismissed"
        case Status.WAITING if job._phase is Phase.LIMITED:
            return Phase.LIMITED
        case Status.IN_DOUBT | Status.DISMISSED | Status.DISCARDED | Status.CANCELLED:
            return status.label
        case _:
            return None


def is_cancelled_one_off(job: JobView) -> bool:
    """Return whether `cancel` has withdrawn a one-off in code, by giving it a time before the start of its override."""
    schedule = read_schedule(job.schedule)
    return job.rescheduled is not None and isinstance(schedule, At) and schedule.when < job.rescheduled.since


def is_stored_one_off(job: JobView) -> bool:
    """Return whether a job is a stored job with a single time."""
    return job.handler is not None and isinstance(read_schedule(job.schedule), At)
