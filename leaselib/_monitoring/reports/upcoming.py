"""List the next run of each job in time order.

For each handler, the store has an index named `due`, which lists the handler's stored jobs by due time, or by the end
of a pause if that is later. Jobs in code have no such index, so their records are read and sorted here.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from leaselib._jobs.one_offs.later_tries import waiting_try
from leaselib._leases.metadata import LaterTry
from leaselib._leases.requests import FindJobs, IndexedJob
from leaselib._monitoring import conditions
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.phases import Phase
from leaselib._monitoring.reports.handler_counts import unindexed_waiting_jobs
from leaselib._util.clock import from_ms


class UpcomingRun(NamedTuple):
    """The next run of a job. Only a stored job has a handler. `later_try` is set if an earlier try has failed."""

    at: datetime
    job: str
    handler: str | None
    schedule: str | None
    later_try: LaterTry | None
    phase: Phase


class StalledJob(NamedTuple):
    """A waiting job whose next run has no time, as during a pause without an end."""

    job: str
    schedule: str | None
    phase: Phase


class UpcomingPage(NamedTuple):
    """One page of upcoming runs. `truncated` says that not all jobs in code, or stalled jobs, were considered."""

    runs: list[UpcomingRun]
    has_more: bool
    truncated: bool = False
    stalled: Sequence[StalledJob] = ()


def upcoming_runs(
    listing: JobListing, *, handler: str | None = None, after_ms: int | None = None, offset: int = 0, limit: int = 100
) -> UpcomingPage:
    """Return one page of the runs to come, omitting those that a pause prevents.

    Args:
        listing: The store and its instances.
        handler: List this handler's queue instead, including the jobs that are due or wait for its pause to end.
        after_ms: Omit the jobs whose next run is before this time.
        offset: The number of runs to skip. The cost grows with it.
        limit: The maximum number of runs to return.
    """
    due_query = FindJobs("due", limit=offset + limit + 1)  # One more shows whether another page follows.
    if after_ms is not None:
        due_query = due_query._replace(min_ms=after_ms)
    if handler is None:
        due_query = due_query._replace(min_ms=max(due_query.min_ms, listing.now_ms))
        queries = list(_handler_queries(listing, due_query))
        entries, truncated = _next_runs_of_code_jobs(listing, due_query.min_ms)
    else:
        queries = [due_query._replace(handler=handler)]
        entries, truncated = [], False
    for found in listing.store.send_requests(queries):
        entries += found.jobs
    slot_by_job = {name: time_ms for time_ms, name in sorted(entries)[offset : offset + limit]}
    runs = []
    for job in listing.read(slot_by_job):
        name, phase = job.state.job, listing.phase_of(job.state)
        at = from_ms(slot_by_job[name])
        runs.append(UpcomingRun(at, name, job.handler, job.schedule_text, waiting_try(job.state), phase))
    return UpcomingPage(runs, has_more=len(entries) > offset + limit, truncated=truncated)


def waiting_jobs(listing: JobListing, handler: str, *, offset: int, limit: int) -> UpcomingPage:
    """Return one page of a handler's tab `waiting`: its stalled jobs, and then its queue.

    The page can be short, because the queue also has the recurring jobs that belong to other tabs.
    """
    records, is_capped = unindexed_waiting_jobs(listing, handler)
    names = [record.job for record in records[offset : offset + limit]]
    stalled = [StalledJob(job.state.job, job.schedule_text, listing.phase_of(job.state)) for job in listing.read(names)]
    queue = upcoming_runs(listing, handler=handler, offset=max(0, offset - len(records)), limit=limit - len(names))
    runs = [run for run in queue.runs if run.phase.tab == "waiting"]
    return UpcomingPage(runs, queue.has_more or len(records) > offset + limit, is_capped, stalled)


def _handler_queries(listing: JobListing, due_query: FindJobs) -> Iterator[FindJobs]:
    pauses = listing.fleet.paused_handlers(listing.now_ms)
    for handler in sorted(listing.known_handlers):
        resumes_ms = pauses[handler].until_ms if handler in pauses else listing.now_ms
        if resumes_ms is not None:  # During a pause without an end, none of the handler's jobs has a next run.
            yield due_query._replace(handler=handler, min_ms=max(due_query.min_ms, resumes_ms))


def _next_runs_of_code_jobs(listing: JobListing, min_ms: int) -> tuple[list[IndexedJob], bool]:
    jobs, truncated = listing.sample("code")
    runs = []
    for job in jobs:
        slot_ms = conditions.next_slot_ms(job, listing.now_ms)
        if slot_ms is not None and slot_ms >= min_ms:
            runs.append(IndexedJob(slot_ms, job.state.job))
    return runs, truncated
