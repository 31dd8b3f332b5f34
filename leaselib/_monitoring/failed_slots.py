"""Find the failed slots that still need a rerun, also those of jobs that have succeeded since."""

from __future__ import annotations

from collections.abc import Container, Iterable
from datetime import datetime

from leaselib._model import repairs
from leaselib._model.records import JobState
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.review_cache import read_cached_reviews
from leaselib._util.batching import batched
from leaselib._util.clock import from_ms
from leaselib.stores import Store

MAX_REVIEWED_JOBS = 100
"""How many jobs with kept failures a search reviews. Each can cost a read of all those failures."""
_JOBS_PER_BATCH = 10

FailedSlots = dict[str, tuple[datetime, ...]]
"""The failed slots that need a rerun and have none queued, oldest first, by job."""


def read_failed_slots(store: Store, states: Iterable[JobState], now_ms: int, timeout: float) -> FailedSlots:
    """Return the failed slots of some jobs. Jobs without any are left out."""
    found = {}
    for batch in batched(filter(repairs.may_have_open_failures, states), _JOBS_PER_BATCH):
        for review in read_cached_reviews(store, batch, timeout):
            if slots_ms := review.slots_to_report_ms(now_ms):
                found[review.state.job] = tuple(map(from_ms, slots_ms))
    return found


def failed_slots_in_code(listing: JobListing, except_jobs: Container[str] = ()) -> FailedSlots:
    """Return the failed slots of the jobs in code. No index lists them, and stored jobs can be too many to read."""
    states = [job.state for job in listing.sample("code").jobs if not job.dropped and job.state.job not in except_jobs]
    candidates = list(filter(repairs.may_have_open_failures, states))[:MAX_REVIEWED_JOBS]
    return read_failed_slots(listing.store, candidates, listing.now_ms, listing.timeout)
