"""Revisits the waiting stored jobs after a *setback*, in which the store's clock was set back.

Runs that started while the clock was ahead have moved their jobs' due slots into the future, where no poll finds them.
Loading such a job corrects its due slot. The indexes cannot tell it from other waiting jobs, so all of them are loaded,
one page per poll.
"""

from functools import partial

from leaselib._engine.core.io.outbox import Query
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.stored_poll.due_scan import Cursor
from leaselib._leases.requests import FindJobs, FoundJobs, IndexedJob

PAGE_SIZE = 200


class SetbackPass:
    """A pass over the `due` index of each handler."""

    def __init__(self, core: CoreState) -> None:
        self._core = core
        self._queries: list[FindJobs] = []  # The next page for each handler that is not finished.
        self._loaded: tuple[IndexedJob, ...] = ()

    def begin(self, store_ms: int) -> None:
        """Begin a pass over all jobs that are not due yet."""
        self._queries = [FindJobs("due", name, min_ms=store_ms, limit=PAGE_SIZE) for name in self._core.handlers]
        self._loaded = ()

    def step(self) -> None:
        """Request the next page of the pass in progress."""
        if self._queries:
            query = self._queries[0]
            self._core.outbox.send(Query(query, partial(self._on_page, query)))

    def _on_page(self, query: FindJobs, found: FoundJobs, now_ms: int) -> None:
        if self._queries[:1] != [query]:
            return  # The pass has moved on, or has begun again, since this page was requested.
        # Corrected jobs leave the page and others move up, so a page is finished only once it stays the same.
        new_jobs = [job for job in found.jobs if job not in self._loaded]
        self._loaded = found.jobs
        for _, name in new_jobs:
            self._core.unread_after_setback.add(name)
            self._core.load_job(name)
        if new_jobs:
            return
        if len(found.jobs) < PAGE_SIZE:
            del self._queries[0]
            return
        following = Cursor(query.min_ms, query.offset).after(found.jobs)
        self._queries[0] = query._replace(min_ms=following.min_ms, offset=following.offset)
