"""Work out which definitions a job has, which of them is in force, and who can run it.

A `Holding` is one definition of a job together with the instances that have it.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache
from itertools import takewhile
from typing import Any, NamedTuple

from leaselib._model.fleet import Fleet, Holding
from leaselib._model.metadata import DECODE_ERRORS, schedule_override_of
from leaselib._model.records import JobState
from leaselib._model.registry import DEFAULT_MAX_LATE_MS, OVERDUE_GRACE_MS, StoredDefinition, stored_definition_of
from leaselib._model.views import Instance
from leaselib._monitoring.views import JobDefinition
from leaselib._util.clock import from_ms, to_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, parse_schedule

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
        dropped: Whether a deploy has dropped the job from the code.
        stored: The definition of a stored job.
    """

    state: JobState
    versions: tuple[JobDefinition, ...]
    instances: list[Instance]
    since_ms: int
    dropped: bool = False
    stored: StoredDefinition | None = None

    @property
    def handler(self) -> str | None:
        """The name of a stored job's handler."""
        return None if self.stored is None else self.stored.handler

    @property
    def running_instances(self) -> list[Instance]:
        """The instances that can run the job now."""
        return [instance for instance in self.instances if instance.alive]

    @property
    def schedule_text(self) -> str | None:
        """The description of the schedule in force."""
        override = schedule_override_of(self.state.metadata)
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
        return self.state.metadata.get("overdue_after", self.allowance_ms)

    @property
    def allowance_ms(self) -> int:
        """How long instances may take to start a slot, according to the job's options."""
        limits_ms: list[int] = [version.options.get("max_late_ms", DEFAULT_MAX_LATE_MS) for version in self.versions]
        return max(limits_ms, default=DEFAULT_MAX_LATE_MS) + OVERDUE_GRACE_MS


@lru_cache(maxsize=256)
def read_schedule(text: str | None) -> Schedule | None:
    """Parse a built-in schedule. Return None for a custom schedule, which only its application knows."""
    try:
        return None if text is None else parse_schedule(text)
    except ConfigurationError:
        return None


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
    since_ms = state.metadata.get("since", 0)
    version = _build_definition({**options, "schedule": stored.schedule}, instances, since_ms)
    return DefinedJob(state=state, versions=(version,), instances=instances, since_ms=since_ms, stored=stored)


def _define_in_code(state: JobState, fleet: Fleet) -> DefinedJob:
    holdings = sorted(_merge_equal(fleet.holdings(state.job, state.metadata)), key=_precedence, reverse=True)
    instances = [instance for holding in holdings for instance in holding.instances]
    last = max(instances, key=lambda instance: (instance.alive, instance.seen, instance.stopped), default=None)
    return DefinedJob(
        state=state,
        versions=tuple(_build_definition(one.definition, one.instances, _defined_ms(one)) for one in holdings),
        instances=instances,
        since_ms=_schedule_since_ms(state, holdings),
        dropped=last is not None and last.stopped and fleet.has_successor(last),
    )


def _merge_equal(holdings: list[Holding]) -> list[Holding]:
    """Merge equal definitions. Older releases do not name the function, so theirs match any."""
    by_settings: dict[str, dict[object, Holding]] = {}
    for holding in holdings:
        settings = json.dumps({**holding.definition, "function": None}, sort_keys=True)
        by_function = by_settings.setdefault(settings, {})
        preferred_function = max(by_function, key=lambda function: _precedence(by_function[function]), default=None)
        function = holding.definition.get("function") or preferred_function
        known = by_function.get(function)
        if known is None:
            by_function[function] = holding
        else:
            instances = known.instances + holding.instances
            by_function[function] = Holding(known.definition, instances, holding.registration or known.registration)
    return [holding for by_function in by_settings.values() for holding in by_function.values()]


def _precedence(holding: Holding) -> tuple[bool, int]:
    return any(instance.alive for instance in holding.instances), _defined_ms(holding)


def _defined_ms(holding: Holding) -> int:
    if holding.registration is not None:
        return holding.registration.registered_ms
    return min(to_ms(instance.since) for instance in holding.instances)


def _schedule_since_ms(state: JobState, holdings: list[Holding]) -> int:
    """Return when the current schedule took effect.

    Older releases do not store that time, so it is estimated from when their instances started.
    """
    same = list(takewhile(lambda one: one.definition["schedule"] == holdings[0].definition["schedule"], holdings))
    if "since" in state.metadata and (not same or any(holding.registration for holding in same)):
        return state.metadata["since"]
    instances = [instance for holding in same for instance in holding.instances]
    if state.newest is None:  # The job may have been added after its instances started.
        return min((_last_addition_ms(instance) for instance in instances), default=0)
    return min((to_ms(instance.since) for instance in instances), default=0)


def _last_addition_ms(instance: Instance) -> int:
    added_ms = instance.report.added_ms if instance.report else None
    return added_ms or to_ms(instance.since)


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
