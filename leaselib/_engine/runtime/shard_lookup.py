"""The thread that finds the shard of each new job. Only sharded stores need it."""

from collections.abc import Callable

from leaselib._engine.core import CodeJob, StoreHealth
from leaselib._engine.runtime.thread_group import Alarm, ThreadGroup
from leaselib._leases.time_limits import REQUEST_TIMEOUT_S
from leaselib._util import clock
from leaselib._util.patience import Patience
from leaselib.errors import StoreError
from leaselib.stores import Store


class ShardLookup:
    """Keeps jobs waiting until their shards are known. Callers hold the engine lock.

    Args:
        health: Tracks failed lookups and their backoff.
        assign: Passes a job to the named shard, or raises RuntimeError if that shard's thread cannot be started.

    Attributes:
        unassigned: The waiting jobs by name. The value for a stored job is None, because its shard will load it.
    """

    def __init__(
        self,
        store: Store,
        group: ThreadGroup,
        health: StoreHealth,
        assign: Callable[[str, CodeJob | None, str], None],
    ) -> None:
        self.health = health
        self.unassigned: dict[str, CodeJob | None] = {}
        self._store = store
        self._group = group
        self._assign = assign
        self._alarm = Alarm(group)
        self._closed = False

    def start(self) -> None:
        """Start the thread, or raise RuntimeError."""
        self._group.spawn("shards", self._run)

    def add(self, job: CodeJob) -> None:
        """Queue a job for lookup."""
        self.unassigned[job.name] = job
        self._alarm.wake()

    def add_stored(self, name: str) -> None:
        """Queue a stored job for lookup."""
        if not self._closed:
            self.unassigned.setdefault(name)
            self._alarm.wake()

    def is_awaited(self, name: str) -> bool:
        """Return whether the job's shard is being looked up and no error has occurred."""
        return name in self.unassigned and self.health.error is None

    def close(self) -> None:
        """Drop the waiting jobs and end the thread."""
        self._closed = True
        self.unassigned.clear()
        self._alarm.wake()

    def _run(self) -> None:
        with self._group.lock:
            self._group.repeat(self._step, until=lambda: self._closed)

    def _step(self) -> None:
        retry_at_ms = self.health.main.retry_at_ms
        if not self.unassigned:
            self._alarm.sleep_until(None)
        elif retry_at_ms is not None and retry_at_ms > clock.SYSTEM.boot_ms():
            self._alarm.sleep_until(retry_at_ms)
        else:
            try:
                self._assign_all()
            except StoreError as error:
                self.health.record_failure(self.health.main, error, clock.SYSTEM.boot_ms())
            else:
                self.health.record_healthy(self.health.main)
            self._group.changed.notify_all()

    def _assign_all(self) -> None:
        names = list(self.unassigned)
        with self._group.unlocked, Patience():
            shard_names = self._store.shards(names, REQUEST_TIMEOUT_S)
        for name, shard_name in zip(names, shard_names, strict=True):
            if name not in self.unassigned:  # It was removed during the lookup.
                continue
            try:
                self._assign(name, self.unassigned[name], shard_name)
            except RuntimeError as error:
                raise StoreError(f"Cannot start a thread for shard {shard_name}: {error}", transient=True) from error
            del self.unassigned[name]
