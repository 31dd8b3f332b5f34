"""Create, edit and delete stored jobs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from leaselib._config.stored import validate_definition
from leaselib._model import registry
from leaselib._model.metadata import DECODE_ERRORS
from leaselib._model.records import JobState
from leaselib._model.registry import STORED_DEFINITION_KEY, StoredDefinition
from leaselib._model.requests import UpdateJobMetadata
from leaselib._operations.storage import Storage
from leaselib._operations.updates import Change, update_job
from leaselib._util import randomness
from leaselib._util.logs import get_logger
from leaselib._util.validation import Duration, check_name, duration_ms
from leaselib.errors import ConfigurationError
from leaselib.schedules import At, Schedule, parse_schedule, schedule_warnings

_log = get_logger("leaselib.store")

MAX_UPDATE_TRIES = 20
"""Each failed try means that another change of the same job has succeeded."""
JUST_BEGUN_MS = 10_000
"""A new recurring job still runs its very first slot if that is at most this old."""
_VERSION_LENGTH = 16


class StoredJobs:
    """Changes stored jobs, on the store's own connections or in the transaction of `connection`."""

    def __init__(self, store: Storage, *, connection: Any, timeout: float) -> None:
        self._store = store
        self._connection = connection
        self._timeout = timeout

    def put(
        self,
        name: str,
        handler: str,
        schedule: Schedule,
        kwargs: Mapping[str, Any] | None,
        retention: Duration,
        options: Mapping[str, Any],
    ) -> bool:
        name = check_name("job name", name)
        definition = validate_definition(handler, schedule, kwargs, options)
        retention_ms = duration_ms("retention", retention, min_ms=0)
        warnings: list[str] = []

        def plan(state: JobState, now_ms: int) -> Change | None:
            if self._is_in_code(state):
                raise ConfigurationError(
                    f"Job {name!r} is defined in code, so it cannot be a stored job. Choose another name. If no "
                    "program defines it any more, remove it with `leaselib purge`."
                )
            warnings[:] = _put_warnings(state, schedule)
            return plan_put(state, definition, retention_ms, new_version(), now_ms)

        changed = update_job(self._store, name, plan, timeout=self._timeout, connection=self._connection)
        if changed:
            for message in warnings:
                _log.warning("Job %r: %s", name, message)
        if (self._store.sharded or self._store.wait_replicas) and not changed:
            # The indexes are on another shard, which may have lost its data. Any update indexes the job again.
            self._store.send_request(UpdateJobMetadata.of(name, {}), self._timeout)
        return changed

    def delete(self, name: str) -> bool:
        def plan(state: JobState, now_ms: int) -> Change | None:
            if self._is_in_code(state):
                raise ConfigurationError(
                    f"Job {name!r} is defined in code, and delete_job deletes only stored jobs. Pause the job, or "
                    "deploy the application without it."
                )
            return plan_delete(state, now_ms)

        return update_job(
            self._store, check_name("job name", name), plan, timeout=self._timeout, connection=self._connection
        )

    def _is_in_code(self, state: JobState) -> bool:
        facts = state.facts
        return not facts.is_stored and (facts.is_defined or self._store._local_jobs.get(state.job) is not None)


def new_version() -> str:
    """Return a random version for a definition. The store refuses claims that carry any other."""
    return randomness.SYSTEM.token()[:_VERSION_LENGTH]


def plan_put(
    state: JobState, definition: StoredDefinition, retention_ms: int, version: str, now_ms: int
) -> Change | None:
    """Return the change that gives a job a definition, or None if it has that definition already."""
    metadata: Mapping[str, Any] = state.metadata
    text = definition.encode()
    if metadata.get(STORED_DEFINITION_KEY) == text and metadata.get("retention") == retention_ms:
        return None

    max_late_ms = round(definition.options.get("max_late", registry.DEFAULT_MAX_LATE_MS / 1000) * 1000)
    overdue_after_ms = max_late_ms + registry.OVERDUE_GRACE_MS
    changes: dict[str, object] = {
        STORED_DEFINITION_KEY: text,
        "version": version,
        "handler": definition.handler,
        "retention": retention_ms,
        "removed": None,
    }
    if _stored_schedule(metadata) == definition.schedule:
        # The due slot stays as it is, and runs under the new definition.
        changes["overdue_after"] = overdue_after_ms
        if "expires" in metadata:
            changes["expires"] = now_ms + retention_ms
    else:
        due_ms = _first_slot_ms(parse_schedule(definition.schedule), state, now_ms)
        changes.update(since=now_ms, due=due_ms, expires=None, schedule=None)
        changes["overdue_after"] = overdue_after_ms + max(0, now_ms - due_ms)  # Do not count the time before now.
    # Without "removed", a delayed copy of the update that created a job would create it again after its deletion.
    return Change(changes, expected={key: metadata.get(key) for key in ("version", "since", "removed")})


def plan_delete(state: JobState, now_ms: int) -> Change | None:
    """Return the change that deletes a stored job, or None if there is no such job."""
    if "version" not in state.metadata:
        return None
    changes = {**registry.removal(state.metadata, now_ms), "paused": None, "schedule": None}
    return Change(changes, expected={"version": state.metadata["version"]})


def _put_warnings(state: JobState, schedule: Schedule) -> list[str]:
    """Return a message for each likely mistake in a job's new schedule."""
    if _stored_schedule(state.metadata) == schedule.describe():
        return []
    messages = schedule_warnings(schedule)
    if isinstance(schedule, At) and state.newest is not None and schedule.slot_ms == state.newest.slot_ms:
        messages.append(
            f"The schedule ({schedule.describe()}) will not run, because the job has already run for that time. Give "
            "it the current time, or use another name."
        )
    return messages


def _stored_schedule(metadata: Mapping[str, Any]) -> str | None:
    try:
        definition = registry.stored_definition_of(metadata)
    except DECODE_ERRORS:
        return None  # The new definition replaces the malformed one.
    return None if definition is None else definition.schedule


def _first_slot_ms(schedule: Schedule, state: JobState, now_ms: int) -> int:
    """Return the first slot of a new schedule.

    It is in the past only for a one-off, and for a schedule that has just begun, as with `Every(start=now)`.
    """
    if isinstance(schedule, At):
        if state.newest is not None and schedule.slot_ms < state.newest.slot_ms:
            return state.newest.slot_ms + 1  # The lease rules refuse a slot that a newer run has overtaken.
        return schedule.slot_ms
    recent_ms = now_ms - JUST_BEGUN_MS
    has_just_begun = schedule.latest_ms(recent_ms) is None
    slot_ms = schedule.next_ms(recent_ms if has_just_begun else now_ms)
    if slot_ms is None:
        raise ConfigurationError(f"The schedule ({schedule.describe()}) has no further slots. Check its end.")
    return slot_ms
