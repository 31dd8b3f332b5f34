"""Find the changes of a job that are waiting for the commit of this thread's Django transaction.

Each such change has an `on_commit` callback, so Django's list of callbacks says which of them a rollback has left:

| callback | change |
| --- | --- |
| One of `commit_groups`, with a `WaitingWrite` | A put or a deletion, which the callback writes |
| Any other one of `commit_groups` | An enqueued job for a separate store, which the callback writes |
| `JoinedWrite` | An enqueued job that is already written in the transaction |

An action that does not wait for the commit, such as `pause`, calls `write_waiting` so that it overtakes none of them.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Any
from weakref import WeakKeyDictionary

from leaselib._hosts.django import commit_groups, transactions
from leaselib._leases.records import JobState
from leaselib._operations.storage import Storage
from leaselib._operations.stored_jobs.editing import Put, StoredJobs
from leaselib._operations.stored_jobs.separate_writes import BATCH_SIZE, write_now, write_with_retries
from leaselib._util.logs import get_logger
from leaselib.errors import StoreError

_log = get_logger("leaselib.scheduler")


@dataclass(eq=False, repr=False)
class WaitingWrite:
    """The changes of one call, which are written after the commit.

    Attributes:
        states: The jobs that are still to be written, as they will probably be afterwards.
        changes: Each job's name, and what `write` takes for that job.
        write: Writes some changes. Adjacent calls that have the same function share a batch.
        may_expire: Whether a failed write must not be repeated, as in `write_with_retries`.
    """

    store: Storage
    states: dict[str, JobState]
    changes: Sequence[tuple[str, Any]]
    write: Callable[[StoredJobs, list[Any]], object]
    timeout: float
    may_expire: bool
    wake_instance: Callable[[], None]

    def wait_for(self, atomic: Any) -> None:
        """Have the commit of `atomic` write the changes."""
        commit_groups.on_commit(atomic, self, _write_after_commit, key=WaitingWrite)

    def changes_of(self, names: Container[str]) -> list[Any]:
        return [change for name, change in self.changes if name in names]


def _write_after_commit(calls: list[WaitingWrite], _count_later: Callable[[], int]) -> None:
    """Write the changes of adjacent calls in order, and in as few round trips as possible."""
    waiting = (call for call in calls if call.states)
    for _, alike in groupby(waiting, lambda call: (call.store, call.write, call.timeout, call.may_expire)):
        for batch in _batches(alike):
            try:
                _write_separately(batch[0], [change for call in batch for change in call.changes_of(call.states)])
            except StoreError as error:
                raise StoreError(
                    f"{_describe_doubt(batch)} {error}",
                    transient=error.transient,
                    job=next(iter(batch[0].states)),
                    unreplicated=error.unreplicated,
                    locked=error.locked,
                ) from error
            except (SystemExit, KeyboardInterrupt) as error:  # For example, gunicorn's timeout raises SystemExit.
                _log.error("%s interrupted a change of jobs. %s", type(error).__name__, _describe_doubt(batch))
                raise
            batch[0].wake_instance()


def _batches(calls: Iterable[WaitingWrite]) -> Iterator[list[WaitingWrite]]:
    """Yield batches in which no two calls change the same job.

    A retry repeats the whole batch. It would otherwise bring back a job's earlier time, and so could run the job again.
    """
    batch: list[WaitingWrite] = []
    names: set[str] = set()
    for call in calls:
        if len(batch) == BATCH_SIZE or not names.isdisjoint(call.states):
            yield batch
            batch, names = [], set()
        batch.append(call)
        names.update(call.states)
    if batch:
        yield batch


def _write_separately(call: WaitingWrite, changes: list[Any]) -> None:
    """Write changes with the function and the options of `call`, on the store's own connections."""
    write_with_retries(call.store, lambda jobs: call.write(jobs, changes), call.timeout, may_expire=call.may_expire)


def _describe_doubt(batch: Sequence[WaitingWrite]) -> str:
    names = list(dict.fromkeys(name for call in batch for name in call.states))
    jobs = f"job {names[0]!r}" if len(names) == 1 else f"{len(names):,} jobs, beginning with {names[0]!r},"
    return (
        f"The transaction has committed, but its change of {jobs} may not be stored. Repeat that call, and "
        "also the transaction's later calls, because Django skips its later on_commit callbacks."
    )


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

    A `WaitingWrite` stands for its callback.

    Django only appends to its current list, so each entry is read once. A commit or a rollback replaces the list.
    """

    entries: list[Any]
    read_count: int = 0
    by_job: dict[tuple[object, str], list[tuple[Any, set[str | None]]]] = field(default_factory=dict)

    def read_new_entries(self) -> None:
        for savepoints, listed, *_ in self.entries[self.read_count :]:
            keys: list[tuple[object, str]] = []
            member = commit_groups.waiting_member(listed)
            callback = member.item if member and isinstance(member.item, WaitingWrite) else listed
            if isinstance(callback, WaitingWrite):
                keys = [(callback.store, job) for job in callback.states]
            elif isinstance(callback, JoinedWrite):
                keys = [(callback.store, callback.job)]
            elif member:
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
                _write_separately(callback, callback.changes_of({name}))
            else:
                callback.write(StoredJobs(store, connection=joined, timeout=timeout), callback.changes_of({name}))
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
