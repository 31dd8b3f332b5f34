"""The part of `Store.reindex` that does not depend on the backend."""

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from leaselib.errors import StoreError

REINDEX_BATCH = 1_000
"""The number of jobs that one transaction of a reindex covers."""


class IndexedJob(NamedTuple):
    """A job that a reindex has visited. `problem` says why its metadata is malformed, if it is."""

    job: str
    problem: str | None = None


def finish_reindex(batches: Iterable[Sequence[IndexedJob]], progress: Callable[[int], None] | None) -> int:
    """Run a reindex to its end, and return the number of jobs. Raise StoreError at the end if any job is malformed.

    `batches` is the backend's generator, which reindexes each batch when this function asks for it.
    """
    done = 0
    malformed_count = 0
    first_malformed = None
    for batch in batches:
        done += len(batch)
        for indexed in batch:
            if indexed.problem is not None:
                malformed_count += 1
                first_malformed = first_malformed or indexed
        if progress is not None:
            progress(done)
    if first_malformed is not None:
        raise StoreError(
            f"The stored data of {malformed_count:,} of {done:,} jobs is malformed. The other jobs were reindexed. "
            f"Correct or delete its rows, starting with job {first_malformed.job!r}: {first_malformed.problem}"
        )
    return done
