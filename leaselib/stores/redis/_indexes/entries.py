"""Read, derive and write a job's index entries.

An *entry* is a job's time in one index, such as the time at which it is due. A sharded store cannot write the entries
together with the job, so they can be wrong. To correct them, call `read_entries`, `inspect_jobs` and `store_entries`,
in that order.

On a sharded store, a job's entries carry a *stamp*, a random value that every write of them replaces. A changed stamp
tells `store_entries` that another client has written since `read_entries`.
"""

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._codec import Operation
from leaselib.stores.redis._executor import ScriptExecutor, value_of

Entries = dict[str, Any]
"""A job's times by index name. If the job is in the index `due`, the key `handler` also has its handler."""


class StoredEntries(NamedTuple):
    """What the indexes hold for one job."""

    entries: Entries
    stamp: str


def read_entries(executor: ScriptExecutor, jobs: Iterable[str], deadline: Deadline) -> list[StoredEntries]:
    """Return the entries that each job has."""
    stored = []
    for result in executor.run([executor.on_indexes("read_entries", job) for job in jobs], deadline):
        entries = dict(value_of(result))
        stamp = entries.pop("stamp", "")
        stored.append(StoredEntries(entries, stamp))
    return stored


def inspect_jobs(executor: ScriptExecutor, jobs: Iterable[str], deadline: Deadline) -> list[Entries | StoreError]:
    """Return the entries that each job should have."""
    results = executor.run([executor.on_job(job, "inspect_job") for job in jobs], deadline)
    return [result if isinstance(result, StoreError) else dict(result.value) for result in results]


def store_entries(
    executor: ScriptExecutor,
    job: str,
    entries: Entries,
    *,
    read_stamp: str,
    new_stamp: str,
    mark_on_conflict: bool,
    marks: Sequence[str] = (),
) -> Operation:
    """Return the operation that stores a job's entries, and removes the job's marks that have the tokens in `marks`.

    A *mark* tells readers that the job's entries may be outdated. A writer sets one with its own token before it
    updates or deletes the job (see `upkeep`). Other writers' marks stay, because their writes may still be to come.
    Storing the entries also removes the mark with an empty token, which stands for a finished change.

    If the stamp is no longer `read_stamp`, nothing is stored. `mark_on_conflict` then marks the job for a later check.
    """
    return executor.on_indexes("store_entries", job, read_stamp, new_stamp, entries, marks, mark_on_conflict)
