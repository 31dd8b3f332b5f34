"""Tell apart the errors of a recurring job's failed slots.

A row of failures lists each job under its last error. Suppose that a job fails at 09:00 with a KeyError, and at 10:00
with a timeout. Its row is that of the timeout, so dismissing or rerunning the row must keep 09:00, and the screens must
show the KeyError elsewhere.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import batched, islice
from typing import NamedTuple

from leaselib._jobs.missing import edits
from leaselib._jobs.missing.kinds import is_repaired_by_one_run
from leaselib._jobs.missing.review import Review
from leaselib._jobs.missing.work import MissingWork
from leaselib._leases.metadata import MAX_SKIP_COUNT
from leaselib._leases.records import JobState
from leaselib._monitoring.failed_slots import JOBS_PER_BATCH, MAX_REVIEWED_JOBS
from leaselib._monitoring.failures import (
    MISSED,
    UNKNOWN,
    FailedJob,
    FailureGroup,
    JobFailure,
    failure_of_run,
    group_failures,
    is_in_group,
)
from leaselib._monitoring.listing import JobListing
from leaselib._monitoring.review_cache import read_cached_reviews


class SlotSplit(NamedTuple):
    """A job's failed slots, divided by whether they have the error of a row.

    Attributes:
        slots: What a rerun of the row covers, or None if one run does all the job's missing work.
        target: What a dismissal of the row drops. It keeps a lost slot, even if its rerun has failed with that error.
        others: The failures of the other slots, as far as their runs are still stored.
        kept: The number of all other slots.
    """

    slots: tuple[int, ...] | None
    target: edits.Target
    others: list[JobFailure]
    kept: int


class RowSlots(NamedTuple):
    """How many slots a dismissal of a row drops and keeps. If `capped` is set, both may be more."""

    dismissed: int
    kept: int = 0
    capped: bool = False


class SlotErrors(NamedTuple):
    """The errors of failed slots.

    Attributes:
        rows: The slots of each row of failures, by its key.
        others: The errors that their jobs' rows do not show. A group's `jobs` has a name for each slot.
    """

    rows: Mapping[str, RowSlots]
    others: list[FailureGroup]


def split_slots(review: Review, key: str, now_ms: int) -> SlotSplit:
    """Divide a job's missing slots by the key of its row, which is empty if the job has no row."""
    state, handler = review.state, review.state.facts.handler
    if key and is_repaired_by_one_run(state):
        return SlotSplit(None, "failures", [], 0)  # All its slots are one piece of work.
    lost = MissingWork(state, part="lost")
    last_failures = {run.original_ms: failure_of_run(run) for run in review.open_failures}
    failures = {slot: last_failures.get(slot, JobFailure(MISSED, slot)) for slot in review.open_slots(now_ms)}
    in_row = {slot for slot, failure in failures.items() if is_in_group(key, handler, failure.error)}
    for ranges, error in ((lost, MISSED), (MissingWork(state, part="failed"), UNKNOWN)):
        if is_in_group(key, handler, error):
            in_row |= set(islice(ranges.slots(), MAX_SKIP_COUNT)) - failures.keys()
    dismissed = frozenset(slot for slot in in_row if slot not in lost)
    others = [failure for slot, failure in failures.items() if slot not in in_row and slot not in lost]
    has_all_failures = not others and is_in_group(key, handler, UNKNOWN)
    kept = 0 if has_all_failures else max(len(others), review.work(now_ms).failed_count - len(dismissed))
    return SlotSplit(tuple(sorted(in_row)), dismissed if kept else "failures", others, kept)


def may_have_hidden_slots(record: JobState) -> bool:
    """Return False if a job's record shows that its row stands for all its failed slots, and that it has only one."""
    facts = record.facts
    failed_count = sum(entry.slot_count for entry in facts.failed_ranges)
    if not facts.has_failed or failed_count > 1:
        return True
    return len(facts.failure_slots) > 1 and not is_repaired_by_one_run(record)


def read_slot_errors(listing: JobListing, groups: list[FailureGroup], states: Iterable[JobState]) -> SlotErrors:
    """Review the jobs of some rows, and any others with failed slots. Only a thorough listing reviews them all."""
    keys = {job: group.key for group in groups for job in group.jobs}
    rows = {group.key: RowSlots(dismissed=len(group.jobs)) for group in groups}
    others: list[FailedJob] = []
    candidates = filter(may_have_hidden_slots, states)
    for review in _read_reviews(listing, candidates):
        state = review.state
        key = keys.get(state.job, "")
        split = split_slots(review, key, listing.now_ms)
        others += [FailedJob(state.job, state.facts.handler, one.error, one.at_ms, False) for one in split.others]
        if key:
            _, count = edits.dismiss(state, review, split.target, listing.now_ms)
            rows[key] = RowSlots(rows[key].dismissed - 1 + count, rows[key].kept + split.kept)
    for key in {keys[unreviewed.job] for unreviewed in candidates if unreviewed.job in keys}:
        rows[key] = rows[key]._replace(capped=True)
    return SlotErrors(rows, group_failures(others))


def _read_reviews(listing: JobListing, states: Iterator[JobState]) -> Iterator[Review]:
    for batch in batched(islice(states, None if listing.is_thorough else MAX_REVIEWED_JOBS), JOBS_PER_BATCH):
        yield from read_cached_reviews(listing.store, batch)
