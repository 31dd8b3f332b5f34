"""Work out which definitions a job has, which of them is in force, and who can run it.

A `Holding` is one definition of a job together with the instances that have it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from leaselib._model.fleet import Fleet, Holding
from leaselib._model.metadata import DECODE_ERRORS, HANDLER_PREFIX, EntryKind, Pause, handler_pauses
from leaselib._model.records import JobState
from leaselib._model.registry import DEFAULT_MAX_LATE_MS, OVERDUE_GRACE_MS, StoredDefinition, stored_definition_of
from leaselib._model.slots import read_schedule
from leaselib._model.views import Instance
from leaselib._monitoring.views import JobDefinition
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.schedules import Schedule
from leaselib.stores import DEFAULT_TIMEOUT_S, Store

MAX_FORMER_INSTANCES = 3
"""The maximum number of stopped or dead instances listed for a definition. Each restart would otherwise add one."""
_DURATION_OPTIONS = ("lease", "heartbeat", "jitter", "catch_up", "max_late", "max_runtime")


class DefinedJob(NamedTuple):
    """A job's stored state with its definitions.

    Attributes:
        state: The stored state, including the newest run.
        versions: The distinct definitions. The first is in force.
        instances: The instances that have or had the job or its handler.
        since_ms: When the schedule of the first definition began to apply.
        dropped: Whether the job was removed, or a deploy seems to have dropped it from the code.
        stored: The definition of a stored job.
        handler_pause: The last pause of a stored job's handler, which may have ended.
    """

    state: JobState
    versions: tuple[JobDefinition, ...]
    instances: list[Instance]
    since_ms: int
    dropped: bool = False
    stored: StoredDefinition | None = None
    handler_pause: Pause | None = None

    @property
    def handler(self) -> str | None:
        """The name of a stored job's handler."""
        return None if self.stored is None else self.stored.handler

    @property
    def running_instances(self) -> list[Instance]:
        """The instances that can run the job now."""
        return [instance for instance in self.instances if instance.alive]

    @property
    def hung_instances(self) -> list[Instance]:
        """The running instances that do not start the job, because too many of its calls are hung."""
        if self.handler is not None and self.state.facts.due_ms is None and not self.state.unfinished:
            return []  # A finished job has nothing left to start.
        key = self.state.job if self.handler is None else HANDLER_PREFIX + self.handler
        return [instance for instance in self.running_instances if key in instance.hung]

    @property
    def pauses(self) -> list[Pause]:
        """The last pause of the job and that of its handler. Either may have ended."""
        return [pause for pause in (self.state.facts.pause, self.handler_pause) if pause is not None]

    @property
    def schedule_text(self) -> str | None:
        """The description of the schedule in force."""
        override = self.state.facts.override
        if override is not None and override.schedule is not None:
            return override.schedule
        return self.versions[0].schedule if self.versions else None

    @property
    def schedule(self) -> Schedule | None:
        """The schedule in force, or None if it is unknown or custom."""
        return read_schedule(self.schedule_text)

    @property
    def options(self) -> Mapping[str, Any]:
        """The options in force that differ from their defaults."""
        return self.versions[0].options if self.versions else {}

    @property
    def allows_overlap(self) -> bool:
        """Whether a slot can start while another run is unfinished."""
        return self.options.get("overlap") == "allow"

    @property
    def overdue_after_ms(self) -> int:
        """How long after its due slot the job is overdue."""
        recorded_ms = self.state.facts.overdue_after_ms
        return self.allowance_ms if recorded_ms is None else recorded_ms

    @property
    def allowance_ms(self) -> int:
        """How long instances may take to start a slot, according to the job's options."""
        limits_ms: list[int] = [version.options.get("max_late_ms", DEFAULT_MAX_LATE_MS) for version in self.versions]
        return max(limits_ms, default=DEFAULT_MAX_LATE_MS) + OVERDUE_GRACE_MS


def read_fleet(store: Store, instances: list[Instance] | None = None, timeout: float = DEFAULT_TIMEOUT_S) -> Fleet:
    """Read the pauses of handlers and, unless they are given, the instances."""
    pauses = handler_pauses(store.list_entries(EntryKind.HANDLER_PAUSES, timeout=timeout))
    return Fleet(store.instances(timeout=timeout) if instances is None else instances, pauses)


def define(state: JobState | StoreError, fleet: Fleet) -> DefinedJob | StoreError:
    """Combine a job's state with the instances that have it. Return an error if the job cannot be read."""
    if isinstance(state, StoreError):
        return state
    try:
        stored = stored_definition_of(state.metadata)
        return _define_in_code(state, fleet) if stored is None else _define_stored(state, stored, fleet)
    except DECODE_ERRORS as error:
        message = f"The definition of job {state.job!r} is malformed ({error!r:.100}). Define the job again."
        return StoreError(message, job=state.job)


def _define_stored(state: JobState, stored: StoredDefinition, fleet: Fleet) -> DefinedJob:
    options = dict(stored.options)
    for name in _DURATION_OPTIONS:
        if (seconds := options.pop(name, None)) is not None:
            options[f"{name}_ms"] = round(seconds * 1000)
    instances = fleet.with_handler(stored.handler)
    since_ms = state.facts.since_ms or 0
    return DefinedJob(
        state=state,
        versions=(_build_definition({**options, "schedule": stored.schedule}, instances, since_ms),),
        instances=instances,
        since_ms=since_ms,
        stored=stored,
        handler_pause=fleet.handler_pauses.get(stored.handler),
    )


def _define_in_code(state: JobState, fleet: Fleet) -> DefinedJob:
    holdings = sorted(_merge_equal(fleet.holdings(state.metadata)), key=_precedence, reverse=True)
    instances = [instance for holding in holdings for instance in holding.instances]
    last = max(instances, key=lambda instance: (instance.alive, instance.seen, instance.stopped), default=None)
    is_replaced = last is not None and last.stopped and fleet.has_successor(last)
    is_hidden = state.facts.is_removed and not (last is not None and last.alive)
    versions = [
        _build_definition(registration.fields(), holders, registration.registered_ms)
        for registration, holders in holdings
    ]
    return DefinedJob(
        state=state,
        versions=tuple(versions),
        instances=instances,
        since_ms=state.facts.since_ms or 0,
        dropped=is_replaced or is_hidden,
    )


def _merge_equal(holdings: list[Holding]) -> list[Holding]:
    """Merge the holdings that have the same definition, and keep the newest registration of each."""
    merged: dict[str | None, Holding] = {}
    for registration, instances in holdings:
        earlier = merged.get(registration.definition)
        merged[registration.definition] = Holding(registration, (earlier.instances if earlier else []) + instances)
    return list(merged.values())


def _precedence(holding: Holding) -> tuple[bool, int]:
    return any(instance.alive for instance in holding.instances), holding.registration.registered_ms


def _build_definition(fields: Mapping[str, Any], instances: list[Instance], defined_ms: int) -> JobDefinition:
    options = dict(sorted(fields.items()))
    schedule = options.pop("schedule")
    function = options.pop("function", None)
    running = sorted(instance.name for instance in instances if instance.alive)
    former = sorted((instance for instance in instances if not instance.alive), key=lambda instance: instance.seen)
    return JobDefinition(
        schedule=schedule,
        options=options,
        instances=(*running, *sorted(instance.name for instance in former[-MAX_FORMER_INSTANCES:])),
        alive=len(running),
        since=min((instance.since for instance in instances), default=from_ms(defined_ms)),
        until=max((instance.seen for instance in instances), default=from_ms(defined_ms)),
        stopped=bool(instances) and all(instance.stopped for instance in instances),
        function=function,
    )
