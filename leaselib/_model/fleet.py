"""Match instances to the jobs that they have."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from leaselib._model.registry import Registration, registrations_of
from leaselib._model.views import Instance


class Holding(NamedTuple):
    """One definition of a job that is defined in code, with the instances that have it.

    Attributes:
        definition: The schedule, the options that differ from their defaults and, if known, the function.
        instances: The instances. A registration can outlast all their reports.
        registration: The registration, or None if the definition comes from the job list of an older release.
    """

    definition: Mapping[str, Any]
    instances: list[Instance]
    registration: Registration | None = None


class Fleet:
    """The known instances, indexed so that looking up one job does not depend on the number of other jobs.

    Attributes:
        instances: All instances.
        running: The running instances.
        job_lists: The instances of older releases, grouped by the job list that they share.
    """

    def __init__(self, instances: Iterable[Instance]) -> None:
        self.instances = list(instances)
        self.running = [instance for instance in self.instances if instance.alive]
        self._by_holder: dict[str, list[Instance]] = defaultdict(list)
        self._by_handler: dict[str, list[Instance]] = defaultdict(list)
        job_lists: dict[int, list[Instance]] = defaultdict(list)
        for instance in self.instances:
            for holder in holders_of(instance):
                self._by_holder[holder].append(instance)
            for handler in instance.handlers:
                self._by_handler[handler].append(instance)
            if not holders_of(instance) and instance.jobs:
                # Store.instances() gives such instances the same mapping object, which saves comparing the contents.
                job_lists[id(instance.jobs)].append(instance)
        self.job_lists = list(job_lists.values())

    @property
    def runs_older_release(self) -> bool:
        """Whether any running instance publishes a job list instead of registering its jobs."""
        return not all(holders_of(instance) for instance in self.running)

    def listed_jobs(self) -> set[str]:
        """Return the names in the job lists of older releases."""
        return {job for group in self.job_lists for job in group[0].jobs}

    def with_holder(self, holder: str) -> list[Instance]:
        """Return the instances that a holder stands for."""
        return self._by_holder.get(holder, [])

    def with_handler(self, handler: str) -> list[Instance]:
        """Return the instances that have a handler for stored jobs."""
        return self._by_handler.get(handler, [])

    def with_job(self, job: str, metadata: Mapping[str, Any]) -> list[Instance]:
        """Return the instances that have a job or, for a stored job, its handler."""
        if "handler" in metadata:
            return self.with_handler(metadata["handler"])
        return [instance for holding in self.holdings(job, metadata) for instance in holding.instances]

    def holdings(self, job: str, metadata: Mapping[str, Any]) -> list[Holding]:
        """Return the definitions of a job that is defined in code, with the registered ones first."""
        registrations = registrations_of(metadata)
        own = {id(instance) for holder in registrations for instance in self._with_key(holder)}
        holdings = []
        for holder, registration in registrations.items():
            if registration.definition is not None:
                group = [instance for instance in self.with_holder(holder) if id(instance) not in own]
                holdings.append(Holding(registration.fields(), self._with_key(holder) or group, registration))
        for group in self.job_lists:
            is_current = "removed" not in metadata or any(instance.alive for instance in group)
            if is_current and job in group[0].jobs:
                holdings.append(Holding(group[0].jobs[job], group))
        return holdings

    def _with_key(self, holder: str) -> list[Instance]:
        instances = self.with_holder(holder)
        is_group = any(instance.report and instance.report.group == holder for instance in instances[:1])
        return [] if is_group else instances

    def has_successor(self, instance: Instance) -> bool:
        """Return whether a newer instance of the same application is running and has registered all its jobs."""
        newer = (other for other in self.running if other.since > instance.since and not is_registering(other))
        return any(_same_application(instance, other) for other in newer)


def holders_of(instance: Instance) -> tuple[str, ...]:
    """Return the instance's own holder and that of its group. An instance of an older release has neither."""
    report = instance.report
    return () if report is None or report.group is None else (report.key, report.group)


def is_registering(instance: Instance) -> bool:
    """Return whether an instance has jobs whose records do not show it yet."""
    return instance.report is not None and instance.report.registering


def _same_application(earlier: Instance, later: Instance) -> bool:
    if earlier.report is None or later.report is None:
        return False
    if earlier.report.group is not None:
        return earlier.report.group in (later.report.group, *later.report.related_groups)
    return later.report.group is None and not earlier.jobs.keys().isdisjoint(later.jobs)
