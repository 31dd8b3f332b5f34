"""Run the script's operations on the job indexes. See `lua/index_*.lua`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from leaselib.errors import StoreError
from leaselib.stores._connection import Deadline
from leaselib.stores.redis._codec import Operation
from leaselib.stores.redis._errors import DRIVER_ERRORS
from leaselib.stores.redis._executor import Access, Result, ScriptExecutor
from leaselib.stores.redis._keys import JOB_SET, Keyspace
from leaselib.stores.redis._router import Router

Entries = dict[str, Any]
"""A job's time in each index that contains it, and its `handler` if it is in `due`."""


class IndexClient:
    """Builds and runs index operations. Every failure is returned as the result of its operation."""

    def __init__(self, keyspace: Keyspace, router: Router, executor: ScriptExecutor) -> None:
        self.keyspace = keyspace
        self._router = router
        self._executor = executor
        self._job_set = keyspace.for_namespace(JOB_SET)

    def on_indexes(self, *arguments: object) -> Operation:
        """Return an operation on the index keys, which the executor declares together with the job set."""
        return Operation(self._job_set, arguments)

    def on_job(self, job: str, name: str) -> Operation:
        """Return an operation on a job's hash."""
        return Operation(self.keyspace.for_job(job).first_only(), (name,))

    def run(self, operations: Sequence[Operation], deadline: Deadline) -> list[Result | StoreError]:
        """Return a result or an error for each operation."""
        try:
            # Access.READ only selects the epoch check. The operations themselves may write.
            return self._executor.run(operations, Access.READ, deadline)
        except (*DRIVER_ERRORS, StoreError) as error:
            return [self._executor.store_error(error)] * len(operations)

    def run_replicated(self, operations: Sequence[Operation], deadline: Deadline) -> list[Result | StoreError]:
        """Run operations on the indexes, and fail them unless `wait_replicas` replicas confirm them."""
        results = self.run(operations, deadline)
        try:
            for node in {result.node for result in results if isinstance(result, Result)}:
                self._executor.wait_for_replicas(node, deadline)
        except StoreError as error:
            return [error] * len(operations)
        return results

    def inspect(self, jobs: Iterable[str], deadline: Deadline) -> list[Entries | StoreError]:
        """Return the entries that each job should have."""
        results = self.run([self.on_job(job, "inspect_job") for job in jobs], deadline)
        return [result if isinstance(result, StoreError) else dict(result.value) for result in results]

    def forget_failed_nodes(self) -> None:
        """Try every node again."""
        self._router.failed_nodes.clear()

    def on_failed_nodes(self, jobs: Iterable[str], deadline: Deadline) -> list[str]:
        """Return the jobs whose cluster node could not be reached since `forget_failed_nodes`."""
        failed = self._router.failed_nodes
        if not failed or not self.keyspace.sharded:
            return []
        try:
            slot_map = self._router.slot_map(deadline)
        except DRIVER_ERRORS as error:
            raise self._executor.store_error(error) from error
        return [job for job in jobs if slot_map[self.keyspace.for_job(job).hash_slot] in failed]


def value_of(result: Result | StoreError) -> Any:
    """Return an operation's value, or raise its error."""
    if isinstance(result, StoreError):
        raise result
    return result.value
