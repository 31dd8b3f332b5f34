"""Summarize the one-offs that wait for a later try, for the screens of handlers and failures."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from leaselib._jobs.one_offs.later_tries import waiting_try
from leaselib._leases.records import JobState
from leaselib._monitoring.conditions import is_paused
from leaselib._monitoring.failures import FailureGroup, group_by_cause, read_failure
from leaselib._monitoring.listing import JobCount, JobListing
from leaselib._monitoring.reports.display import describe_tries
from leaselib._monitoring.try_search import SCREEN_LIMIT, find_tries, may_have_more


class TriesByError(NamedTuple):
    """The waiting tries, grouped like failed jobs.

    `progress` has a text such as `waiting for try 2 of 5` under each group's key, and `read_ms` is when the search
    began. `FoundTries` explains the rest.
    """

    groups: list[FailureGroup]
    capped_handlers: set[str]
    searched: int
    progress: Mapping[str, str] = {}
    has_paused_jobs: bool = False
    read_ms: int = 0


class HandlerTries(NamedTuple):
    """A text such as `3 waiting for try 2 of 5`, and the name and last error of the job that is due first."""

    text: str
    job: str
    error: str
    has_paused_jobs: bool = False

    def describe(self, *, with_error: bool = True) -> str:
        """Return all of it in one line."""
        return f"{self.text}; last error of {self.job}: {self.error}" if with_error else self.text


def tries_by_error(listing: JobListing, handler: str | None = None) -> TriesByError:
    """Return the tries of one handler, or of all."""
    found = find_tries(listing, handler, SCREEN_LIMIT)
    groups = group_by_cause(listing, found.jobs)
    states = {job.state.job: job.state for job in found.jobs}
    progress = {group.key: _describe_progress(states[name] for name in group.jobs) for group in groups}
    has_paused_jobs = any(is_paused(job, listing.now_ms) for job in found.jobs)
    return TriesByError(groups, found.capped_handlers, found.searched, progress, has_paused_jobs, listing.now_ms)


def tries_by_handler(listing: JobListing, handler: str | None = None) -> dict[str, HandlerTries]:
    """Return a line for each handler that has tries among its next jobs, or that keeps failing."""
    found = find_tries(listing, handler, limit=0)
    states = defaultdict(list)
    for job in found.jobs:
        states[str(job.handler)].append(job.state)
    with_paused_jobs = {job.handler for job in found.jobs if is_paused(job, listing.now_ms)}
    lines = {}
    for name, waiting in sorted(states.items()):
        count = JobCount(len(waiting), capped=may_have_more(found.capped_handlers, name))
        first = min(waiting, key=lambda state: state.facts.due_ms or 0)
        error = read_failure(listing.store, first).error
        lines[name] = HandlerTries(f"{count} {_describe_progress(waiting)}", first.job, error, name in with_paused_jobs)
    return lines


def _describe_progress(states: Iterable[JobState]) -> str:
    return describe_tries((later.number, later.tries) for later in map(waiting_try, states) if later is not None)
