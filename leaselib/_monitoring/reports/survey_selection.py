"""Choose the jobs for a *survey*: the limited set that is read for `status` and the dashboard's first page.

The module `survey` calls these functions, and has the caches. In a store that is too large to read in full:

1. `select_flagged` chooses among the jobs with a *flag*, which is a filter such as `failed`, `paused` or `running`.
   If a flag has too many jobs, `interleave_kinds` keeps a frequent problem from hiding a rare one.
2. `list_waiting_jobs` finds each handler's next jobs, so that a healthy handler gets a row too. These jobs and the jobs
   in code form the *roster*, which is read whatever the jobs' states are. `handlers_to_omit` keeps it small.
3. `jobs_to_watch` chooses the jobs that the next survey reads again even if their flags have not changed.
"""

from collections import defaultdict
from collections.abc import Hashable, Mapping
from datetime import datetime
from typing import NamedTuple

from leaselib._leases.records import JobState
from leaselib._leases.requests import FindJobs
from leaselib._monitoring.listing import SAMPLE_LIMIT, Counts, JobCount, JobFilter, JobListing
from leaselib._monitoring.reports.summary import BACKLOG_AGE, MAX_ROWS_PER_HANDLER, Survey, summarize
from leaselib._monitoring.views import JobView
from leaselib._util.clock import from_ms, to_ms

MAX_WATCHED_JOBS = 25
"""How many jobs `jobs_to_watch` returns at most.

Each survey rereads `READS_PER_REFRESH` cached jobs, the watched ones first. This is lower, so others are read too.
"""
WAITING_COUNT_LIMIT = 1_000


class Flagged(NamedTuple):
    """The flagged jobs to read. The handler None stands for the jobs in code.

    Attributes:
        flags_by_job: Each job's flags, with the record that was read for each.
        handlers: The handlers of these jobs.
        capped_handlers: The handlers that may have further flagged jobs.
    """

    flags_by_job: dict[str, list[tuple[JobFilter, JobState]]]
    handlers: set[str | None]
    capped_handlers: set[str | None]


def select_flagged(samples: dict[JobFilter, list[JobState]], counts: Counts) -> Flagged:
    """Return the flags of the sampled jobs."""
    flagged = Flagged(defaultdict(list), set(), set())
    for flag, states in samples.items():
        for state in states:
            flagged.flags_by_job[state.job].append((flag, state))
        handlers = {state.facts.handler for state in states}
        if counts[flag].capped or len(states) >= SAMPLE_LIMIT:
            flagged.capped_handlers.update(handlers)
        flagged.handlers.update(handlers)
    return flagged


def interleave_kinds(kinds: Mapping[str, Hashable], limit: int) -> list[str]:
    """Return up to `limit` jobs, given the kind of each: the first job of every kind, then the second, and so on."""
    by_kind = defaultdict(list)
    for name, kind in kinds.items():
        by_kind[kind].append(name)
    positions = {name: position for names in by_kind.values() for position, name in enumerate(names)}
    return sorted(kinds, key=positions.__getitem__)[:limit]


def handlers_to_omit(listing: JobListing, handlers: set[str], flagged: set[str], limit: int) -> set[str]:
    """Return the handlers that a screen with `limit` rows for handlers has no room for, and that show no problem."""
    if len(handlers) <= limit:
        return set()
    with_waiting_jobs = set(listing.handlers_with_waiting_jobs)
    long_due = FindJobs("handlers", max_ms=to_ms(from_ms(listing.now_ms) - BACKLOG_AGE))
    with_backlog = set(listing.candidates([long_due], len(handlers)))
    ranked = sorted(handlers, key=lambda name: (name not in with_backlog, name not in with_waiting_jobs, name))
    surplus = set(ranked[limit:]) - flagged
    served = {name for instance in listing.fleet.running for name in instance.handlers}
    # A job that cannot run has no flag until it is overdue, so look at the jobs that are nearest to that.
    nearest = listing.scan_records(listing.candidates([FindJobs("overdue")], MAX_WATCHED_JOBS))
    with_unrunnable_jobs = {record.facts.handler for record in nearest if record.facts.unrunnable_cause}
    return surplus - (with_waiting_jobs - served) - with_unrunnable_jobs - listing.fleet.handlers_with_failed_tries


class WaitingJobs(NamedTuple):
    """Each handler's next jobs, and the number of waiting jobs of each handler that has more."""

    names: list[str]
    backlogs: dict[str, JobCount]
    has_due_backlog: bool


def list_waiting_jobs(listing: JobListing, handlers: list[str]) -> WaitingJobs:
    """Read the beginning of each handler's index `due`."""
    query = FindJobs("due", limit=MAX_ROWS_PER_HANDLER, count_limit=WAITING_COUNT_LIMIT + 1)
    names = []
    backlogs = {}
    has_due_backlog = False
    for handler, found in listing.find_by_handler(handlers, query).items():
        if found.total > MAX_ROWS_PER_HANDLER:
            backlogs[handler] = JobCount.up_to(found.total, WAITING_COUNT_LIMIT)
            has_due_backlog |= any(entry.time_ms <= listing.now_ms for entry in found.jobs)
        names += [entry.job for entry in found.jobs]
    return WaitingJobs(names, backlogs, has_due_backlog)


def jobs_to_watch(survey: Survey, now: datetime) -> list[str]:
    """Return up to `MAX_WATCHED_JOBS` jobs that the next survey should read again.

    The summary shows some jobs in their own rows, and combines the others into one row per handler. The jobs with their
    own rows come first, because they are on the screen. Those that are likely to change soon follow. A job that does
    not fit is normally still read again when it gets or loses a flag, such as `running`.
    """
    names = [row.name for row in summarize(survey, now, folds_one_offs=True) if isinstance(row, JobView)]
    for job in survey.jobs:
        is_due = job.next is not None and job.next <= now
        awaits_repair = not job.failed and (job.needs_rerun or job.queued_reruns)
        if is_due or job.unfinished or awaits_repair:
            names.append(job.name)
    return names[:MAX_WATCHED_JOBS]
