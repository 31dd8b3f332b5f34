"""Weak references to this process's stores and schedulers, so that the fork, signal and exit hooks can find them."""

import weakref
from collections.abc import Iterator
from typing import Protocol


class ManagedStore(Protocol):
    """A store, whose locks and connections a forked child must not reuse."""

    def after_fork(self) -> None:
        """Discard the state inherited from the parent. Some servers cause two calls per fork."""


class ManagedLauncher(Protocol):
    """The part of `ProcessLauncher` that this package uses. A launcher starts and stops a scheduler's threads."""

    def cancel_wait(self) -> None:
        """Make a `stop()` that is waiting for handlers give up."""

    def after_fork(self) -> None:
        """Restart as a new instance in a forked child."""

    def has_work_to_lose(self) -> bool:
        """Return whether a stop would lose a handler's work. Ignore hung handlers and those with a checkpoint."""

    def leave_jobs_to_workers(self) -> None:
        """Stop claiming runs in this process, but still start in its forked children."""


class ManagedInternals(Protocol):
    """The part of `SchedulerInternals` that this package uses."""

    @property
    def process_launcher(self) -> ManagedLauncher:
        """The launcher that runs the jobs in this process's threads."""

    def is_started(self) -> bool:
        """Return whether the scheduler is running, or its start is pending."""


class ManagedScheduler(Protocol):
    """The part of `Scheduler` that this package uses."""

    @property
    def _internals(self) -> ManagedInternals: ...

    def stop(self) -> bool:
        """Stop the scheduler and hand its runs over."""


class StoppedEngine(Protocol):
    """An engine whose handlers have outlasted `stop()`. It stays in `stopped_engines` while their threads use it."""

    def cut_off_jobs(self) -> list[tuple[str, int]]:
        """Return the job and the lease deadline, on the boot clock, of each handler that is still running."""

    def await_late_outcomes(self) -> None:
        """Let the handlers that are just ending store their outcomes."""


class WeakRegistry[T]:
    """A weak collection that any thread may add to or iterate without a lock.

    Iteration uses a snapshot, in insertion order. A `weakref.WeakSet` would raise if another thread added a member.
    """

    def __init__(self) -> None:
        self._references: dict[int, weakref.ref[T]] = {}

    def add(self, member: T) -> None:
        """Track an object until it is garbage collected."""
        key = id(member)
        self._references[key] = weakref.ref(member, lambda _: self._references.pop(key, None))

    def __iter__(self) -> Iterator[T]:
        # Copying a dict with integer keys runs no Python code, so it is atomic.
        for reference in self._references.copy().values():
            member = reference()
            if member is not None:
                yield member


stores: WeakRegistry[ManagedStore] = WeakRegistry()
schedulers: WeakRegistry[ManagedScheduler] = WeakRegistry()
stopped_engines: WeakRegistry[StoppedEngine] = WeakRegistry()


def has_work_to_lose() -> bool:
    """Return whether stopping this process's schedulers now would lose the work of a running handler."""
    return any(scheduler._internals.process_launcher.has_work_to_lose() for scheduler in schedulers)
