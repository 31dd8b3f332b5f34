"""Reads the state of an alert's jobs just before the alert is sent.

The rate limit can delay an alert for an hour, and its jobs may have recovered or been repaired by then.
"""

from datetime import datetime
from itertools import islice
from typing import Any, NamedTuple

from leaselib._engine.runtime.notifications.alerts.ledger import MAX_JOBS, Alert
from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.pauses.entries import PausesByHandler
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.records import JobState
from leaselib._leases.requests import FindJobs, ListEntries, Ping, Request
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._leases.views import Run
from leaselib._monitoring.overview import read_views
from leaselib._monitoring.problems import Status, job_problems
from leaselib._monitoring.views import JobView
from leaselib._operations.storage import walk_index
from leaselib._util.clock import to_ms
from leaselib.errors import StoreError
from leaselib.stores import Store

MAX_SEARCHED_JOBS = 500
_MISSING_WORK = {Status.NEEDS_A_RERUN, Status.MISSING_WORK}
_REPORTED_PROBLEMS = {
    "overdue": {Status.OVERDUE},
    "blocked": {Status.BLOCKED},
    "skip": _MISSING_WORK,
    "hang": {Status.HUNG},
}
"""The problems that each kind of alert reports. The other kinds report `_FAILED_WORK`."""
_FAILED_WORK = {Status.FAILED, Status.HUNG, *_MISSING_WORK}


class RemainingProblem(NamedTuple):
    """What remains of an alert's problem.

    Attributes:
        affected_jobs: The jobs that still have the problem.
        needs_rerun: Whether a repair would rerun work of one of the alert's jobs.
        hung_instances: The instances on which a call of one of the alert's jobs is hung.
        other_failure: A failed run of another affected job, if the alert should describe that run. An alert normally
            describes the failure of its latest job, but that job may have recovered or may be trying again.
    """

    affected_jobs: tuple[str, ...]
    needs_rerun: bool = True
    hung_instances: tuple[str, ...] = ()
    other_failure: Run | None = None


def examine(store: Store, alert: Alert) -> RemainingProblem:
    """Return what remains of the problem of an alert that names jobs. If the store fails, assume that all remains."""
    try:
        findings = _examine_jobs(store, alert, list(alert.jobs))
        # An alert keeps only its latest `MAX_JOBS` jobs. If none of them needs a rerun, an earlier one still may, so
        # search the failed jobs of the handler. For stored jobs, the alert's topic names it, except in a summary.
        may_have_forgotten_jobs = alert.kind == "failed" and len(alert.jobs) == MAX_JOBS
        if may_have_forgotten_jobs and not findings.needs_rerun:
            failed_jobs = _failed_jobs_of_handler(store, alert.topic)
            if failed_jobs:
                findings = _examine_jobs(store, alert, failed_jobs)
    except StoreError:
        return RemainingProblem(alert.jobs)
    return findings


def _examine_jobs(store: Store, alert: Alert, jobs: list[str]) -> RemainingProblem:
    fleet, now = _read_fleet_and_time(store)
    hung = {job for job, _ in fleet.hung_calls()}
    affected = []
    needs_rerun = False
    hung_instances: set[str] = set()
    for view in read_views(store._bind(REQUEST_TIMEOUT_S), jobs, fleet, now, with_failed_slots=True):
        problems = set(job_problems(view, now))
        if view.name in hung:  # A view omits the calls of an instance that has gone silent, but may only be stalled.
            problems.add(Status.HUNG)
        if _remains(alert.kind, view, problems):
            affected.append(view)
        # A repair may also include the work of a hung call, once the instance with that call has been restarted.
        if problems & {Status.UNREADABLE, Status.HUNG, *_MISSING_WORK}:
            needs_rerun = True
        hung_instances.update(view.hung_calls_on)
    return RemainingProblem(
        affected_jobs=tuple(view.name for view in affected),
        needs_rerun=needs_rerun,
        hung_instances=tuple(sorted(hung_instances)),
        other_failure=_read_other_failure(store, alert, affected) if alert.kind == "failed" else None,
    )


def _read_fleet_and_time(store: Store) -> tuple[Fleet, datetime]:
    """Read both in one round trip, because the other alerts are waiting."""
    requests: list[Request[Any]] = [ListEntries(EntryKind.INSTANCES), ListEntries(EntryKind.HANDLER_PAUSES), Ping()]
    reports, pauses, pong = store.send_requests(requests, REQUEST_TIMEOUT_S)
    instances = store._bind(REQUEST_TIMEOUT_S).instances_of(reports, to_ms(pong.now))
    return Fleet(instances, PausesByHandler(pauses)), pong.now


def _read_other_failure(store: Store, alert: Alert, affected: list[JobView]) -> Run | None:
    """Return the failure to describe in place of the alert's own. The jobs that need an operator come first."""
    candidates = [view for view in affected if view.needs_rerun] or affected
    if any(view.name == alert.jobs[-1] for view in candidates):
        return None
    for view in reversed(candidates):
        run = store.get(view.name, view.failures[0], timeout=REQUEST_TIMEOUT_S) if view.failures else None
        if run is not None and run.status == "failed":
            return run
    return None


def _failed_jobs_of_handler(store: Store, handler: str) -> list[str]:
    entries = islice(walk_index(store._bind(REQUEST_TIMEOUT_S), FindJobs("failed")), MAX_SEARCHED_JOBS)
    jobs = []
    for name, state in store.job_states([entry.job for entry in entries], 0, REQUEST_TIMEOUT_S).items():
        if isinstance(state, JobState) and state.facts.handler == handler:
            jobs.append(name)
    return jobs[:MAX_JOBS]


def _remains(kind: str, job: JobView, problems: set[Status]) -> bool:
    """Return whether a job still has the problem that an alert of this kind reports."""
    if kind == "returned":
        # A call has finished after it lost its run. Report that even if the slot has been repaired meanwhile, because
        # the work may then have been done twice.
        return True
    if Status.UNREADABLE in problems:  # Nothing else is known about the job.
        return True
    if kind == "failing" and (job.next_try or job.unfinished):
        return True
    return not job.removed and bool(problems & _REPORTED_PROBLEMS.get(kind, _FAILED_WORK))
