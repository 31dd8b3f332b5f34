"""Find the changes of a job that are waiting for the commit of this thread's Django transaction.

Each such change has an `on_commit` callback, so Django's list of callbacks says which of them a rollback has left:

| callback | change |
| --- | --- |
| `WaitingWrite` | A put or a deletion, which the callback writes |
| One of `commit_groups` | An enqueued job for a separate store, which the callback writes |
| `JoinedWrite` | An enqueued job that is already written in the transaction |

An action that does not wait for the commit, such as `pause`, calls `write_waiting` so that it overtakes none of them.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from leaselib._hosts.django import commit_groups, transactions
from leaselib._leases.records import JobState
from leaselib._operations.storage import Storage
from leaselib._operations.stored_jobs.editing import Put, StoredJobs
from leaselib._operations.stored_jobs.separate_writes import write_now, write_with_retries
from leaselib.errors import StoreError


@dataclass(eq=False, repr=False)
class WaitingWrite:
    """An `on_commit` callback that writes the changes of one call.

    Attributes:
        states: The jobs that are still to be written, as they will probably be afterwards.
        write: Writes the changes of the named jobs.
        may_expire: Whether a failed write must not be repeated, as in `write_with_retries`.
    """

    store: Storage
    states: dict[str, JobState]
    write: Callable[[StoredJobs, Container[str]], object]
    timeout: float
    may_expire: bool
    wake_instance: Callable[[], None]

    def __call__(self) -> None:
        if not self.states:
            return
        try:
            self.write_separately(self.states)
        except StoreError as error:
            first = next(iter(self.states))
            jobs = f"job {first!r}" if len(self.states) == 1 else f"{len(self.states):,} jobs, such as {first!r},"
            raise StoreError(
                f"The transaction has committed, but its change of {jobs} may not be stored. Repeat that call, and "
                f"also the transaction's later calls, because Django skips its later on_commit callbacks. {error}",
                transient=error.transient,
                job=first,
                unreplicated=error.unreplicated,
                locked=error.locked,
            ) from error
        self.wake_instance()

    def write_separately(self, names: Container[str]) -> None:
        """Write the changes of some jobs on the store's own connections."""
        write_with_retries(self.store, lambda jobs: self.write(jobs, names), self.timeout, may_expire=self.may_expire)


@dataclass(eq=False, repr=False)
class JoinedWrite:
    """The `on_commit` callback of a job that `enqueue` has written in the transaction."""

    store: Storage
    job: str
    wake_instance: Callable[[], None]

    def __call__(self) -> None:
        self.wake_instance()


@dataclass(repr=False)
class _Index:
    """The entries of one list of callbacks, by store and job. An entry is a callback and its open savepoints.

    Django only appends to its current list, so each entry is read once. A commit or a rollback replaces the list.
    """

    entries: list[Any]
    read_count: int = 0
    by_job: dict[tuple[object, str], list[tuple[Any, set[str | None]]]] = field(default_factory=dict)

    def read_new_entries(self) -> None:
        for savepoints, callback, *_ in self.entries[self.read_count :]:
            keys: list[tuple[object, str]] = []
            if isinstance(callback, WaitingWrite):
                keys = [(callback.store, job) for job in callback.states]
            elif isinstance(callback, JoinedWrite):
                keys = [(callback.store, callback.job)]
            elif member := commit_groups.waiting_member(callback):
                keys = [(member.key, member.item.put.name)]
            for key in keys:
                self.by_job.setdefault(key, []).append((callback, savepoints))
        self.read_count = len(self.entries)


_indexes: WeakKeyDictionary[Any, _Index] = WeakKeyDictionary()


def _entries_of(store: Storage, name: object) -> list[tuple[Any, set[str | None]]]:
    """Return the callbacks that concern a job, in order, each with the savepoints whose rollback discards it."""
    atomic = transactions.default_atomic_connection(store._django_database)
    entries = None if atomic is None else transactions.commit_callbacks(atomic)
    if not entries or not isinstance(name, str):
        return []
    index = _indexes.get(atomic)
    if index is None or index.entries is not entries:
        index = _indexes[atomic] = _Index(entries)
    index.read_new_entries()
    return index.by_job.get((store, name), [])


def waiting_state(store: Storage, name: str | None) -> JobState | None:
    """Return a job as it will probably be after the commit, if a put or a deletion is waiting for that."""
    for callback, _ in reversed(_entries_of(store, name)):
        if isinstance(callback, WaitingWrite) and name in callback.states:
            return callback.states[name]
    return None


def waiting_enqueue(store: Storage, name: str) -> Put | None:
    """Return a job that `enqueue` will store after the commit."""
    entries = _entries_of(store, name)
    member = commit_groups.waiting_member(entries[0][0]) if entries else None
    return None if member is None else member.item.put


def joined_connection(store: Storage, name: str | None) -> Any | None:
    """Return Django's connection if `enqueue` has written the job in its transaction. No other connection sees it."""
    entries = _entries_of(store, name)
    if entries and isinstance(entries[0][0], JoinedWrite):
        return transactions.default_atomic_connection(store._django_database)
    return None


def write_waiting(store: Storage, name: str | None, timeout: float, connection: Any = None) -> Any | None:
    """Write the waiting changes of a job, and return the connection on which the caller must act on that job.

    That is `connection`, or else `joined_connection`. A rollback undoes the changes only if the job has joined.
    """
    joined = joined_connection(store, name)
    for callback, _ in _entries_of(store, name):
        if member := commit_groups.waiting_member(callback):
            write_now(store, member.item.put, timeout)
            member.is_done = True
        elif isinstance(callback, WaitingWrite) and name in callback.states:
            if joined is None:
                callback.write_separately({name})
            else:
                callback.write(StoredJobs(store, connection=joined, timeout=timeout), {name})
            del callback.states[name]
    return joined if connection is None else connection


def drop_changes_before_deletion(store: Storage, name: str) -> None:
    """Skip the waiting changes that a job's latest one, a deletion, undoes. The job could start between the writes.

    A change stays if the deletion has a savepoint that the change lacks, because only the deletion may be rolled back.
    """
    entries = _entries_of(store, name)
    for callback, savepoints in entries[:-1]:
        if entries[-1][1] - savepoints - {None}:
            continue
        if member := commit_groups.waiting_member(callback):
            member.is_done = True
        elif isinstance(callback, WaitingWrite):
            callback.states.pop(name, None)
