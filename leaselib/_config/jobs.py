"""Validate a job that is defined in code."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from types import MappingProxyType
from typing import Any, NamedTuple

from leaselib._config.handlers import Handler, handler_of, name_of
from leaselib._config.options import JobOptions, job_options
from leaselib._util.validation import check_name
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, Cron, Every, Schedule, schedule_warnings


@dataclass(frozen=True, slots=True)
class Job:
    """A registered job.

    Attributes:
        name: The name that identifies the job on all instances.
        schedule: The schedule defined in code.
        func: The handler.
        options: The options that were given, including the scheduler's defaults.
        args: The handler's positional arguments.
        kwargs: The handler's keyword arguments.
    """

    name: str
    schedule: Schedule
    func: Callable[..., Any]
    options: Mapping[str, Any]
    args: tuple[Any, ...] = field(default=(), repr=False)  # Arguments may be secret.
    kwargs: Mapping[str, Any] = field(default_factory=dict, repr=False)
    _read_next_run: Callable[[Job], datetime | None] | None = field(default=None, repr=False, compare=False)

    @property
    def next_run_time(self) -> datetime | None:
        """The next slot in UTC, with any pause and schedule override applied, or None if there is none.

        Each access reads the store, which can raise `StoreError`.
        """
        return None if self._read_next_run is None else self._read_next_run(self)


class ValidatedJob(NamedTuple):
    """A job with its validated options and handler."""

    job: Job
    options: JobOptions
    handler: Handler

    def warnings(self, now_ms: int) -> list[str]:
        """Return a message for each likely mistake in the job's schedule."""
        schedule = self.job.schedule
        messages = schedule_warnings(schedule)
        is_built_in = type(schedule) in (At, Cron, Every)  # A custom schedule may raise.
        if is_built_in and schedule.next_ms(now_ms - self.options.catch_up_ms) is None:
            messages.append(f"The schedule ({schedule.describe()}) has no further slots. Change or remove the job.")
        return messages


def validate_job(
    func: Callable[..., Any],
    schedule: Schedule,
    *,
    name: str | None,
    args: Sequence[Any] | None,
    kwargs: Mapping[str, Any] | None,
    given: dict[str, Any],
    caller: Callable[..., Any],
    read_next_run: Callable[[Job], datetime | None],
) -> ValidatedJob:
    """Validate the arguments of `Scheduler.add`, or raise ConfigurationError. `given` holds the job options."""
    handler = handler_of(func, args, kwargs)
    name = check_name("job name", name_of(func) if name is None else name)
    if not isinstance(schedule, Schedule):
        raise ConfigurationError(
            f"schedule must be a leaselib.Every, Cron or At, such as Every(minutes=5), got {schedule!r:.100}."
        )
    options = job_options(given, caller)
    if "ping" in given:
        given["ping"] = options.ping  # Its repr hides the URLs, which contain secrets.
    job = Job(
        name, schedule, func, MappingProxyType(given), handler.args, MappingProxyType(handler.kwargs), read_next_run
    )
    return ValidatedJob(job=job, options=options, handler=handler)
