"""Which jobs and handlers a simulation runs."""

from collections.abc import Callable, Collection, Mapping
from typing import Any

from leaselib._engine.runtime.interface import Application
from leaselib._jobs.config.jobs import Job
from leaselib._jobs.config.stored import find_handler
from leaselib._util.validation import suggest_name
from leaselib.errors import UnknownJobError


def names_of(selected: str | Callable[..., Any], jobs: Mapping[str, Job], application: Application) -> list[str]:
    """Return the names that an argument of `Simulation` stands for. A function can have several jobs and handlers."""
    if not callable(selected):
        return [selected]
    handlers = list(application.handlers.values())
    names = [name for name, job in jobs.items() if job.func == selected]
    names += [one.name for one in handlers if one.handler.func == selected]
    return names or [find_handler(selected, handlers).name]


class Selection:
    """The names that a test has passed to `Simulation`. Without any, everything runs.

    Attributes:
        omitted_handlers: The handlers whose jobs do not run. There are none if the test names only jobs in code,
            because these jobs may create stored jobs that the test expects to run.
    """

    def __init__(self, names: Collection[str], application: Application) -> None:
        known_names = application.own_names()
        for name in names:
            if name not in known_names:
                advice = suggest_name(name, sorted(known_names))
                raise UnknownJobError(f"There is no job {name!r:.200} in code, and no such handler. {advice}")
        self._names = names
        names_a_handler = any(name not in application.job_names for name in names)
        self.omitted_handlers = application.handlers.keys() - names if names_a_handler else set()

    def has_job(self, name: str) -> bool:
        """Return whether a job in code runs."""
        return not self._names or name in self._names
