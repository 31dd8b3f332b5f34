"""Count each handler's jobs by `Tab`, without reading all of them.

Most waiting jobs are in their handler's index `due`, which the store counts cheaply. But that index also has recurring
jobs that are running or have failed, and it lacks the jobs that are paused without an end or held after a restore.
Other indexes lead to those *exceptional* jobs, so read them, and correct the store's counts by their phases.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable
from datetime import datetime
from typing import NamedTuple

from leaselib._jobs.missing import doubt
from leaselib._leases.records import JobState, optional_time
from leaselib._leases.requests import FindJobs, FoundJobs
from leaselib._leases.rules.indexes import due_index_times
from leaselib._monitoring.listing import MAX_VERIFIED_JOBS, SAMPLE_LIMIT, JobCount, JobListing, Records
from leaselib._monitoring.phases import Tab, has_failed, is_in_due_index


class HandlerCounts(NamedTuple):
    """The counts of one handler. `HandlerSummary` explains them."""

    waiting: JobCount
    due: JobCount
    oldest_due: datetime | None
    running: JobCount
    failed: JobCount
    failed_or_running_again: JobCount
    in_doubt: JobCount


class ExceptionalJobs:
    """The stored jobs whose tab does not follow from the index `due`."""

    def __init__(self, listing: JobListing) -> None:
        self._listing = listing
        failed, unindexed = listing.failed_records, read_unindexed_candidates(listing)
        self._may_omit_failed, self._may_omit_waiting = failed.capped, unindexed.capped
        self._may_omit_running = listing.sample("running").capped
        global_pause = listing.fleet.handler_pauses.active_global_pause(listing.now_ms)
        is_all_paused = listing.has_unindexed_paused_jobs or global_pause
        self._may_omit_due = unindexed.capped and bool(is_all_paused)
        self._in_doubt = Counter(record.facts.handler for record in unindexed.records if doubt.of_job(record))
        self._by_handler: dict[str, list[JobState]] = defaultdict(list)
        for record in {record.job: record for record in (*unindexed.records, *failed.records)}.values():
            if record.facts.handler is not None and listing.phase_of(record).tab != "finished":
                self._by_handler[record.facts.handler].append(record)

    @property
    def handlers(self) -> Iterable[str]:
        """The handlers that have such jobs."""
        return self._by_handler.keys()

    def count(
        self, handler: str, indexed: FoundJobs, due: FoundJobs, first_due: JobState | None, limit: int
    ) -> HandlerCounts:
        """Return a handler's counts, given its index `due`, the part whose time has come, and that part's first job."""
        listing = self._listing
        records = self._by_handler.get(handler, [])
        tabs: Counter[Tab] = Counter(listing.phase_of(record).tab for record in records)
        waiting = indexed.total - sum(map(is_in_due_index, records)) + tabs["waiting"]
        delayed_times = _due_times_behind_pause_of_all_jobs(records, listing.now_ms)
        due_times = [*delayed_times, *(entry.time_ms for entry in due.jobs)]
        if first_due is not None:
            due_times += _postponed_due_times(listing, first_due)
        return HandlerCounts(
            waiting=_count(waiting, limit, may_be_more=self._may_omit_waiting or indexed.total > limit),
            due=_count(due.total + len(delayed_times), limit, may_be_more=self._may_omit_due),
            oldest_due=optional_time(min(due_times, default=None)),
            running=JobCount(tabs["running"], self._may_omit_running),
            failed=JobCount(tabs["failed"], self._may_omit_failed),
            failed_or_running_again=JobCount(sum(map(has_failed, records)), self._may_omit_failed),
            in_doubt=JobCount(self._in_doubt[handler], self._may_omit_waiting),
        )


def unindexed_queries(listing: JobListing) -> list[FindJobs]:
    """Return the index ranges with the jobs that may be waiting, although the index `due` lacks or postpones them."""
    queries = [FindJobs("running"), FindJobs("paused", min_ms=listing.now_ms + 1), FindJobs("requested")]
    # No index lists the jobs that a restore holds.
    return [*queries, FindJobs("all")] if listing.fleet.handler_pauses.open_restore else queries


def read_unindexed_candidates(listing: JobListing) -> Records:
    """Read the first jobs of the `unindexed_queries`."""
    queries = unindexed_queries(listing)
    first_pages = [query._replace(limit=SAMPLE_LIMIT, count_limit=MAX_VERIFIED_JOBS + 1) for query in queries]
    names: list[str] = []
    is_capped = False
    for query, found in zip(queries, listing.store.send_requests(first_pages), strict=True):
        limit = MAX_VERIFIED_JOBS if query.index_name == "all" else SAMPLE_LIMIT
        is_whole = len(found.jobs) >= min(found.total, limit)
        names += [entry.job for entry in found.jobs] if is_whole else listing.candidates([query], limit)
        is_capped |= found.total > limit
    return Records(list(listing.scan_records(dict.fromkeys(names))), is_capped)


def unindexed_waiting_jobs(listing: JobListing, handler: str) -> Records:
    """Return a handler's waiting jobs that its index `due` lacks, by name."""
    records, is_capped = read_unindexed_candidates(listing)
    unindexed = (record for record in records if record.facts.handler == handler and not is_in_due_index(record))
    waiting = [record for record in unindexed if listing.phase_of(record).tab == "waiting"]
    return Records(sorted(waiting, key=lambda record: record.job), is_capped)


def _postponed_due_times(listing: JobListing, first_due: JobState) -> list[int]:
    """Return the due times of the jobs that left a pause together with a handler's first due job, if any did.

    The index `due` has all those jobs under the end of that pause, which says nothing of their age.
    """
    indexed_ms = due_index_times(first_due.metadata).get("due")
    if indexed_ms is None or indexed_ms == first_due.facts.due_ms:
        return []
    names = listing.candidates([FindJobs("due", first_due.facts.handler or "", max_ms=indexed_ms)], SAMPLE_LIMIT)
    due_times = (record.facts.due_ms for record in listing.scan_records(names))
    return [due_ms for due_ms in due_times if due_ms is not None]


def _due_times_behind_pause_of_all_jobs(records: Iterable[JobState], now_ms: int) -> list[int]:
    """Return the times of the due jobs that only a pause of all jobs keeps out of the due part of their index."""
    due_times = []
    for record in records:
        facts = record.facts
        is_delayed = facts.bulk_pause(now_ms) and not facts.own_pause(now_ms)
        if is_delayed and facts.due_ms is not None and facts.due_ms <= now_ms:
            due_times.append(facts.due_ms)
    return due_times


def _count(value: int, limit: int, *, may_be_more: bool) -> JobCount:
    """Return a count up to a limit. It could be negative if jobs have changed between the reads."""
    return JobCount(min(max(0, value), limit), capped=may_be_more or value > limit)
