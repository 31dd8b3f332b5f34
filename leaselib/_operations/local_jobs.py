"""The jobs that this process defines in code, which the store does not know until an instance has registered them."""

from collections.abc import Iterator, Mapping
from typing import Protocol

from leaselib._jobs.config.jobs import Job
from leaselib._system.process.registry import WeakRegistry


class JobLookup(Protocol):
    """The part of `SchedulerInternals` that answers for one job."""

    def find_job(self, name: str) -> Job | None:
        """Return one job, without copying all jobs as `Scheduler.jobs` does."""

    def can_run(self, name: str, handler: str | None) -> bool:
        """Return whether the scheduler is running and has a job or, for a stored job, its handler."""


class JobSource(Protocol):
    """The part of `Scheduler` that defines jobs."""

    @property
    def jobs(self) -> Mapping[str, Job]:
        """The jobs by name."""

    @property
    def _internals(self) -> JobLookup: ...


class LocalJobs:
    """The jobs of the schedulers that have been given one store object. Each scheduler attaches itself."""

    def __init__(self) -> None:
        self._sources: WeakRegistry[JobSource] = WeakRegistry()

    def attach(self, source: JobSource) -> None:
        """Include a scheduler's jobs until it is garbage collected."""
        self._sources.add(source)

    def get(self, name: str) -> Job | None:
        """Return the job of that name, if any scheduler defines one."""
        for source in self._sources:
            if (job := source._internals.find_job(name)) is not None:
                return job
        return None

    def names(self) -> Iterator[str]:
        """Yield the names of all jobs."""
        for source in self._sources:
            yield from source.jobs

    def can_run(self, name: str, handler: str | None) -> bool:
        """Return whether a running scheduler has a job or, for a stored job, its handler."""
        return any(source._internals.can_run(name, handler) for source in self._sources)
