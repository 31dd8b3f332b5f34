"""A job that is defined in code."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, NamedTuple

from leaselib._jobs.config.handlers import Handler
from leaselib._jobs.config.options import JobOptions, lateness_warning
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
        """Return a message for each likely mistake in the job's schedule, options and arguments."""
        schedule = self.job.schedule
        messages = schedule_warnings(schedule)
        is_built_in = type(schedule) in (At, Cron, Every)  # A custom schedule may raise.
        if is_built_in and schedule.next_ms(now_ms - self.options.catch_up_ms) is None:
            messages.append(f"The schedule ({schedule.describe()}) has no further slots. Change or remove the job.")
        if warning := lateness_warning(self.options.max_late_ms, self.options.catch_up_ms):
            messages.append(warning)
        return messages
