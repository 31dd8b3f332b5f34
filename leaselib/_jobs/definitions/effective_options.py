"""The options that apply to a job, for the instance that runs it and for readers that do not have its code.

A stored job takes each option from the first of these places that sets it:

1. Its own definition, even if the value is None.
2. Its handler.
3. Its handler's scheduler. But a one-off runs however late it is, unless it or its handler sets a limit.
4. The defaults, which are stored nowhere.

Two options are called *limits*, because they limit how late a slot may start: `max_late` and, mainly after downtime,
`catch_up`. `max_late` also caps the *jitter*, the random delay before a claim.

Each instance publishes most options of its handlers in its presence report, merged with those of its scheduler. A job
in code has them in its registration. Stored definitions have durations in seconds. Reports and registrations have
durations in milliseconds, under keys ending in `_ms`.
"""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import read_schedule
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.records import JobState
from leaselib.schedules import At

DEFAULT_MAX_ATTEMPTS = 3
DEFAULT_JITTER_MS = 1_000
LIMIT_OPTIONS = {"max_late", "catch_up"}
RECURRING_PREFIX = "recurring_"
"""In a report, this prefix marks a limit that was set on the scheduler. It normally binds only recurring jobs."""


class StoredJobOptions(NamedTuple):
    """The options of a stored job, with durations in seconds.

    Attributes:
        chosen: The options that were set, and that apply to the job. Monitoring shows them. A one-off that has no limit
            here runs however late it is.
        implied: For a one-off, fallback values for the limits. The instance that runs the job uses them where `chosen`
            has no value. They do not stop a one-off that runs however late, but `max_late` still caps its jitter.
    """

    chosen: dict[str, Any]
    implied: dict[str, Any]


class HandlerOptions:
    """The options that an instance reports for a handler. See `reported_options` in `_jobs.config.stored`.

    `for_job` is the only way to read them, because their effect depends on the job that inherits them.
    """

    def __init__(self, reported: Mapping[str, Any] | None = None) -> None:
        self._inherited_s = dict(skip_invalid(_in_seconds, (reported or {}).items()))

    def for_job(self, own_s: Mapping[str, Any], *, is_one_off: bool) -> StoredJobOptions:
        """Combine the handler's options with a job's own options, whose durations are in seconds."""
        chosen_s = {**self._inherited_s, **own_s}
        if "lease" in own_s and "heartbeat" not in own_s:
            # The handler's heartbeat was chosen for another lease.
            chosen_s.pop("heartbeat", None)
        elif "heartbeat" in own_s and "lease" in chosen_s and "lease" not in own_s:
            # The job's heartbeat must stay under half of the inherited lease.
            lease_ms = round(chosen_s["lease"] * 1000)
            max_heartbeat_ms = lease_ms // 2 - 1
            chosen_s["heartbeat"] = min(own_s["heartbeat"], max_heartbeat_ms / 1000)

        scheduler_limits_s = {}
        for name in LIMIT_OPTIONS:
            if RECURRING_PREFIX + name in chosen_s:
                scheduler_limits_s[name] = chosen_s.pop(RECURRING_PREFIX + name)
        if not is_one_off:
            return StoredJobOptions(scheduler_limits_s | chosen_s, implied={})
        if "max_late" in chosen_s:
            # Let `catch_up` fall back on 0. With the scheduler's value or the default, the job could start later than
            # its `max_late` allows.
            return StoredJobOptions(chosen_s, implied={"catch_up": 0})
        return StoredJobOptions(chosen_s, implied=scheduler_limits_s)


def _in_seconds(option: tuple[str, Any]) -> tuple[str, Any]:
    """Convert a reported option to the form that stored definitions have, with a duration in seconds.

    For an unset duration, dividing None raises TypeError. `skip_invalid` then omits the option.
    """
    key, value = option
    return (key.removesuffix("_ms"), value / 1000) if key.endswith("_ms") else option


def options_of_handler(reports: Iterable[InstanceInfo], handler: str) -> HandlerOptions:
    """Return a handler's options from the report of the newest instance that has the handler."""
    report = registry.newest_with_handler(reports, handler)
    if report is None:
        return HandlerOptions()
    return HandlerOptions(report.handler_options.get(handler))


class RecordedOptions(NamedTuple):
    """The options that an operator's action needs. See `JobOptions` for the fields.

    `has_limit` says whether `max_late` or `catch_up` was set.
    """

    max_attempts: int = DEFAULT_MAX_ATTEMPTS
    max_jitter_ms: int = DEFAULT_JITTER_MS
    allows_overlap: bool = False
    max_late_ms: int = registry.DEFAULT_MAX_LATE_MS
    catch_up_ms: int = registry.DEFAULT_CATCH_UP_MS
    has_limit: bool = False


def max_jitter_ms(jitter_ms: int | None, max_late_ms: int) -> int:
    """Return the longest random delay before a job's claim. A short interval between slots can reduce it further."""
    return min(DEFAULT_JITTER_MS if jitter_ms is None else jitter_ms, max_late_ms // 2)


def read_options(state: JobState, handler: HandlerOptions | None = None) -> RecordedOptions:
    """Return a job's options, or the defaults if they are malformed. A stored job also needs `handler`."""
    return next(skip_invalid(lambda one: _read(one, handler or HandlerOptions()), [state]), RecordedOptions())


def _read(state: JobState, handler: HandlerOptions) -> RecordedOptions:
    stored = registry.stored_definition_of(state.metadata)
    if stored is None:
        newest = registry.newest_registration(registry.registrations_of(state.metadata).values())
        fields = {} if newest is None else newest.fields()
        limits_ms = {name: fields[f"{name}_ms"] for name in LIMIT_OPTIONS if f"{name}_ms" in fields}
        has_limit = bool(limits_ms)
    else:
        # The scheduler's `max_late` caps the jitter even of a one-off, but `for_job` puts it into `chosen` only for a
        # recurring job. So treat every job as recurring here.
        fields = handler.for_job(stored.options, is_one_off=False).chosen
        for name in ("jitter", "max_late"):
            duration_s = fields.get(name)
            if duration_s is not None:
                fields[f"{name}_ms"] = round(duration_s * 1000)
        chosen_s, implied_s = handler.for_job(stored.options, is_one_off=isinstance(read_schedule(stored.schedule), At))
        limits_s = {name: chosen_s.get(name, implied_s.get(name)) for name in LIMIT_OPTIONS}
        limits_ms = {name: round(limit_s * 1000) for name, limit_s in limits_s.items() if limit_s is not None}
        has_limit = not LIMIT_OPTIONS.isdisjoint(chosen_s)
        # Even after downtime, a stored job's slot may start within `max_late`. See `_jobs.config.stored`.
        on_time_ms = limits_ms.get("max_late", registry.DEFAULT_MAX_LATE_MS) + 1
        limits_ms["catch_up"] = max(limits_ms.get("catch_up", registry.DEFAULT_CATCH_UP_MS), on_time_ms)
    return RecordedOptions(
        max_attempts=int(fields.get("max_attempts", DEFAULT_MAX_ATTEMPTS)),
        max_jitter_ms=max_jitter_ms(fields.get("jitter_ms"), fields.get("max_late_ms", registry.DEFAULT_MAX_LATE_MS)),
        allows_overlap=fields.get("overlap") == "allow",
        max_late_ms=int(limits_ms.get("max_late", registry.DEFAULT_MAX_LATE_MS)),
        catch_up_ms=int(limits_ms.get("catch_up", registry.DEFAULT_CATCH_UP_MS)),
        has_limit=has_limit,
    )
