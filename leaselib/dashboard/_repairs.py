"""Which jobs the dashboard's repairs read, and how far they have got."""

from __future__ import annotations

from dataclasses import replace
from typing import NamedTuple
from urllib.parse import urlencode

from leaselib._model.requests import FindJobs
from leaselib._monitoring.listing import COUNT_LIMIT, SAMPLE_LIMIT, JobListing
from leaselib._operations.repair.progress import RepairProgress, read_progress
from leaselib._operations.selection import Selection


class RepairScope(NamedTuple):
    """The jobs that a progress page follows. It ignores their errors, because a rerun can fail with another one."""

    job: str = ""
    handler: str = ""
    search: str = ""

    def url(self, calls: int) -> str:
        """Return the address of the page for a repair that has queued this many calls."""
        fields = {"job": self.job, "handler": self.handler, "q": self.search, "calls": calls}
        return f"repair?{urlencode({name: value for name, value in fields.items() if value}, errors='replace')}"

    def selection(self) -> Selection:
        return Selection(
            state="missing",
            names=[self.job] if self.job else None,
            handler=self.handler or None,
            where=lambda state: self.search.casefold() in state.job.casefold(),
        )


class ProgressReport(NamedTuple):
    """The progress of a repair. If `capped` is set, more jobs have queued reruns than were read."""

    progress: RepairProgress
    capped: bool = False


def read_report(listing: JobListing, scope: RepairScope, requested: list[str]) -> ProgressReport:
    """Read the jobs that have run requests. Only once their reruns have ended, look for the work that is left."""
    selection = scope.selection()
    if requested and not scope.job:
        progress = read_progress(listing.store, replace(selection, names=requested[:SAMPLE_LIMIT]), listing.timeout)
        if not progress.is_finished:
            return ProgressReport(progress, capped=len(requested) > SAMPLE_LIMIT)
    return ProgressReport(read_progress(listing.store, within_reach(listing, selection), listing.timeout))


def within_reach(listing: JobListing, selection: Selection) -> Selection:
    """Narrow a search of all jobs to what one request can read, if the store is large.

    This leaves out only the earlier failures of recurring stored jobs that have succeeded since, which no index lists.
    """
    if selection.state != "missing" or selection.names is not None or not listing.count("all").capped:
        return selection
    first = [FindJobs("all"), *(FindJobs("due", handler) for handler in sorted(listing.fleet.handlers))]
    indexed = [FindJobs("code"), FindJobs("failed"), FindJobs("lost"), FindJobs("requested")]
    names = [*listing.candidates(indexed, COUNT_LIMIT), *listing.candidates(first, SAMPLE_LIMIT)]
    return replace(selection, names=names)
