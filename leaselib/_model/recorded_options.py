"""The job options that an operator's action needs, although it does not have the job's code.

A job in code has them in its registration. A stored job has its own in its definition, and inherits the others from its
handler, for which instances report them. Defaults are stored nowhere.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from leaselib._model import registry
from leaselib._model.decoding import skip_invalid
from leaselib._model.records import JobState

DEFAULT_MAX_ATTEMPTS = 3
DEFAULT_JITTER_MS = 1_000


class RecordedOptions(NamedTuple):
    """See `JobOptions` for the fields."""

    max_attempts: int
    max_jitter_ms: int


def max_jitter_ms(jitter_ms: int | None, max_late_ms: int) -> int:
    """Return the longest random delay before a job's claim. A short interval between slots can reduce it further."""
    return min(DEFAULT_JITTER_MS if jitter_ms is None else jitter_ms, max_late_ms // 2)


def read_options(state: JobState, handler_limits: Mapping[str, int]) -> RecordedOptions:
    """Return a job's options. For a stored job, pass the `StoredHandler.limits` of its handler."""
    options = dict(handler_limits)
    for own_options in skip_invalid(_own_options, [state]):
        options.update(own_options)
    max_late_ms = options.get("max_late_ms", registry.DEFAULT_MAX_LATE_MS)
    return RecordedOptions(
        max_attempts=options.get("max_attempts", DEFAULT_MAX_ATTEMPTS),
        max_jitter_ms=max_jitter_ms(options.get("jitter_ms"), max_late_ms),
    )


def _own_options(state: JobState) -> dict[str, int]:
    """Return the options in a job's record, with durations in milliseconds."""
    stored = registry.stored_definition_of(state.metadata)
    if stored is None:
        newest = registry.newest_registration(registry.registrations_of(state.metadata).values())
        fields = {} if newest is None else newest.fields()
    else:
        fields = {"max_attempts": stored.options.get("max_attempts")}
        for name in ("jitter", "max_late"):
            if stored.options.get(name) is not None:
                fields[f"{name}_ms"] = round(stored.options[name] * 1000)
    names = ("max_attempts", "jitter_ms", "max_late_ms")
    return {name: int(fields[name]) for name in names if fields.get(name) is not None}
