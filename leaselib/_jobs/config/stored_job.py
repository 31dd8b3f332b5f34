"""The public value that describes a stored job."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from leaselib._jobs.config.stored import DEFAULT_RETENTION_S
from leaselib.errors import ConfigurationError
from leaselib.schedules import Schedule

_REQUIRED_ARGUMENTS = ("name", "handler", "schedule")


@dataclass(frozen=True, slots=True)
class StoredJob:
    """A stored job, as `get_job` and `find_jobs` return it. `put_jobs` accepts it too.

    Attributes:
        name: The job's name.
        handler: The name of its handler.
        schedule: An `At`, `Every` or `Cron`.
        kwargs: The handler's keyword arguments.
        options: The job options that were given to `put_job`. Durations are in seconds.
        paused: Whether the job or its handler is paused. A pause of all jobs does not count.
        next_run_time: When the job runs next, in UTC. It is in the past while a slot waits to start. None if the job
            has no further slots or is paused indefinitely.
        retention: How many seconds the job and its runs are kept after its last slot.
        paused_by_handler: Whether the job is paused only because its handler is.
        finished: Whether the job has no further slots and no unfinished run, like a one-off that has run. It does not
            say whether the run succeeded. A paused job that still has a slot is not finished.
        all_jobs_paused: Whether a pause of all jobs applies to the job.
    """

    name: str
    handler: str
    schedule: Schedule
    kwargs: Mapping[str, Any] = field(default_factory=dict, repr=False)  # Arguments may be secret.
    options: Mapping[str, Any] = field(default_factory=dict)
    paused: bool = False
    next_run_time: datetime | None = None
    retention: float = DEFAULT_RETENTION_S
    paused_by_handler: bool = False
    # Not compared, so that a finished job that is read back can still equal the value that was put.
    finished: bool = field(default=False, compare=False)
    all_jobs_paused: bool = field(default=False, compare=False)


PutArguments = StoredJob | Mapping[str, Any] | tuple[str, str, Schedule]
"""One item of `put_jobs`."""


def put_arguments(job: PutArguments) -> Mapping[str, Any]:
    """Return the keyword arguments of `put_job` for an item of `put_jobs`, or raise ConfigurationError."""
    if isinstance(job, Mapping):
        if missing := [name for name in _REQUIRED_ARGUMENTS if name not in job]:
            raise ConfigurationError(f"A job needs a name, a handler and a schedule. Add {missing[0]!r}.")
        for key in job:
            if not isinstance(key, str) or key == "connection":  # `put_jobs` takes one connection for all its jobs.
                raise ConfigurationError(f"{key!r:.100} is not an argument of a single job. Remove it.")
        return job
    if isinstance(job, StoredJob):
        # Omit `paused`, because a copy must not change the pause of an existing job. `Put.of_item` handles that field.
        return {
            **job.options,
            "name": job.name,
            "handler": job.handler,
            "schedule": job.schedule,
            "kwargs": job.kwargs,
            "retention": job.retention,
        }
    if isinstance(job, tuple) and len(job) == len(_REQUIRED_ARGUMENTS):
        return dict(zip(_REQUIRED_ARGUMENTS, job, strict=True))
    raise ConfigurationError(
        f"put_jobs takes an iterable of StoredJob values, of dicts with the arguments of put_job, or of (name, "
        f"handler, schedule) tuples. Got an item of type {type(job).__name__}."
    )
