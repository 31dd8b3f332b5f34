"""The part of `Store` that creates, edits and deletes stored jobs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from leaselib._config.options import StoredOptionsDict
from leaselib._config.stored import DEFAULT_RETENTION_S, validate_definition
from leaselib._model import registry
from leaselib._model.metadata import DECODE_ERRORS, EntryKind
from leaselib._model.records import JobState
from leaselib._model.registry import STORED_DEFINITION_KEY, StoredDefinition
from leaselib._model.requests import GetJobStates, ListEntries, Ping, Request, UpdateJobMetadata
from leaselib._process import registry as process_registry
from leaselib._util import randomness
from leaselib._util.clock import to_ms
from leaselib._util.logs import get_logger
from leaselib._util.validation import Duration, check_name, duration_ms
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import At, Schedule, parse_schedule, schedule_warnings
from leaselib.stores._client import DEFAULT_TIMEOUT_S
from leaselib.stores._leases import LeaseOperations

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")

_log = get_logger("leaselib.store")

MAX_UPDATE_TRIES = 20
"""Each failed try means that another change of the same job has succeeded."""
JUST_BEGUN_MS = 10_000
"""A new recurring job still runs its very first slot if that is at most this old."""
_VERSION_LENGTH = 16


class Change(NamedTuple):
    """A metadata update, and the values that it was derived from."""

    changes: dict[str, object]
    expected: dict[str, object]


class StoredJobs(LeaseOperations):
    """Jobs that are defined in the store rather than in code. See `Store` for timeouts and errors."""

    sharded: bool

    def put_job(
        self,
        name: str,
        handler: str,
        schedule: Schedule,
        *,
        kwargs: Mapping[str, Any] | None = None,
        retention: Duration = DEFAULT_RETENTION_S,
        connection: Any = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        **options: Unpack[StoredOptionsDict],
    ) -> bool:
        """Create or edit a stored job. Any instance that has the handler can run it.

        Once this method returns, no run starts under an earlier definition. A run that has started keeps its
        arguments, also after a takeover.

        Args:
            name: The job's name.
            handler: The name of a function that instances register with `Scheduler.handler`.
            schedule: An `At`, `Every` or `Cron`.
            kwargs: The handler's keyword arguments: JSON values of at most 16 KiB in total.
            retention: How long the job and its runs are kept after its last slot, in seconds or as a timedelta.
            connection: On SQLite and PostgreSQL, a connection to the store's database. The change then commits or
                rolls back with that connection's transaction.
            timeout: The time limit per round trip, in seconds.
            **options: Job options that override the handler's, such as `max_late` and `max_attempts`.

        Returns:
            False if the job already had this definition, in which case nothing changes.

        Raises:
            ConfigurationError: An argument is invalid, or a job of that name is defined in code.
        """
        name = check_name("job name", name)
        definition = validate_definition(handler, schedule, kwargs, options)
        retention_ms = duration_ms("retention", retention, min_ms=0)
        warnings: list[str] = []

        def plan(state: JobState, now_ms: int) -> Change | None:
            if self._is_in_code(state, now_ms, connection, timeout):
                raise ConfigurationError(
                    f"Job {name!r} is defined in code, so it cannot be a stored job. Choose another name. If no "
                    "program defines it any more, remove it with `leaselib purge`."
                )
            warnings[:] = _put_warnings(state, schedule)
            return plan_put(state, definition, retention_ms, new_version(), now_ms)

        changed = self._change_job(name, plan, connection, timeout)
        if changed:
            for message in warnings:
                _log.warning("Job %r: %s", name, message)
        if self.sharded and not changed:
            # The indexes are on another shard, which may have lost its data. Any update indexes the job again.
            self.send_request(UpdateJobMetadata.of(name, {}), timeout)
        return changed

    def delete_job(self, name: str, *, connection: Any = None, timeout: float = DEFAULT_TIMEOUT_S) -> bool:
        """Delete a stored job. No new run starts once this method returns. Use `cancel` to stop an unfinished one.

        Args:
            name: The job's name.
            connection: As for `put_job`.
            timeout: The time limit per round trip, in seconds.

        Returns:
            False if there was no such job.

        Raises:
            ConfigurationError: The job is defined in code.
        """

        def plan(state: JobState, now_ms: int) -> Change | None:
            if self._is_in_code(state, now_ms, connection, timeout):
                raise ConfigurationError(
                    f"Job {name!r} is defined in code, and delete_job deletes only stored jobs. Pause the job, or "
                    "deploy the application without it."
                )
            return plan_delete(state, now_ms)

        return self._change_job(check_name("job name", name), plan, connection, timeout)

    def _change_job(
        self, name: str, plan: Callable[[JobState, int], Change | None], connection: Any, timeout: float
    ) -> bool:
        """Read a job and apply the change that `plan` derives from it. Start again if the job changes meanwhile."""
        for _ in range(MAX_UPDATE_TRIES):
            reads: list[Request[Any]] = [GetJobStates((name,), counted=1), Ping(job=name)]
            (state,), pong = self._send_on(connection, reads, timeout)
            if isinstance(state, StoreError):
                raise state
            change = plan(state, to_ms(pong.now))
            if change is None:
                return False
            (updated,) = self._send_on(connection, [UpdateJobMetadata.of(name, *change)], timeout)
            if updated:
                return True
        raise StoreError(f"Job {name!r} is being changed continuously by others. Try again.", transient=True, job=name)

    def _send_on(self, connection: Any, requests: list[Request[T]], timeout: float) -> list[T]:
        if connection is None:
            return self.send_requests(requests, timeout)
        return [self._send_in_transaction(connection, request) for request in requests]

    def _is_in_code(self, state: JobState, now_ms: int, connection: Any, timeout: float) -> bool:
        if "version" in state.metadata:
            return False
        in_code = "since" in state.metadata or any(
            scheduler.store is self and scheduler._has_job(state.job) for scheduler in process_registry.schedulers
        )
        if not in_code and state.newest is not None and "removed" not in state.metadata:
            # Instances of older releases run jobs without registering them.
            (entries,) = self._send_on(connection, [ListEntries(EntryKind.INSTANCES)], timeout)
            in_code = any(instance.group is None for instance in registry.running_instances(entries, now_ms))
        return in_code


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
