"""Undo the writes that stand in for part of a Django test's transaction, when that transaction is rolled back.

A `TestCase` never commits, and its store is normally in another file. So a change is written when production would
commit it, and a callback in Django's list remembers how to undo it. The rollback discards that callback.
"""

from dataclasses import dataclass
from itertools import count
from typing import cast
from weakref import WeakSet, WeakValueDictionary

from leaselib._leases.formats.entries import Entry
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import JobState
from leaselib._leases.requests import ListEntries, PutEntry
from leaselib._operations.storage import BoundStore, read_state
from leaselib._operations.stored_jobs.put_planning import plan_delete
from leaselib._operations.updates import Change, update_job

_order = count()
_by_job: WeakValueDictionary[object, WeakSet[JobSnapshot]] = WeakValueDictionary()


@dataclass(eq=False, repr=False)
class JobSnapshot:
    """A job as it was before a change.

    A test rolls its databases back one after another, so snapshots can be restored in any order. The oldest one wins.
    """

    store: BoundStore
    before: JobState
    is_outdated: bool = False

    def __post_init__(self) -> None:
        self._order = next(_order)
        self._of_same_job = _by_job.setdefault((self.store.client, self.before.job), WeakSet())
        self._of_same_job.add(self)

    @classmethod
    def take(cls, store: BoundStore, name: str) -> JobSnapshot:
        return cls(store, read_state(store, name, 0))

    def restore(self) -> None:
        if not self.is_outdated:
            update_job(self.store, self.before.job, self._plan)
            for other in self._of_same_job:
                other.is_outdated |= other._order > self._order

    def _plan(self, state: JobState, now_ms: int) -> Change | None:
        if state.facts.is_stored and not self.before.facts.is_stored:
            return plan_delete(state, now_ms)
        current, before = state.metadata, self.before.metadata
        keys = {*current, *before} - {"local", "ran"}  # Only the store writes these two.
        changes = {key: before.get(key) for key in keys if current.get(key) != before.get(key)}
        return Change(cast(MetadataChanges, changes), state.facts.expected("version")) if changes else None


@dataclass(repr=False)
class EntrySnapshot:
    """An entry, such as a handler's pause, as it was before a write. The empty text stands for none."""

    store: BoundStore
    before: PutEntry

    @classmethod
    def take(cls, store: BoundStore, write: PutEntry) -> EntrySnapshot:
        entries: list[Entry] = store.send_request(ListEntries(write.kind))
        text = next((entry.text for entry in entries if entry.name == write.name), "")
        return cls(store, PutEntry(write.kind, write.name, text))

    def restore(self) -> None:
        self.store.send_request(self.before)


Snapshot = JobSnapshot | EntrySnapshot
