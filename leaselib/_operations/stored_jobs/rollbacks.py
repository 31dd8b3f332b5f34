"""Delete the jobs that a Django `TestCase` has enqueued, once their transaction has been rolled back.

A `TestCase` never commits, so its jobs are stored at once. Django has no hook for a rollback, but it then drops the
`on_commit` callbacks. So each job adds a sentinel callback, and each use of `Scheduler.store` checks if it is gone.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from leaselib._hosts.django.transactions import commit_callbacks


@dataclass(eq=False)
class _RollbackSentinel:
    """An `on_commit` callback. `delete_job` returns whether the job existed."""

    delete_job: Callable[[], bool]

    def __call__(self) -> None:
        """Do nothing. A call is no sign of a commit, because `captureOnCommitCallbacks` calls this without one."""


class TestCaseRollbacks:
    """The jobs that one scheduler has enqueued inside a `TestCase`."""

    def __init__(self) -> None:
        self._sentinels: list[_RollbackSentinel] = []
        self._seen_callbacks: dict[Any, Any] = {}  # Each connection's list of callbacks, when it was last read.

    def on_rollback(self, connection: Any, delete_job: Callable[[], bool]) -> None:
        """Have `apply` delete a job after the connection's innermost `atomic()`, or an outer one, has rolled back."""
        if (callbacks := commit_callbacks(connection)) is not None:
            self._seen_callbacks.setdefault(connection, callbacks)
            self._sentinels.append(_RollbackSentinel(delete_job))
            connection.on_commit(self._sentinels[-1])

    def apply(self) -> None:
        """Delete the jobs whose sentinels Django has dropped."""
        # A rollback replaces Django's list object, so there was none if each connection still has the same list.
        if all(commit_callbacks(connection) is seen for connection, seen in self._seen_callbacks.items()):
            return
        self._seen_callbacks = {connection: commit_callbacks(connection) for connection in self._seen_callbacks}
        waiting = {id(callback) for callbacks in self._seen_callbacks.values() for _, callback, *_ in callbacks}
        for sentinel in list(self._sentinels):
            if id(sentinel) in waiting:
                continue
            has_existed = sentinel.delete_job()
            # Keep the sentinel until `delete_job` finds the job gone. The Django test store can make the deletion
            # part of the open transaction, so a later rollback can bring the job back.
            if not has_existed:
                self._sentinels.remove(sentinel)
