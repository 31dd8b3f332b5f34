"""Delete the jobs that a Django `TestCase` has enqueued, once their transaction has been rolled back.

A `TestCase` never commits, so its jobs are stored at once. Django has no hook for a rollback, but it then drops the
`on_commit` callbacks. Each job therefore leaves a marker among them, and the scheduler's next call looks for it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from leaselib._hosts.django.transactions import commit_callbacks


@dataclass(eq=False)
class _Marker:
    """An `on_commit` callback. `delete_job` returns whether the job existed."""

    delete_job: Callable[[], bool]

    def __call__(self) -> None:
        """Do nothing. `captureOnCommitCallbacks` calls this, although the test's transaction is still rolled back."""


class TestCaseRollbacks:
    """The jobs that one scheduler has enqueued inside a `TestCase`."""

    def __init__(self) -> None:
        self._markers: list[_Marker] = []
        self._seen_callbacks: dict[Any, Any] = {}  # Each connection's list of callbacks, when it was last read.

    def on_rollback(self, connection: Any, delete_job: Callable[[], bool]) -> None:
        """Have `apply` delete a job after the connection's innermost `atomic()`, or an outer one, has rolled back."""
        if (callbacks := commit_callbacks(connection)) is not None:
            self._seen_callbacks.setdefault(connection, callbacks)
            self._markers.append(_Marker(delete_job))
            connection.on_commit(self._markers[-1])

    def apply(self) -> None:
        """Delete the jobs whose markers Django has dropped."""
        if all(commit_callbacks(connection) is seen for connection, seen in self._seen_callbacks.items()):
            return
        self._seen_callbacks = {connection: commit_callbacks(connection) for connection in self._seen_callbacks}
        waiting = {id(callback) for callbacks in self._seen_callbacks.values() for _, callback, *_ in callbacks}
        for marker in list(self._markers):
            if id(marker) in waiting:
                continue
            has_existed = marker.delete_job()
            if not has_existed:  # Until then, keep the marker, because the test store can roll a deletion back too.
                self._markers.remove(marker)
