"""The options that apply to a job, for the instance that runs it and for readers that do not have its code.

A job in code has them in its registration. A stored job has its own in its definition, and inherits the others from its
handler, for which instances report them. Defaults are stored nowhere.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from leaselib._model import registry
from leaselib._model.decoding import skip_invalid
from leaselib._model.entries import InstanceInfo
from leaselib._model.records import JobState

DEFAULT_MAX_ATTEMPTS = 3
DEFAULT_JITTER_MS = 1_000
LIMIT_OPTIONS = {"max_late", "catch_up"}
RECURRING_PREFIX = "recurring_"
"""Marks those of a handler's `LIMIT_OPTIONS` that come from its scheduler, and so set no limit for one-offs."""


class StoredJobOptions(NamedTuple):
    """The options of a stored job, with durations in seconds.

    Attributes:
        chosen: The options that were set, and that apply to the job. Monitoring shows them.
        implied: What an instance uses for the `LIMIT_OPTIONS` that were not chosen for a one-off.
    """

    chosen: dict[str, Any]
    implied: dict[str, Any]


class HandlerOptions:
    """The `StoredHandler.reported_options` of a handler. They can be read only as one of its jobs inherits them."""

    def __init__(self, reported: Mapping[str, Any] | None = None) -> None:
        self._options = dict(skip_invalid(_in_seconds, (reported or {}).items()))

    def for_job(self, own: Mapping[str, Any], *, is_one_off: bool) -> StoredJobOptions:
        """Combine them with a job's own options. Each of those overrides the handler's, even if it is None."""
        chosen = {**self._options, **own}
        if "lease" in own and "heartbeat" not in own:
            chosen.pop("heartbeat", None)  # It was chosen for another lease.
        elif "heartbeat" in own and "lease" in chosen and "lease" not in own:
            longest_ms = round(chosen["lease"] * 1000) // 2 - 1
            chosen["heartbeat"] = min(own["heartbeat"], longest_ms / 1000)

        of_scheduler = {}
        for name in LIMIT_OPTIONS:
            if RECURRING_PREFIX + name in chosen:
                of_scheduler[name] = chosen.pop(RECURRING_PREFIX + name)
        if not is_one_off:
            return StoredJobOptions(of_scheduler | chosen, implied={})
        if "max_late" in chosen:
            return StoredJobOptions(chosen, implied={"catch_up": 0})  # Any other would extend the chosen limit.
        return StoredJobOptions(chosen, implied=of_scheduler)


def _in_seconds(option: tuple[str, Any]) -> tuple[str, Any]:
    """Convert a reported option to the form that definitions have. Raise TypeError for a duration that is unset."""
    key, value = option
    return (key.removesuffix("_ms"), value / 1000) if key.endswith("_ms") else option


def options_of_handler(reports: Iterable[InstanceInfo], handler: str) -> HandlerOptions:
    """Return a handler's options as the newest of these instances reports them. Release 1.0 reports only its limits."""
    report = registry.newest_with_handler(reports, handler)
    if report is None:
        return HandlerOptions()
    return HandlerOptions(report.handler_options.get(handler, report.handler_limits.get(handler)))


class RecordedOptions(NamedTuple):
    """The options that an operator's action needs. See `JobOptions` for the fields."""

    max_attempts: int = DEFAULT_MAX_ATTEMPTS
    max_jitter_ms: int = DEFAULT_JITTER_MS
    allows_overlap: bool = False


def max_jitter_ms(jitter_ms: int | None, max_late_ms: int) -> int:
    """Return the longest random delay before a job's claim. A short interval between slots can reduce it further."""
    return min(DEFAULT_JITTER_MS if jitter_ms is None else jitter_ms, max_late_ms // 2)


def read_options(state: JobState, handler: HandlerOptions | None = None) -> RecordedOptions:
    """Return a job's options, or the defaults if they are malformed. For a stored job, pass those of its handler."""
    return next(skip_invalid(lambda one: _read(one, handler or HandlerOptions()), [state]), RecordedOptions())


def _read(state: JobState, handler: HandlerOptions) -> RecordedOptions:
    stored = registry.stored_definition_of(state.metadata)
    if stored is None:
        newest = registry.newest_registration(registry.registrations_of(state.metadata).values())
        fields = {} if newest is None else newest.fields()
    else:
        # The scheduler's `max_late` caps the jitter of a one-off too.
        fields = handler.for_job(stored.options, is_one_off=False).chosen
        for name in ("jitter", "max_late"):
            if fields.get(name) is not None:
                fields[f"{name}_ms"] = round(fields[name] * 1000)
    return RecordedOptions(
        max_attempts=int(fields.get("max_attempts", DEFAULT_MAX_ATTEMPTS)),
        max_jitter_ms=max_jitter_ms(fields.get("jitter_ms"), fields.get("max_late_ms", registry.DEFAULT_MAX_LATE_MS)),
        allows_overlap=fields.get("overlap") == "allow",
    )
