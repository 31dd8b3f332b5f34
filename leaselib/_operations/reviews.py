"""Read the runs that show which work of a job is still missing."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, islice
from typing import Any, TypeVar

from leaselib._model.missing import reviewing
from leaselib._model.missing.review import Review
from leaselib._model.records import JobState
from leaselib._operations.storage import Storage, send
from leaselib.errors import StoreError

T = TypeVar("T")

SEARCHED_RUNS = 1_000
"""How many of a job's recent runs an operator's command searches for reruns and failures."""


def read_review(store: Storage, state: JobState, timeout: float, connection: Any = None) -> Review:
    """Return which of a job's slots need a rerun."""
    return read_reviews(store, [state], SEARCHED_RUNS, timeout, connection)[0]


def read_reviews(
    store: Storage, states: Sequence[JobState], searched_runs: int, timeout: float, connection: Any = None
) -> list[Review]:
    """Return which slots of each job need a rerun, with one batch of reads.

    Ignore malformed runs. With a `connection`, raise their error instead.
    """
    reads = [reviewing.reads(state, searched_runs) for state in states]
    requests = list(chain(*reads))
    responses = map(unless_malformed, send(store, requests, timeout, connection) if requests else ())
    reviews = []
    for state, own_reads in zip(states, reads, strict=True):
        own_responses = islice(responses, len(own_reads))
        reviews.append(reviewing.review(state, own_responses))
    return reviews


def unless_malformed(response: T | StoreError) -> T | None:
    """Return a response, or None if it concerns a malformed run. Raise any other error."""
    if not isinstance(response, StoreError):
        return response
    if response.job is None or response.transient:
        raise response
    return None
