"""List the running or the finished jobs of one handler. No index has them by handler, so jobs have to be read."""

from __future__ import annotations

from itertools import islice
from typing import Literal

from leaselib._model.requests import FindJobs
from leaselib._monitoring.listing import MAX_SEARCHED_NAMES, MAX_VERIFIED_JOBS, JobListing, JobPage

HandlerJobState = Literal["running", "finished"]


def handler_jobs(
    listing: JobListing, handler: str, state: HandlerJobState, *, search: str, offset: int, limit: int
) -> JobPage:
    """Return one page of the jobs whose names contain `search`, ignoring case. Finished jobs come newest first."""
    wants_running = state == "running"
    query = FindJobs("running" if wants_running else "expires")
    indexed = list(listing.candidates([query], MAX_SEARCHED_NAMES))
    if not wants_running:
        indexed.reverse()
    term = search.casefold()
    names = [name for name in indexed if term in name.casefold()]
    if len(names) > MAX_VERIFIED_JOBS:  # Not all can be read, so begin with those that are named after the handler.
        names.sort(key=lambda name: handler not in name)

    jobs = listing.read(names[:MAX_VERIFIED_JOBS])
    # A one-off gets its expiry as its run starts, so it is in both indexes until that run ends.
    matches = (job for job in jobs if job.handler == handler and bool(job.state.unfinished) == wants_running)
    page = [job.state.job for job in islice(matches, offset, offset + limit + 1)]
    has_more = len(page) > limit
    has_unread_jobs = len(names) > MAX_VERIFIED_JOBS and not has_more
    return JobPage(page[:limit], has_more, truncated=has_unread_jobs or len(indexed) == MAX_SEARCHED_NAMES)
