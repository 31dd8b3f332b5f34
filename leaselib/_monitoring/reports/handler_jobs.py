"""List and search the stored jobs of one handler.

Only the index `due` is kept per handler. The other indexes mix the names of all handlers' jobs, so this module must
read a job to learn its handler.

`handler_jobs` searches by name, so it reads only the jobs whose names match, up to a fixed number. `ArgumentScan`
searches for a term such as `user=42`. It has to read each job's arguments, and stops after `MAX_SCAN_MS`.
"""

from collections.abc import Iterable, Iterator
from itertools import batched, islice
from typing import NamedTuple

from leaselib._jobs.definitions.registry import stored_definition_of
from leaselib._jobs.one_offs import generated_names
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.records import JobState
from leaselib._leases.requests import FindJobs, GetJobStates
from leaselib._monitoring.listing import JOBS_PER_READ, MAX_SEARCHED_NAMES, MAX_VERIFIED_JOBS, JobListing, JobPage
from leaselib._monitoring.phases import Tab
from leaselib._monitoring.reports.handler_counts import unindexed_queries
from leaselib._monitoring.search_terms import ArgumentTerm, name_matches
from leaselib._operations.storage import MAX_NAMES_PER_PAGE
from leaselib._util import clock

MAX_SCAN_MS = 4_500
"""A scan is limited by time, because the cost of reading a job depends on its arguments and on the store's latency."""
MAX_SUGGESTED_KEYS = 20


def handler_jobs(listing: JobListing, handler: str, state: Tab, *, search: str, offset: int, limit: int) -> JobPage:
    """Return one page of the jobs whose names contain `search`, ignoring case. Finished jobs come newest first."""
    indexed = list(listing.candidates(_queries(listing, handler, state), MAX_SEARCHED_NAMES))
    names = _in_reading_order([name for name in indexed if name_matches(name, search)], handler, state)
    jobs = listing.read(names[:MAX_VERIFIED_JOBS])
    matches = (job for job in jobs if job.handler == handler and listing.phase_of(job.state).tab == state)
    page = [job.state.job for job in islice(matches, offset, offset + limit + 1)]
    has_more = len(page) > limit
    has_unread_jobs = len(names) > MAX_VERIFIED_JOBS and not has_more
    return JobPage(page[:limit], has_more, truncated=has_unread_jobs or len(indexed) >= MAX_SEARCHED_NAMES)


class ScanReport(NamedTuple):
    """What an `ArgumentScan` has seen.

    Attributes:
        examined: How many of the handler's jobs were examined.
        other_keys: If none of them has an argument of the searched name, the names that they do have, as suggestions.
    """

    examined: int
    other_keys: list[str]


class ArgumentScan:
    """One search for a term such as `user=42` in the jobs' arguments. A job whose name contains it matches too."""

    def __init__(self, listing: JobListing, handler: str, state: Tab, term: ArgumentTerm) -> None:
        self._listing = listing
        self._handler = handler
        self._state = state
        self._term = term
        self._deadline_ms = clock.SYSTEM.boot_ms() + MAX_SCAN_MS
        self._is_incomplete = False
        self._examined = 0
        self._keys: set[str] = set()

    def page(self, offset: int, limit: int) -> JobPage:
        """Read jobs until the page is full, or the time has run out."""
        names = list(islice(self._matching_names(), offset, offset + limit + 1))
        return JobPage(names[:limit], has_more=len(names) > limit, truncated=self._is_incomplete)

    def report(self) -> ScanReport:
        """Return what `page` has seen."""
        is_known_key = any(self._term.has_key(key) for key in self._keys)
        return ScanReport(self._examined, [] if is_known_key else sorted(self._keys)[:MAX_SUGGESTED_KEYS])

    def _matching_names(self) -> Iterator[str]:
        listing = self._listing
        for batch in self._until_deadline(self._batches()):
            records = listing.store.send_request(GetJobStates(batch))
            found = [record.job for record in records if isinstance(record, JobState) and self._examine(record)]
            for job in listing.read(found):
                if listing.phase_of(job.state).tab == self._state:
                    yield job.state.job

    def _examine(self, record: JobState) -> bool:
        """Count a job if it is the handler's, and return whether it matches."""
        if record.facts.handler != self._handler:
            return False
        definition = next(skip_invalid(stored_definition_of, [record.metadata]), None)
        if definition is None:
            return False
        self._examined += 1
        self._keys.update(definition.kwargs)
        return self._term.matches(definition.kwargs) or name_matches(record.job, self._term.text)

    def _batches(self) -> Iterator[tuple[str, ...]]:
        """Yield the names to read: one page at once, and then the rest.

        On a slow store, listing all names first could use up the time before any job is read.
        """
        queries = _queries(self._listing, self._handler, self._state)
        first = self._first_names(queries[0])
        yield from batched(_in_reading_order(first, self._handler, self._state), JOBS_PER_READ)

        already_read = set(first)
        indexed = self._listing.candidates(queries, MAX_SEARCHED_NAMES)
        others = list(self._until_deadline(name for name in indexed if name not in already_read))
        if len(first) + len(others) >= MAX_SEARCHED_NAMES:
            self._is_incomplete = True
        yield from batched(_in_reading_order(others, self._handler, self._state), JOBS_PER_READ)

    def _first_names(self, query: FindJobs) -> list[str]:
        """Return the index's first page of names. For finished jobs, return the last page, which has the newest."""
        listing = self._listing
        offset = 0
        if self._state == "finished":
            offset = max(0, listing.total([query], MAX_SEARCHED_NAMES).value - MAX_NAMES_PER_PAGE)
        found = listing.store.send_request(query._replace(offset=offset, limit=MAX_NAMES_PER_PAGE))
        return [entry.job for entry in found.jobs]

    def _until_deadline[T](self, items: Iterable[T]) -> Iterator[T]:
        """Yield items while there is time. The first is always yielded, so that even the slowest store is searched."""
        for position, item in enumerate(items):
            if position and clock.SYSTEM.boot_ms() >= self._deadline_ms:
                self._is_incomplete = True
                return
            yield item


def _queries(listing: JobListing, handler: str, state: Tab) -> list[FindJobs]:
    """Return the index ranges that contain the handler's jobs in a state."""
    if state == "waiting":
        return [FindJobs("due", handler), *unindexed_queries(listing)]
    if state == "finished":  # A finished job waits for its deletion, so it has an expiry time.
        return [FindJobs("expires")]
    return [FindJobs(state)]


def _in_reading_order(indexed: list[str], handler: str, state: Tab) -> list[str]:
    names = indexed[::-1] if state == "finished" else indexed
    if len(names) > MAX_VERIFIED_JOBS:  # Not all may be read, so begin with those that are likely to be the handler's.
        return sorted(names, key=lambda name: _distance(name, handler))
    return names


def _distance(name: str, handler: str) -> int:
    """Guess from a job's name whether it is the handler's. Return 0 if likely, 1 if unknown, and 2 if unlikely."""
    if name.startswith(f"{handler}:"):
        return 0
    if generated_names.split(name):  # It was generated for another handler.
        return 2
    return 0 if handler in name else 1
