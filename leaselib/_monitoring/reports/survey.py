"""Read the jobs for the summary that `status` and the dashboard's first page show, at a bounded cost.

A survey reads two sets of jobs:

- The *roster* has the jobs that are read whatever their state. In a store with up to `SAMPLE_LIMIT` jobs, it has all of
  them. In a larger store, it has up to that many jobs in code, and each handler's next jobs. A store also counts as
  larger if the arguments and results of its jobs exceed `LARGE_VALUE_BUDGET`.
- The *flagged* jobs are those that an index or an instance shows to be in trouble, paused or running. A *flag* is the
  name of such a filter, for example `failed`. Here `lost` also covers the stored jobs with failed slots.

The first survey reads all of these jobs. Later ones read those whose flags have changed, and a few others.
`survey_selection` chooses the jobs. This module has three caches: `_FlagSampler` for the records of flagged jobs,
`_RosterCache` for the roster's names, and a `RollingCache` for the view of each job.
"""

import math
import sys
from collections.abc import Collection
from datetime import datetime
from typing import NamedTuple

from leaselib._leases.formats.restores import LastRestore
from leaselib._leases.metadata import Pause
from leaselib._leases.records import JobState
from leaselib._leases.requests import FindJobs
from leaselib._monitoring.failed_slots import find_failed_slots
from leaselib._monitoring.failures import cause_key, read_failed_jobs
from leaselib._monitoring.large_values import TooMuchToRead
from leaselib._monitoring.listing import SAMPLE_LIMIT, Counts, JobCount, JobFilter, JobListing
from leaselib._monitoring.overview import read_views
from leaselib._monitoring.reports.rolling_cache import READS_PER_REFRESH, RollingCache
from leaselib._monitoring.reports.summary import Survey
from leaselib._monitoring.reports.survey_selection import (
    Flagged,
    handlers_to_omit,
    interleave_kinds,
    jobs_to_watch,
    list_waiting_jobs,
    select_flagged,
)
from leaselib._monitoring.views import JobView
from leaselib._util import clock

FLAGS_READ_BY_COUNTING: tuple[JobFilter, ...] = ("hung", "blocked", "overdue", "running")
"""Each survey reads the jobs with these flags anew. That costs little, because the `JobListing` has usually read them
already in order to count them, and remembers them."""
ROSTER_TTL_MS = 5_000
LARGE_VALUE_BUDGET = 8_000_000
"""How many characters of large values are worth reading in order to see every job."""
OVER_BUDGET_TTL_MS = 300_000


class _FleetState(NamedTuple):
    """The facts that can change the state of many jobs at once, so that a change invalidates all cached views.

    `programs` says which jobs the running instances can run. Each item is a pair: an instance's group, which identifies
    its set of jobs in code, and the names of its handlers.
    """

    programs: set[tuple[str | None, Collection[str]]]
    handler_pauses: dict[str, Pause]
    last_restore: LastRestore | None


class _RosterBasis(NamedTuple):
    """The key of the cached roster, which is outdated if any value changes. Getting these values costs no reads."""

    is_complete: bool
    total: JobCount
    paused: JobCount
    handlers: Collection[str]


class _Roster(NamedTuple):
    """The jobs to read whatever their state, and what was learned while listing them.

    Attributes:
        backlogs: The number of waiting jobs, for each handler that has more of them than `names` includes.
        handlers: The known handlers, except those in `omitted_handlers`, whose waiting jobs were not listed.
        may_omit_failed_slots: Whether a job that is neither in `names` nor flagged may have failed slots.
    """

    names: list[str]
    backlogs: dict[str, JobCount]
    handlers: Collection[str]
    basis: _RosterBasis | None
    expires_ms: int
    may_omit_failed_slots: bool = False
    omitted_handlers: Collection[str] = ()


class _ReadJob(NamedTuple):
    """A job's view, and its time in the index `overdue` just before the view was read."""

    view: JobView
    indexed_ms: int | None


class Surveyor:
    """Takes surveys of one store. Threads can share it, because each cache replaces its content whole.

    A job's view is cached until the job's flags or the `_FleetState` change. The `RollingCache` also rereads a few jobs
    in each survey. It begins with the *watched* jobs: those that are on the screen, or are likely to change soon.
    A one-off can run between two surveys without ever having a flag, so it is also read when it moves in an index.

    A screen that shows only `max_handlers` passes that number, and then gets only the further ones that have a problem.
    """

    def __init__(self, max_handlers: int = sys.maxsize) -> None:
        self._flags = _FlagSampler()
        self._roster = _RosterCache(max_handlers)
        self._views: RollingCache[_ReadJob] = RollingCache()
        self._watched: list[str] = []
        self._fleet_state = _FleetState(set(), {}, None)
        self._over_budget_until_ms = 0

    @property
    def is_over_budget(self) -> bool:
        """Whether a recent survey has found that the jobs' large values exceed `LARGE_VALUE_BUDGET`."""
        return clock.SYSTEM.boot_ms() < self._over_budget_until_ms

    def take(self, listing: JobListing, counts: Counts, now: datetime) -> Survey:
        """Return the current survey. `counts` are those of the listing."""
        if counts["all"].value <= SAMPLE_LIMIT and not self.is_over_budget:
            try:
                return self._take(listing, counts, now, is_complete=True)
            except TooMuchToRead:
                self._over_budget_until_ms = clock.SYSTEM.boot_ms() + OVER_BUDGET_TTL_MS
        return self._take(listing, counts, now, is_complete=False)

    def _take(self, listing: JobListing, counts: Counts, now: datetime, *, is_complete: bool) -> Survey:
        samples = self._flags.sample(listing, counts)
        flagged = select_flagged(samples, counts)
        roster = self._roster.current(listing, counts, flagged, is_complete=is_complete)
        budget = LARGE_VALUE_BUDGET if is_complete else math.inf
        # A complete roster keeps the jobs that have run. A partial one drops them, because it follows the index `due`.
        indexed_ms = _read_overdue_times(listing) if is_complete and len(roster.names) > READS_PER_REFRESH else {}

        def is_current(job: _ReadJob) -> bool:
            if job.view.unfinished:  # Without a flag, nothing else would show that its run has ended.
                return job.view.name in flagged.flags_by_job
            is_one_off = job.view.waiting_one_off or job.view.finished
            return not is_one_off or job.indexed_ms == indexed_ms.get(job.view.name)

        def read(names: list[str]) -> dict[str, _ReadJob]:
            views = read_views(
                listing.store, names, listing.fleet, now, with_failed_slots=True, large_value_budget=budget
            )
            return {view.name: _ReadJob(view, indexed_ms.get(view.name)) for view in views}

        # The jobs share the last object while it is equal, because comparing it by value for each job would be slow.
        fleet_state = _fleet_state(listing)
        fleet_state = self._fleet_state = self._fleet_state if fleet_state == self._fleet_state else fleet_state
        names = [*roster.names, *flagged.flags_by_job]
        fingerprints = {name: (fleet_state, flagged.flags_by_job.get(name)) for name in names}
        read_jobs = self._views.refresh(fingerprints, read, self._watched, is_current)
        jobs = [job.view for job in read_jobs.values() if _exists(job.view)]
        may_hide_problems = not is_complete and (roster.may_omit_failed_slots or _has_unread_flags(listing, counts))
        survey = Survey(
            jobs,
            is_complete,
            roster.backlogs,
            flagged.capped_handlers,
            roster.handlers,
            may_hide_problems,
            may_omit_paused_jobs=not is_complete and listing.has_unindexed_paused_jobs,
            may_omit_jobs_in_doubt=not is_complete and listing.fleet.handler_pauses.open_restore is not None,
            unread_handlers=len(roster.omitted_handlers),
        )
        self._watched = jobs_to_watch(survey, now)
        return survey


def _read_overdue_times(listing: JobListing) -> dict[str, int]:
    found = listing.store.send_request(FindJobs("overdue", limit=SAMPLE_LIMIT))
    return {entry.job: entry.time_ms for entry in found.jobs}


class _FlagSampler:
    """Finds the flagged jobs. It keeps the record of a failed or paused job for as long as the job has that flag."""

    def __init__(self) -> None:
        self._samples: dict[JobFilter, list[JobState]] = {}
        self._causes: dict[str, str] = {}

    def sample(self, listing: JobListing, counts: Counts) -> dict[JobFilter, list[JobState]]:
        """Return the records of the first jobs with each flag."""
        samples = {
            flag: [job.state for job in listing.sample(flag).jobs]
            for flag in FLAGS_READ_BY_COUNTING
            if counts[flag].value
        }
        samples["lost"] = _choose_among_ranges(listing.records_with_ranges.records)
        # `JobListing.counts` does not normally read the failed and paused jobs, and many can stay so for weeks. So read
        # each of them only once, when it gets the flag.
        paused = FindJobs("paused", min_ms=listing.now_ms + 1)
        lasting: dict[JobFilter, list[str]] = {
            "failed": self._choose_among_failed(listing) if counts["failed"].value else [],
            "paused": list(listing.candidates([paused], SAMPLE_LIMIT)) if counts["paused"].value else [],
        }
        for flag, names in lasting.items():
            records = {state.job: state for state in self._samples.get(flag, ())}
            records |= listing.read_records([name for name in names if name not in records])
            samples[flag] = [records[name] for name in names]
        self._samples = samples
        return samples

    def _choose_among_failed(self, listing: JobListing) -> list[str]:
        """Return the failed jobs or, if there are too many, some of each cause. Each job's cause is read only once."""
        names = listing.failed_names.names
        if len(names) <= SAMPLE_LIMIT:
            return names
        known = self._causes
        causes = {name: known[name] for name in names if name in known}
        unread = listing.while_there_is_time(name for name in names if name not in known)
        for job in read_failed_jobs(listing, listing.read(unread)):
            causes[job.name] = cause_key(job.handler, job.error)
        self._causes = causes
        return interleave_kinds(causes, SAMPLE_LIMIT)


def _choose_among_ranges(records: list[JobState]) -> list[JobState]:
    """Return the jobs with ranges or, if there are too many, some of each handler, with and without lost slots."""
    by_name = {record.job: record for record in records}
    kinds = {record.job: (record.facts.handler, bool(record.facts.lost_ranges)) for record in records}
    return [by_name[name] for name in interleave_kinds(kinds, SAMPLE_LIMIT)]


def _has_unread_flags(listing: JobListing, counts: Counts) -> bool:
    """Return whether more jobs may be in trouble than a survey reads."""
    has_stopped_counting = any(counts[flag].capped for flag in ("hung", "blocked", "overdue", "failed", "lost"))
    return has_stopped_counting or max(counts["failed"].value, len(listing.records_with_ranges.records)) > SAMPLE_LIMIT


class _RosterCache:
    """Keeps the roster for `ROSTER_TTL_MS`, or until its basis changes. A roster with a due backlog is not kept."""

    def __init__(self, max_handlers: int) -> None:
        self._max_handlers = max_handlers
        self._roster = _Roster([], {}, (), basis=None, expires_ms=0)

    def current(self, listing: JobListing, counts: Counts, flagged: Flagged, *, is_complete: bool) -> _Roster:
        flagged_handlers = {handler for handler in flagged.handlers if handler is not None}
        handlers = listing.fleet.handlers | flagged_handlers
        total = counts["all"]
        basis = _RosterBasis(is_complete, total, counts["paused"], handlers)
        now_ms = clock.SYSTEM.boot_ms()
        roster = self._roster
        # With so few jobs, each survey rereads all of them anyway, so caching their names would save little.
        is_worth_reusing = total.value > READS_PER_REFRESH
        is_valid = roster.basis == basis and flagged_handlers.isdisjoint(roster.omitted_handlers)
        if is_worth_reusing and is_valid and now_ms < roster.expires_ms:
            return roster

        may_omit = has_due_backlog = False
        omitted: set[str] = set()
        if is_complete:
            names = list(listing.candidates([FindJobs("all")], SAMPLE_LIMIT))
            backlogs: dict[str, JobCount] = {}
        else:
            handlers = handlers | listing.known_handlers
            omitted = handlers_to_omit(listing, handlers, flagged_handlers, self._max_handlers)
            handlers -= omitted
            names, backlogs, has_due_backlog = list_waiting_jobs(listing, sorted(handlers))
            names += listing.candidates([FindJobs("code")], SAMPLE_LIMIT)
            may_omit = counts["code"].value > SAMPLE_LIMIT or listing.awaits_sweep
        if may_omit and listing.is_thorough:
            with_failed_slots = list(find_failed_slots(listing))
            names += with_failed_slots[:SAMPLE_LIMIT]
            may_omit = counts["code"].value > SAMPLE_LIMIT or len(with_failed_slots) > SAMPLE_LIMIT
        expires_ms = now_ms if has_due_backlog else now_ms + ROSTER_TTL_MS
        roster = self._roster = _Roster(names, backlogs, handlers, basis, expires_ms, may_omit, omitted)
        return roster


def _fleet_state(listing: JobListing) -> _FleetState:
    state = _FleetState(set(), listing.fleet.paused_handlers(listing.now_ms), listing.fleet.handler_pauses.last_restore)
    for instance in listing.fleet.running:
        group = instance.report.group if instance.report else None
        state.programs.add((group, instance.handlers))
    return state


def _exists(job: JobView) -> bool:
    """Return False for a job that has been deleted since it was listed. `read_views` gives such a job an empty view."""
    return bool(job.versions or job.last or job.error or job.paused or job.lost)
