"""Find the one-offs that wait for a later try, for the screens and for `waiting_tries`.

No index lists them, so a search reads the records of waiting jobs. Those are in their handler's index `due`, or in the
index `paused`. A pause of all jobs moves every job into the latter.

A search without a limit reads them all. A screen must stay fast beside a million reminders, so it passes a limit. It
then reads each handler's next jobs, and up to that many further jobs that are paused or due within a day. No try is due
later than that, unless its first delay is longer than a day.
"""

import sys
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from leaselib._jobs.definitions.registry import STORED_DEFINITION_KEY
from leaselib._jobs.one_offs.later_tries import MAX_DOUBLED_DELAY_MS, is_between_tries, waiting_try
from leaselib._leases.records import JobState
from leaselib._leases.requests import FindJobs, GetJobStates
from leaselib._monitoring.definitions import DefinedJob
from leaselib._monitoring.failing_handlers import reported_tries
from leaselib._monitoring.listing import JOBS_PER_READ, JobListing
from leaselib._operations.repair.plan import without_traceback
from leaselib._operations.storage import BoundStore, walk_index
from leaselib._util.validation import check_name
from leaselib.errors import StoreError

SCREEN_LIMIT = 30_000
"""The limit of a screen that lists the tries by error."""
NEXT_JOBS = 20
"""How many jobs of each index a search reads, whatever its limit."""
NAMES_PER_ROUND_TRIP = 15_000
"""That many generated names take about a megabyte."""
BYTES_PER_ROUND_TRIP = 8 * 1024 * 1024
_BYTES_BESIDE_DEFINITION = 400
"""About how large the other keys of a waiting job's record are."""


class FoundTries(NamedTuple):
    """The result of a search.

    Attributes:
        jobs: The jobs that wait for a try.
        capped_handlers: The handlers that may have more, because the search has reached its limit. An empty name
            stands for every handler.
        searched: How many jobs were read.
    """

    jobs: list[DefinedJob]
    capped_handlers: set[str]
    searched: int


def may_have_more(capped_handlers: Collection[str], handler: str) -> bool:
    """Return whether a search may have missed tries of a handler, or without a name, of any."""
    return any(not handler or capped in ("", handler) for capped in capped_handlers)


def find_tries(
    listing: JobListing,
    handler: str | None,
    limit: int | None = None,
    on_progress: Callable[[int, int], None] = lambda _read, _total: None,
) -> FoundTries:
    """Search the jobs of one handler, or of all. `on_progress` gets the number of jobs read so far, and their total."""
    handlers = listing.known_handlers if handler is None else [check_name("handler", handler)]
    names, capped_handlers = _candidates(listing, handlers, limit)
    jobs = []
    read = 0
    for records in _read_records(listing.store, names):  # They have no runs. Only a try's run is needed, for its error.
        readable = (record for record in records if isinstance(record, JobState))
        # Do not compare with `handlers`, which can lack a handler whose jobs are all paused.
        with_try = [one.job for one in readable if handler in (None, one.facts.handler) and waiting_try(one)]
        for job in listing.read(with_try):
            if is_between_tries(job.state):
                jobs.append(job._replace(state=without_traceback(job.state)))
        read += len(records)
        on_progress(read, len(names))
    return FoundTries(jobs, capped_handlers, read)


def _read_records(store: BoundStore, names: list[str]) -> Iterator[list[JobState | StoreError]]:
    """Yield the jobs' records, as many at a time as `BYTES_PER_ROUND_TRIP` allows for the largest one so far."""
    start, count, largest = 0, JOBS_PER_READ, 0
    while start < len(names):
        records = store.send_request(GetJobStates(tuple(names[start : start + count])))
        yield records
        start += count
        for record in records:
            if isinstance(record, JobState):
                largest = max(largest, len(str(record.metadata.get(STORED_DEFINITION_KEY))))
        count = max(JOBS_PER_READ, BYTES_PER_ROUND_TRIP // (largest + _BYTES_BESIDE_DEFINITION))


def _candidates(listing: JobListing, handlers: Collection[str], limit: int | None) -> tuple[list[str], set[str]]:
    """Return the names of the jobs to read, and the handlers of which the limit has left jobs out."""
    queries = [FindJobs("due", handler) for handler in sorted(handlers)]
    queries.append(FindJobs("paused", min_ms=listing.now_ms + 1))
    first_pages = listing.store.send_requests([query._replace(limit=NEXT_JOBS) for query in queries])

    # Each handler's first jobs come first, so that the first round trip shows how large its records are.
    names = [entry.job for page in first_pages for entry in page.jobs]
    capped_handlers: set[str] = set()
    remaining = sys.maxsize if limit is None else limit
    for query, page in zip(queries, first_pages, strict=True):
        is_for_one_day = limit is not None and query.index_name == "due"
        rest = query._replace(max_ms=listing.now_ms + MAX_DOUBLED_DELAY_MS) if is_for_one_day else query
        if len(page.jobs) < NEXT_JOBS or page.jobs[-1].time_ms > rest.max_ms:
            continue
        further = list(
            walk_index(listing.store, rest, remaining + 1, after=page.jobs[-1], page_size=NAMES_PER_ROUND_TRIP)
        )
        if len(further) > remaining:
            further.pop()
            capped_handlers.add(query.handler)
        names += [entry.job for entry in further]
        remaining -= len(further)
    # Add the jobs that show a handler to keep failing, so that no limit lets a screen contradict the alert.
    names += [job for handler in sorted(handlers) for job in reported_tries(listing.fleet, handler)]
    return list(dict.fromkeys(names)), capped_handlers
