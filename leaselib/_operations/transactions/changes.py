"""A change of a stored job that waits for a commit, and the one update that a job's changes add up to."""

from collections.abc import Callable
from copy import copy
from dataclasses import dataclass
from typing import Any

from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import JobState
from leaselib._leases.rules.jobs import with_changes
from leaselib._operations.settling import Settler, log_warnings
from leaselib._operations.stored_jobs.editing import Put
from leaselib._operations.stored_jobs.enqueuing import NewOneOff
from leaselib._operations.updates import Change, Edit, Plan
from leaselib.errors import ConfigurationError, RunRefusedError, StoreError

Prepare = Callable[[Settler], Edit]
"""Returns a fresh edit, given the settler of the connection in use."""


@dataclass(eq=False, repr=False, slots=True)
class Deferred:
    """One change of one job that waits for a commit.

    It is planned twice: in the call, to check it, and at the commit, to write it.

    Attributes:
        check: A cheaper plan for the call, if `action` reads more than a check needs.
        defer_again: Is called after the rollback of a savepoint, if no rollback may undo the change.
        earlier: The job's previous change. A rollback that discards that one also discards this one.
        forecast: What this and the earlier changes will probably write. None for `enqueue`, which is not checked.
        is_job_gone: Whether the job will not exist afterwards.
        is_last: False once the commit is known to have a later change of the job, which then writes both.
    """

    name: str
    action: Put | Prepare
    check: Plan | None = None
    defer_again: Callable[[], None] | None = None
    earlier: Deferred | None = None
    forecast: MetadataChanges | None = None
    is_job_gone: bool = False
    is_last: bool = True
    is_written: bool = False

    def prepare(self, settler: Settler) -> Edit:
        if not isinstance(self.action, Put):
            return self.action(settler)
        put = copy(self.action)  # Planning changes a `Put`.

        def finish(is_changed: bool) -> None:
            if is_changed:
                put.log_period_warning()
            log_warnings(put.name, put.warnings)

        return Edit(lambda state, now_ms: put.plan(settler, state, now_ms, in_transaction=True), finish)

    def expected_changes(self, now_ms: int) -> MetadataChanges:
        """Return what the commit will probably write for the job's changes up to this one."""
        if self.forecast is not None:
            return self.forecast
        assert isinstance(self.action, NewOneOff)
        creation = copy(self.action).plan_edit(JobState(self.name), now_ms)
        assert creation is not None
        return creation.changes

    def unwritten(self) -> list[Deferred]:
        """Return the job's changes up to this one that are still to be written, oldest first."""
        changes = []
        change: Deferred | None = self
        while change is not None and not change.is_written:
            changes.append(change)
            change = change.earlier
        return changes[::-1]


class NetChange:
    """Plans a job's changes one after another in memory, and joins them. No instance sees a state between them."""

    def __init__(self, changes: list[Deferred], settler: Settler) -> None:
        self._changes = changes
        self._settler = settler
        self._version: str | None = None
        self._steps: list[tuple[Edit, bool]] = []
        self._refusals: list[Exception] = []

    def plan(self, state: JobState, now_ms: int) -> Change | None:
        if self._version is not None and state.facts.version == self._version:
            return None  # The write has succeeded, and its response was lost.
        self._steps, self._refusals = [], []
        after = state
        keys: set[str] = set()
        changes: MetadataChanges = {}
        for waiting in self._changes:
            try:
                edit = waiting.prepare(self._settler)
                change = edit.plan(after, now_ms)
            except (ConfigurationError, RunRefusedError) as refusal:  # The job has changed since the call's check.
                self._refusals.append(refusal)
                continue
            self._steps.append((edit, change is not None))
            if change is not None:
                after = with_changes(after, change.changes)
                changes |= change.changes
                keys.update(change.expected)
        if not changes or not (state.facts.is_stored or after.facts.is_stored):
            return None
        self._version = changes.get("version")
        metadata: Any = state.metadata
        return Change(changes, {key: metadata.get(key) for key in keys})

    def finish(self) -> None:
        """Follow the write. Only log the errors, because an exception would make Django skip its later callbacks."""
        problems = [f"A change was left out at the commit of its transaction. {error}" for error in self._refusals]
        for edit, is_changed in self._steps:
            try:
                edit.finish(is_changed)
            except StoreError as error:
                problems.append(f"Its change is stored, but what follows it, such as the audit entry, failed. {error}")
        log_warnings(self._changes[0].name, problems)
