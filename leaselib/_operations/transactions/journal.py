"""Keep a transaction's changes in its host's list of commit callbacks, and read them back.

Each call adds one callback, so the host alone decides what a rollback discards. The last write takes all calls at once.
After a commit, adjacent calls are written together. A job that was changed several times is written once, in the place
of its last change.
"""

import threading
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import batched, groupby, islice
from typing import Any

from leaselib._leases.records import JobState
from leaselib._leases.requests import GetJobStates
from leaselib._leases.rules.jobs import with_changes
from leaselib._operations.client import StoreClient
from leaselib._operations.storage import JOBS_PER_QUERY, BoundStore
from leaselib._operations.transactions import hosts, writing
from leaselib._operations.transactions.changes import Deferred
from leaselib._operations.transactions.rollbacks import JobSnapshot, Snapshot
from leaselib._system.hosts import flask_sessions
from leaselib._system.hosts.commit_callbacks import Callback, Committing, Database, Observer, Transaction
from leaselib._system.hosts.django import transactions
from leaselib._util.logs import get_logger
from leaselib.errors import ConfigurationError, LeaselibError, StoreError

_NAMES_IN_LOG = 10

_JobKey = tuple[StoreClient, str]

_log = get_logger("leaselib.scheduler")


@dataclass(eq=False, repr=False)
class WaitingCall(Callback):
    """The commit callback of a call whose changes wait.

    Attributes:
        commit: Set once the transaction has committed, or would have done so outside a `TestCase`.
        after_last_write: What must follow the commit, if this is the first call of a last write.
        snapshots: In a `TestCase`, the jobs as they were before this call was written. Otherwise None.
    """

    target: writing.Target
    transaction: Transaction
    changes: list[Deferred]
    snapshots: list[Snapshot] | None
    commit: _Commit | None = None
    after_last_write: Callable[[], None] | None = None

    def __call__(self) -> None:
        (self.commit or _Commit([self])).write_from(self)  # Outside `_committing`, each call is written alone.

    def take_snapshots(self) -> None:
        if self.snapshots is not None:
            names = dict.fromkeys(change.name for change in self.changes if not change.is_written)
            self.snapshots += (JobSnapshot.take(self.target.store, name) for name in names)


@dataclass(eq=False, repr=False)
class AfterJobs(Callback):
    """Calls a function once the transaction has committed, and all its jobs are stored."""

    function: Callable[[], None] | None
    is_checkpoint: bool = False
    commit: _Commit | None = None

    def __call__(self) -> None:
        if self.commit is None:  # Otherwise, `_Commit.finish` makes the call.
            self.call_once()

    def call_once(self) -> None:
        function, self.function = self.function, None
        if function is not None:
            function()


@dataclass(eq=False, repr=False)
class Undo(Callback):
    """Has the rollback of a Django test's transaction undo a write that was made at once."""

    snapshots: list[Snapshot]
    was_called: bool = False

    def __call__(self) -> None:
        """Keep the snapshots, because `captureOnCommitCallbacks` calls this without a commit."""
        self.was_called = True

    @property
    def is_pending(self) -> bool:
        """Whether the write has been neither committed nor undone."""
        return bool(self.snapshots) and not self.was_called

    def add_to(self, atomic: Any) -> None:
        transactions.Atomic(atomic).on_commit(self, OBSERVER)


@dataclass(eq=False, repr=False)
class Joined(Callback):
    """The commit callback of jobs that are written on the transaction's `connection`. No other sees them before.

    Attributes:
        repeat: Makes the change once more after a rollback, if it is one that no rollback may undo.
    """

    client: StoreClient
    connection: Any
    names: Sequence[str]
    wake_instance: Callable[[], None]
    repeat: Callable[[], None] | None = None

    def __call__(self) -> None:
        self.wake_instance()

    def add_to_transaction(self) -> bool:
        """Return False if the connection belongs to no transaction that leaselib follows."""
        if (transaction := hosts.transaction_of(self.connection)) is None:
            return False
        if isinstance(transaction, transactions.Atomic):
            self.connection = transaction.connection  # The caller may have passed Django's proxy, which has no hash.
        transaction.on_commit(self, OBSERVER)
        return True


@dataclass(repr=False)
class _Journal:
    """The last change of each job in a list of callbacks, by store and job.

    A host only appends to its current list, so each entry is read once. A commit or a rollback replaces the list.

    Attributes:
        uncommitted: The callbacks that `commit_in_test_case` has yet to call.
        has_calls: Whether any change waits.
        checkpoint: The last checkpoint.
        checkpoint_savepoints: The transaction's `savepoint_count` at that checkpoint.
        repeated: The jobs that have a `Joined` change with `repeat`.
    """

    entries: list[Any]
    read_count: int = 0
    uncommitted: list[WaitingCall | AfterJobs] = field(default_factory=list)
    has_calls: bool = False
    checkpoint: AfterJobs | None = None
    checkpoint_savepoints: object = None
    last: dict[_JobKey, tuple[WaitingCall, Deferred] | tuple[Joined, None]] = field(default_factory=dict)
    names: list[str] = field(default_factory=list)
    repeated: set[_JobKey] = field(default_factory=set)

    def add(self, callback: object) -> None:
        if isinstance(callback, Joined):
            self.last.update({(callback.client, name): (callback, None) for name in callback.names})
            self.names += callback.names
            if callback.repeat is not None:
                self.repeated.update((callback.client, name) for name in callback.names)
        elif isinstance(callback, WaitingCall):
            self.uncommitted.append(callback)
            self.has_calls |= callback.commit is None
            self.last.update({(callback.target.store.client, each.name): (callback, each) for each in callback.changes})
            self.names += (each.name for each in callback.changes)
        elif isinstance(callback, AfterJobs):
            self.uncommitted.append(callback)

    def with_prefix(self, prefix: str) -> list[str]:
        self.names.sort()  # This is cheap if they are nearly sorted, as in an import that searches for each row.
        return self.names[
            bisect_left(self.names, prefix) : bisect_right(self.names, prefix, key=lambda name: name[: len(prefix)])
        ]


class _ThreadState(threading.local):
    """A thread's last journal of each transaction, and the commits whose callbacks it is calling."""

    def __init__(self) -> None:
        self.journals: dict[str, _Journal] = {}
        self.commits: list[_Commit] = []


_thread = _ThreadState()


def _journal_of(transaction: Transaction, *, stops_at_a_call: bool = False) -> _Journal:
    """Read the entries that are new, or with `stops_at_a_call`, only as many as it takes to find a waiting call."""
    entries = transaction.entries
    journal = _thread.journals.get(transaction.name)
    if journal is None or journal.entries is not entries:
        journal = _thread.journals[transaction.name] = _Journal(entries)
    while journal.read_count < len(entries) and not (stops_at_a_call and journal.has_calls):
        journal.add(entries[journal.read_count][1])
        journal.read_count += 1
    return journal


class _Commit:
    """The calls of a transaction that has committed. Any other callback between two calls keeps its place.

    Such a callback may use a job that is changed again later, and so is not written yet. `postponed` has those jobs.
    """

    def __init__(self, callbacks: Sequence[object]) -> None:
        self.postponed = _Journal([])
        self._has_failed = False
        self._groups: dict[WaitingCall, list[WaitingCall]] = {}
        self._after_jobs = [each for each in callbacks if isinstance(each, AfterJobs)]
        for each in self._after_jobs:
            each.commit = self
        callbacks = [each for each in callbacks if isinstance(each, WaitingCall) or not isinstance(each, Callback)]
        for target, adjacent in groupby(callbacks, lambda each: each.target if isinstance(each, WaitingCall) else None):
            calls = [call for call in adjacent if isinstance(call, WaitingCall)]
            if target is not None:
                self._groups[calls[0]] = calls
            for call in calls:
                call.commit = self
                for change in call.changes:
                    if change.earlier is not None:
                        change.earlier.is_last = False

    def write_from(self, first: WaitingCall) -> None:
        """Write a call and the adjacent ones, unless an earlier call has done that."""
        calls = self._groups.pop(first, [])
        for call in calls:
            call.take_snapshots()
            if call.after_last_write is not None:
                call.after_last_write()
        changes = [each for call in calls for each in call.changes if each.is_last and not each.is_written]
        try:
            writing.write(first.target, changes, self._later)
        except BaseException:
            self._has_failed = True
            raise
        for call in calls:
            if any(not change.is_written for change in call.changes):
                self.postponed.add(call)

    def write_rest(self) -> None:
        """Write the remaining calls, unless a write has failed. Its error tells the caller to repeat them."""
        while self._groups and not self._has_failed:
            self.write_from(next(iter(self._groups)))

    def finish(self) -> None:
        """Call the functions that wait for all jobs, unless a write has failed."""
        for each in () if self._has_failed else self._after_jobs:
            each.call_once()

    def _later(self) -> Iterator[Deferred]:
        return (change for calls in self._groups.values() for call in calls for change in call.changes)


@contextmanager
def _committing(callbacks: list[Any]) -> Iterator[None]:
    """Surround the calls of a commit's callbacks. If one raises, the rows stay committed, so write the rest."""
    commit = _Commit(callbacks)
    _thread.commits.append(commit)
    try:
        yield
    except BaseException:  # For example, gunicorn's timeout raises SystemExit.
        try:
            commit.write_rest()
            commit.finish()
        except Exception:  # noqa: BLE001  The caller expects the error of its own callback.
            _log.exception("An on_commit() callback has raised, and the jobs after it could not be stored either.")
        raise
    finally:
        _thread.commits.pop()
    commit.finish()


def _before_commit(transaction: Transaction, database: Database, connection: Committing) -> None:
    """Make the last write, for each store that is in the transaction's database."""
    by_store: dict[StoreClient, list[WaitingCall]] = {}
    for _, call, *_ in transaction.entries:
        if isinstance(call, WaitingCall):
            by_store.setdefault(call.target.store.client, []).append(call)
    for first, *others in by_store.values():
        # A session can have two connections to one database. Only the first that commits writes.
        if first.after_last_write is None and first.target.store.is_in_database(database):
            last = {each.name: each for call in (first, *others) for each in call.changes if not each.is_written}
            first.after_last_write = writing.write_last(first.target, list(last.values()), connection)


def _after_discard(callbacks: list[Any], log: Callable[[str], None]) -> None:
    """Log the changes that a rollback has withdrawn, undo those of a test, and repeat what it must not undo."""
    names: dict[str, None] = {}
    for callback in callbacks:
        if isinstance(callback, WaitingCall) and callback.commit is None:
            names |= dict.fromkeys(change.name for change in callback.changes if change.defer_again is None)
        elif isinstance(callback, Joined) and callback.repeat is None:
            names |= dict.fromkeys(callback.names)
    if names:
        listed = ", ".join(map(repr, islice(names, _NAMES_IN_LOG)))
        more = f" and {len(names) - _NAMES_IN_LOG:,} more" if len(names) > _NAMES_IN_LOG else ""
        log(f"the change of job {listed}" if len(names) == 1 else f"the changes of the jobs {listed}{more}")
    elif any(isinstance(each, AfterJobs) and each.is_checkpoint and each.function for each in callbacks):
        log("a checkpoint")
    for callback in reversed(callbacks):
        if isinstance(callback, WaitingCall | Undo):
            _restore(callback.snapshots or [])
    for callback in callbacks:
        if isinstance(callback, Joined) and callback.repeat is not None:
            callback.repeat()
        for change in callback.changes if isinstance(callback, WaitingCall) else ():
            if change.defer_again is not None:
                change.defer_again()


def _restore(snapshots: list[Snapshot]) -> None:
    try:
        for snapshot in snapshots:
            snapshot.restore()
    except LeaselibError as error:  # An exception would hide the cause of the rollback.
        _log.error("The rollback of a test could not undo its change of a job. %s", error)
    snapshots.clear()


OBSERVER = Observer(_before_commit, _committing, _after_discard)


def add_call(target: writing.Target, transaction: Transaction, changes: list[Deferred]) -> None:
    """Leave the changes of one call for the commit."""
    snapshots: list[Snapshot] | None = [] if _prepare_test_case(transaction) else None
    transaction.on_commit(WaitingCall(target, transaction, changes, snapshots), OBSERVER)


def _prepare_test_case(transaction: Transaction) -> bool:
    """Return whether this is a `TestCase`'s transaction. If so, let the end of a block stand in for the commit."""
    if not isinstance(transaction, transactions.Atomic) or not transactions.is_in_test_case(transaction.connection):
        return False
    transactions.call_instead_of_commits(transaction.connection, commit_in_test_case)
    return True


def has_calls(transaction: Transaction) -> bool:
    """Return whether any change waits for the transaction's commit.

    Each `enqueue()` asks this, and the rollback of any savepoint starts a new journal, so it must not read all entries.
    """
    return _journal_of(transaction, stops_at_a_call=True).has_calls


def add_checkpoint(transaction: Transaction, save: Callable[[], None]) -> None:
    """Leave a checkpoint for the commit. It replaces the previous one, unless a savepoint lies between them."""
    _prepare_test_case(transaction)
    journal, callback = _journal_of(transaction), AfterJobs(save, is_checkpoint=True)
    if journal.checkpoint is not None and journal.checkpoint_savepoints == transaction.savepoint_count:
        journal.checkpoint.function = None
    journal.checkpoint, journal.checkpoint_savepoints = callback, transaction.savepoint_count
    transaction.on_commit(callback, OBSERVER)


def drop_checkpoints(transaction: Transaction) -> None:
    """Keep the checkpoints that wait for a transaction's commit from being saved."""
    for _, callback, *_ in transaction.entries:
        if isinstance(callback, AfterJobs) and callback.is_checkpoint:
            callback.function = None


def is_committing() -> bool:
    """Return whether this thread is calling the callbacks of a commit that may have changes still to write."""
    return bool(_thread.commits)


def commit_in_test_case(atomic: Any) -> None:
    """Write the changes of an `atomic()` that would have committed outside a `TestCase`."""
    journal = _journal_of(transactions.Atomic(atomic))
    calls = [call for call in journal.uncommitted if call.commit is None]
    journal.uncommitted, journal.has_calls = [], False
    commit = _Commit(calls)
    commit.write_rest()
    commit.finish()


def _journals() -> list[_Journal]:
    """Return this thread's journals, the most recent first."""
    return [*map(_journal_of, hosts.open_transactions()), *(commit.postponed for commit in reversed(_thread.commits))]


def last_change(
    client: StoreClient, name: object, journals: Iterable[_Journal] | None = None
) -> tuple[Any, Deferred | None]:
    """Return the callback with a job's last uncommitted change, if any, and that change if it is waiting."""
    if isinstance(name, str):
        for journal in _journals() if journals is None else journals:
            callback, change = journal.last.get((client, name), (None, None))
            if callback is not None and (change is None or not change.is_written):
                return callback, change
    return None, None


def has_waiting_changes(client: StoreClient, name: object) -> bool:
    """Return whether a job has changes that wait for the commit of an open transaction."""
    call, change = last_change(client, name)
    return change is not None and call.commit is None


def before_action(client: StoreClient, name: object, connection: Any = None) -> Any | None:
    """Prepare an action that changes a job at once. Return its connection, or None for one of the store's own.

    Raises:
        ConfigurationError: The job has changes that wait for a commit. The action would overtake them.
    """
    callback, change = last_change(client, name)
    if change is None:
        if connection is None and isinstance(callback, Joined):
            connection = callback.connection
        flask_sessions.enter_savepoints(connection)
        return connection
    if callback.commit is None:
        raise ConfigurationError(
            f"This transaction has changed job {name!r}, and that change waits for the commit. Make this call after "
            "the commit, or use a method of the scheduler that waits too, such as put_job(), cancel() or run_now()."
        )
    # The caller is a commit callback, and the job's write had been left for a later one.
    callback.take_snapshots()
    writing.write(callback.target, [change], is_committed=False)
    return connection


def joined_connection(client: StoreClient, name: object) -> Any | None:
    """Return the connection of the open transaction in which a job has been written, if any."""
    callback, _ = last_change(client, name)
    return callback.connection if isinstance(callback, Joined) else None


def has_repeated_change(client: StoreClient, name: str | None) -> bool:
    """Return whether the transaction has a change of the job that is repeated after a rollback."""
    return any((client, name) in journal.repeated for journal in _journals())


@dataclass(repr=False)
class OwnChanges:
    """What this thread's transactions have changed in a store. It implements `job_search.OwnChanges`."""

    store: BoundStore

    def names(self, prefix: str) -> set[str]:
        journals = _journals()
        names = {name for each in journals for name in each.with_prefix(prefix)}
        return {name for name in names if last_change(self.store.client, name, journals)[0] is not None}

    def apply(self, stored: Mapping[str, JobState | StoreError], now_ms: int) -> dict[str, JobState | StoreError]:
        journals = _journals()
        states = dict(stored)
        joined: dict[Any, list[str]] = {}
        for name, state in stored.items() if journals else ():
            callback, change = last_change(self.store.client, name, journals)
            if isinstance(callback, Joined):
                joined.setdefault(callback.connection, []).append(name)
            elif change is not None and isinstance(state, JobState):
                states[name] = with_changes(state, change.expected_changes(now_ms))
        for connection, jobs in joined.items():
            for batch in batched(jobs, JOBS_PER_QUERY):
                (read,) = self.store.on(connection).send_all([GetJobStates(batch, counted=1)])
                states.update(zip(batch, read, strict=True))
        return states
