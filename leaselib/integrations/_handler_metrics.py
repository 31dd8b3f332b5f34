"""Summarize stored jobs by handler, at a cost that does not depend on their number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator

from leaselib import Store
from leaselib._model.requests import FindJobs
from leaselib._monitoring import conditions
from leaselib._monitoring.definitions import DefinedJob
from leaselib._monitoring.listing import COUNT_LIMIT, JobListing

HANDLER_GAUGES = {
    "leaselib_handler_instances": "Number of live instances that have the handler.",
    "leaselib_handler_due_jobs": "Stored jobs that are due and have not started.",
    "leaselib_handler_overdue_jobs": "Stored jobs that are overdue.",
    "leaselib_handler_failed_jobs": "Stored jobs whose last run did not succeed or was missed.",
    "leaselib_handler_blocked_jobs": "Stored jobs whose slots a long run keeps from starting.",
}
SAMPLE_SIZE = 500
"""How many overdue, failed and running jobs one scrape reads."""


def handler_gauges(store: Store, listing: JobListing, timeout_s: float) -> Iterator[tuple[str, float, str]]:
    """Yield the name, value and handler of each gauge."""
    now_ms = listing.now_ms

    def count(query: FindJobs, matches: Callable[[DefinedJob], object]) -> Counter[str]:
        jobs = listing.read(store.indexed_jobs(query, SAMPLE_SIZE, timeout=timeout_s))
        return Counter(job.stored.handler for job in jobs if job.stored is not None and matches(job))

    overdue = count(FindJobs("overdue", max_ms=now_ms), lambda job: conditions.missed_slots(job, now_ms))
    failed = count(FindJobs("failed"), conditions.has_failed)
    blocked = count(FindJobs("running"), lambda job: conditions.blockage(job, now_ms))
    registered = {handler for instance in listing.fleet.instances for handler in instance.handlers}
    handlers = sorted(registered.union(overdue, failed, blocked))
    queries = [FindJobs("due", handler, max_ms=now_ms, limit=0, count_limit=COUNT_LIMIT) for handler in handlers]
    for handler, due in zip(handlers, store.send_requests(queries, timeout_s), strict=True):
        instances = sum(instance.alive for instance in listing.fleet.with_handler(handler))
        if instances or due.total or overdue[handler] or failed[handler] or blocked[handler]:
            yield "leaselib_handler_instances", instances, handler
            yield "leaselib_handler_due_jobs", due.total, handler
            yield "leaselib_handler_overdue_jobs", overdue[handler], handler
            yield "leaselib_handler_failed_jobs", failed[handler], handler
            yield "leaselib_handler_blocked_jobs", blocked[handler], handler
