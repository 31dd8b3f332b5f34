"""Match instances to the jobs that they have."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from leaselib._model.metadata import HANDLER_PREFIX, InstanceInfo, Pause
from leaselib._model.registry import Registration, registrations_of
from leaselib._model.views import Instance

MAX_NAMED_INSTANCES = 3


class Holding(NamedTuple):
    """One registration of a job that is defined in code, with its instances. It can outlast all their reports."""

    registration: Registration
    instances: list[Instance]


class WorkerCount(NamedTuple):
    """The workers of some instances, as of their last reports. Those of the previous release never count as busy."""

    busy: int
    total: int


class Fleet:
    """The known instances, indexed so that looking up one job does not depend on the number of other jobs.

    Attributes:
        instances: All instances.
        running: The running instances.
        handler_pauses: The last pause of each handler, which may have ended.
    """

    def __init__(self, instances: Iterable[Instance], handler_pauses: Mapping[str, Pause] | None = None) -> None:
        self.instances = list(instances)
        self.running = [instance for instance in self.instances if instance.alive]
        self.handler_pauses = handler_pauses or {}
        self._by_holder: dict[str, list[Instance]] = defaultdict(list)
        self._by_handler: dict[str, list[Instance]] = defaultdict(list)
        for instance in self.instances:
            for holder in holders_of(instance):
                self._by_holder[holder].append(instance)
            for handler in instance.handlers:
                self._by_handler[handler].append(instance)

    @property
    def workers(self) -> WorkerCount:
        """The workers of the running instances."""
        return count_workers(self.running)

    @property
    def handlers(self) -> set[str]:
        """The handlers that some known instance has."""
        return set(self._by_handler)

    def paused_handlers(self, now_ms: int) -> dict[str, Pause]:
        """Return the active pause of each paused handler."""
        return {name: pause for name, pause in self.handler_pauses.items() if pause.is_active(now_ms)}

    def hung(self) -> tuple[list[str], list[str]]:
        """Return the jobs in code and the handlers that a running instance does not start, because calls are hung."""
        keys = sorted({key for instance in self.running for key in instance.hung})
        handlers = [key.removeprefix(HANDLER_PREFIX) for key in keys if key.startswith(HANDLER_PREFIX)]
        return [key for key in keys if not key.startswith(HANDLER_PREFIX)], handlers

    def with_holder(self, holder: str) -> list[Instance]:
        """Return the instances that a holder stands for."""
        return self._by_holder.get(holder, [])

    def with_handler(self, handler: str) -> list[Instance]:
        """Return the instances that have a handler for stored jobs."""
        return self._by_handler.get(handler, [])

    def with_job(self, metadata: Mapping[str, Any]) -> list[Instance]:
        """Return the instances that have a job or, for a stored job, its handler."""
        if "handler" in metadata:
            return self.with_handler(metadata["handler"])
        return [instance for holding in self.holdings(metadata) for instance in holding.instances]

    def holdings(self, metadata: Mapping[str, Any]) -> list[Holding]:
        """Return the definitions of a job that is defined in code, oldest first."""
        registrations = registrations_of(metadata)
        own = {id(instance) for holder in registrations for instance in self._with_key(holder)}
        holdings = []
        for holder, registration in registrations.items():
            if registration.definition is not None:
                group = [instance for instance in self.with_holder(holder) if id(instance) not in own]
                holdings.append(Holding(registration, self._with_key(holder) or group))
        return holdings

    def _with_key(self, holder: str) -> list[Instance]:
        instances = self.with_holder(holder)
        is_group = any(instance.report and instance.report.group == holder for instance in instances[:1])
        return [] if is_group else instances

    def has_successor(self, instance: Instance) -> bool:
        """Return whether a newer instance of the same application is running and has registered all its jobs."""
        newer = (other for other in self.running if other.since > instance.since and not is_registering(other))
        return any(_same_application(instance, other) for other in newer)

    def warnings(self, now_ms: int) -> list[str]:
        """Return a message for each problem that running instances of earlier releases cause."""
        messages = []
        if too_old := [instance for instance in self.running if not instance.supported]:
            messages.append(
                f"Instances of a leaselib release that is too old to share this store are running: {_names(too_old)}. "
                "Their jobs are not monitored. Stop or upgrade them, then run `leaselib repair`."
            )
        for handler in sorted(self.paused_handlers(now_ms)):
            unaware = [one for one in self.with_handler(handler) if one.alive and is_earlier_release(one)]
            if unaware:
                messages.append(
                    f"The handler {handler!r} is paused, but instances of the previous leaselib release still run its "
                    f"jobs: {_names(unaware)}. Stop or upgrade them."
                )
        return messages

    def rerun_warnings(self) -> list[str]:
        """Return a message if running instances would start queued reruns that a pause should hold."""
        unaware = [one for one in self.running if one.supported and is_earlier_release(one)]
        if not unaware:
            return []
        problem = "Instances of the previous leaselib release start queued reruns even during a pause"
        return [f"{problem}: {_names(unaware)}. Stop or upgrade them."]


def count_workers(instances: list[Instance]) -> WorkerCount:
    """Add up the workers of some instances."""
    return WorkerCount(sum(one.busy_workers or 0 for one in instances), sum(one.workers for one in instances))


def holders_of(instance: Instance) -> tuple[str, ...]:
    """Return the instance's own holder and that of its group. An unsupported instance has neither."""
    report = instance.report
    return () if report is None or report.group is None else (report.key, report.group)


def is_earlier_release(instance: Instance | InstanceInfo) -> bool:
    """Return whether an instance runs a release before 0.3, which is the first to report its busy workers."""
    return instance.busy_workers is None


def is_registering(instance: Instance) -> bool:
    """Return whether an instance has jobs whose records do not show it yet."""
    return instance.report is not None and instance.report.registering


def _same_application(earlier: Instance, later: Instance) -> bool:
    if earlier.report is None or later.report is None:
        return False
    return earlier.report.group in (later.report.group, *later.report.related_groups)


def _names(instances: list[Instance]) -> str:
    names = sorted(instance.name for instance in instances)
    others = len(names) - MAX_NAMED_INSTANCES
    return ", ".join(names[:MAX_NAMED_INSTANCES]) + (f" and {others} more" if others > 0 else "")
