"""Refuse a crontab that shares a job with the running crontab of another owner.

An *owner* is the user of `leaselib cron`, and the HOME in which its commands start. Equal lines of two owners do
different work, but have the same name and so are one job. Each run would start for only one of them.

Each instance publishes its owner in the names of its jobs' functions. Other differences, such as a variable's value,
cannot be told from a deploy, so the scheduler only warns about them.
"""

import hashlib
import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress

from leaselib._jobs.definitions.registry import registration_of, registrations_of
from leaselib._leases.formats.presence import Instance
from leaselib._leases.records import JobState
from leaselib._util import clock, threads
from leaselib._util.user import current_user
from leaselib.cli._crontab.reading import CrontabJob
from leaselib.cli._crontab.user import inherited_home
from leaselib.errors import ConfigurationError, StoreError
from leaselib.scheduler import Scheduler

CHECK_TIMEOUT_S = 5
FIRST_DELAY_S = 2
MAX_DELAY_S = 60

_FUNCTION = re.compile(r"crontab\.(?P<user>.+)\.(?P<command>[0-9a-f]{4})(?:-(?P<home>[0-9a-f]{8}))?")


def function_name(job: CrontabJob) -> str:
    """Return a name that has the user, a hash of the command, and a hash of HOME if it is not the usual one."""
    name = f"{current_user()}.{job.fingerprint()}"
    home = None if "HOME" in job.variables else inherited_home()
    return name if home is None else f"{name}-{hashlib.sha256(os.fsencode(home)).hexdigest()[:8]}"


class OwnerCheck:
    """Compares a scheduler's jobs with those of each earlier instance, once."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._conflict: str | None = None
        self._scheduler = scheduler
        self._compared: set[str] = set()

    def begin(self) -> None:
        """Check before the scheduler starts, and go on checking in the background."""
        self._check(is_started=False)
        self.raise_conflict()
        threads.spawn("crontab-owners", self._watch)

    def raise_conflict(self) -> None:
        """Raise ConfigurationError if an earlier instance has one of the jobs for another owner."""
        if self._conflict is not None:
            raise ConfigurationError(self._conflict)

    def _watch(self) -> None:
        """Stop the scheduler at a conflict. `begin` misses one if both start together, or if the store is down."""
        delay_s = FIRST_DELAY_S
        while self._conflict is None:
            clock.sleep(delay_s)
            if not self._scheduler._internals.is_started():
                return
            self._check(is_started=True)
            delay_s = min(2 * delay_s, MAX_DELAY_S)
        self._scheduler.stop()

    def _check(self, *, is_started: bool) -> None:
        """Record a conflict if there is one."""
        with suppress(StoreError):  # The scheduler reports the store's problems.
            instances = self._scheduler.store.instances(timeout=CHECK_TIMEOUT_S)
            earlier = sorted((each for each in instances if each.alive), key=lambda each: (each.since, each.name))
            if is_started:
                names = [instance.name for instance in earlier]
                runner = self._scheduler.runner
                earlier = earlier[: names.index(runner)] if runner in names else []
            self._compare([instance for instance in earlier if instance.name not in self._compared])

    def _compare(self, instances: Sequence[Instance]) -> None:
        if not instances:
            return
        jobs = self._scheduler.jobs
        for name, state in self._scheduler.store.job_states(list(jobs), 0, CHECK_TIMEOUT_S).items():
            if not isinstance(state, JobState):
                continue
            registrations = registrations_of(state.metadata)
            for instance in instances:
                registration = registration_of(instance.report, registrations) if instance.report else None
                theirs = _FUNCTION.fullmatch(str(registration.fields().get("function"))) if registration else None
                ours = _FUNCTION.fullmatch(f"crontab.{jobs[name].func.__qualname__}")
                if ours and theirs and (conflict := _describe_conflict(ours.groupdict(), theirs.groupdict())):
                    self._conflict = f"The job {name!r} already runs on instance {instance.name!r} {conflict}"
                    return
        self._compared.update(each.name for each in instances if each.report and not each.report.registering)


def _describe_conflict(ours: Mapping[str, str], theirs: Mapping[str, str]) -> str | None:
    if ours["user"] != theirs["user"]:
        difference, setting = f"as the user {theirs['user']!r}", "LOGNAME"
    elif ours["command"] == theirs["command"] and ours["home"] != theirs["home"]:
        difference, setting = "with another HOME", "HOME"
    else:
        return None
    return (
        f"{difference}, so each run would start for only one of the two. Give this crontab its own namespace: add "
        f"?namespace=NAME to the URL. If both do the same work, start both with the same {setting}."
    )
