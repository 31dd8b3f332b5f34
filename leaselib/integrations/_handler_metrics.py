"""Summarize stored jobs by handler, at a cost that does not depend on their number."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from leaselib._model.requests import FindJobs
from leaselib._monitoring.definitions import DefinedJob
from leaselib._monitoring.handlers import handler_summaries
from leaselib._monitoring.listing import COUNT_LIMIT, SAMPLE_LIMIT, JobListing
from leaselib._util.clock import to_ms

HANDLER_GAUGES = {
    "leaselib_handler_instances": "Number of live instances that have the handler.",
    "leaselib_handler_paused": "1 if the handler is paused, otherwise 0.",
    "leaselib_handler_waiting_jobs": "Stored jobs with a slot that is due or still to come.",
    "leaselib_handler_due_jobs": "Stored jobs that are due and have not started.",
    "leaselib_handler_oldest_due_age_seconds": "How long the oldest due job has waited, or 0.",
    "leaselib_handler_running_jobs": "Stored jobs with an unfinished run.",
    "leaselib_handler_overdue_jobs": "Stored jobs that are overdue.",
    "leaselib_handler_failed_jobs": "Stored jobs whose last run did not succeed or was missed.",
    "leaselib_handler_blocked_jobs": "Stored jobs whose slots a long run keeps from starting.",
    "leaselib_handler_lost_slots": "Lost slots of the stored jobs that lost one within the last hour.",
}
LOSS_WINDOW_MS = 3_600_000


def handler_gauges(listing: JobListing) -> Iterator[tuple[str, float, str]]:
    """Yield the name, value and handler of each gauge."""
    overdue = Counter(job.handler for job in listing.sample("overdue").jobs)
    blocked = Counter(job.handler for job in listing.sample("blocked").jobs)
    lost: Counter[str | None] = Counter()
    for job in _jobs_with_recent_losses(listing):
        lost[job.handler] += sum(slots.slot_count for slots in job.state.facts.lost)
    others = [handler for handler in (*overdue, *lost) if handler is not None]
    for summary in handler_summaries(listing, count_limit=COUNT_LIMIT, also=others):
        handler = summary.name
        age_ms = 0 if summary.oldest_due is None else listing.now_ms - to_ms(summary.oldest_due)
        yield "leaselib_handler_instances", summary.instances, handler
        yield "leaselib_handler_paused", int(summary.paused is not None), handler
        yield "leaselib_handler_waiting_jobs", summary.waiting.value, handler
        yield "leaselib_handler_due_jobs", summary.due.value, handler
        yield "leaselib_handler_oldest_due_age_seconds", age_ms / 1000, handler
        yield "leaselib_handler_running_jobs", summary.running.value, handler
        yield "leaselib_handler_overdue_jobs", overdue[handler], handler
        yield "leaselib_handler_failed_jobs", summary.failed.value, handler
        yield "leaselib_handler_blocked_jobs", blocked[handler], handler
        yield "leaselib_handler_lost_slots", lost[handler], handler


def _jobs_with_recent_losses(listing: JobListing) -> Iterator[DefinedJob]:
    query = FindJobs("lost", min_ms=listing.now_ms - LOSS_WINDOW_MS)
    return listing.read(listing.candidates([query], SAMPLE_LIMIT))
