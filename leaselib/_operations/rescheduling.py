"""Override the schedule of a job that is defined in code, or edit that of a stored job."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from leaselib._config.stored import validate_definition
from leaselib._model import registry
from leaselib._model.metadata import DECODE_ERRORS, ScheduleOverride
from leaselib._model.records import JobState
from leaselib._model.requests import UpdateJobMetadata
from leaselib._operations.action import Action
from leaselib._operations.stored_jobs import MAX_UPDATE_TRIES, new_version, plan_put
from leaselib._util.logs import get_logger
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Cron, Schedule, parse_schedule, schedule_warnings
from leaselib.schedules._typed import parse_typed_schedule

_log = get_logger("leaselib.store")


class Rescheduling(Action):
    """Changes a job's schedule. Instances learn of it from the audit log; until then the store refuses their claims."""

    def reschedule(self, job: str, schedule: Schedule | str | None) -> None:
        requested = None if schedule is None else _parse(schedule)
        self._check_known(job)
        for _ in range(MAX_UPDATE_TRIES):
            state = self._store.job_states([job], 0, self._timeout)[job]
            if isinstance(state, StoreError):
                text, update = self._plan_override(JobState(job), requested, force=True)
            elif state.facts.is_stored:
                text, update = self._plan_edit(state, requested)
            else:
                text, update = self._plan_override(state, requested, force=False)
            if update is None or self._store.send_request(update, self._timeout):
                self._audit(self._record(job, "reschedule")._replace(schedule=text))
                return
        raise StoreError(f"Job {job!r} is malformed or is being changed continuously. Check `leaselib status`.")

    def _plan_override(
        self, state: JobState, requested: Schedule | None, *, force: bool
    ) -> tuple[str | None, UpdateJobMetadata | None]:
        override = state.facts.override
        current = None if override is None else override.schedule
        in_code = self._schedule_in_code(state)
        schedule = None if requested is None else _in_zone_of(requested, current, in_code)
        text = None if schedule is None else schedule.describe()
        if text == current and not force:
            return text, None  # Storing the same schedule with a new time would refuse a slot that is already due.
        now_ms = self._now_ms()
        changes: dict[str, object] = {"schedule": list(ScheduleOverride(text, now_ms, self._actor, self._reason))}
        if state.facts.is_defined:
            # Only its instances know the slots of a custom schedule. Their next run sets the due time again.
            effective = schedule or _read(in_code)
            changes["due"] = None if effective is None else effective.next_ms(now_ms)
        expected = {"version": None} if force else {"version": None, "since": state.facts.since_ms}
        return text, UpdateJobMetadata.of(state.job, changes, expected)

    def _plan_edit(self, state: JobState, requested: Schedule | None) -> tuple[str, UpdateJobMetadata | None]:
        if requested is None:
            raise ConfigurationError(
                f"Job {state.job!r} is a stored job, so it has no schedule in code to restore. Give a new schedule."
            )
        try:
            metadata: Mapping[str, Any] = state.metadata
            old = registry.StoredDefinition.decode(metadata[registry.STORED_DEFINITION_KEY])
            retention_ms = state.metadata["retention"]
        except DECODE_ERRORS:
            raise StoreError(f"The definition of job {state.job!r} is malformed. Replace it with put_job.") from None
        new = validate_definition(old.handler, _in_zone_of(requested, old.schedule), old.kwargs, old.options)
        change = plan_put(state, new, retention_ms, new_version(), self._now_ms())
        return new.schedule, None if change is None else UpdateJobMetadata.of(state.job, *change)

    def _schedule_in_code(self, state: JobState) -> str | None:
        newest = registry.newest_registration(registry.registrations_of(state.metadata).values())
        if newest is not None:
            return str(newest.fields()["schedule"])
        job = self._store._local_jobs.get(state.job)
        return None if job is None else job.schedule.describe()


def _parse(schedule: Schedule | str) -> Schedule:
    if isinstance(schedule, str):
        schedule = parse_typed_schedule(schedule)
    if not isinstance(schedule, Schedule):
        raise ConfigurationError(
            f"schedule must be a Schedule such as Every(minutes=5), a string or None, got {schedule!r:.100}."
        )
    for message in schedule_warnings(schedule):
        _log.warning("%s", message)
    rebuilt = parse_schedule(schedule.describe())  # This proves that other instances can rebuild the schedule.
    return schedule if type(schedule) is Cron else rebuilt  # A description cannot say that the zone was left out.


def _in_zone_of(schedule: Schedule, *descriptions: str | None) -> Schedule:
    """Give a cron schedule that names no time zone the zone of the first described cron schedule."""
    if not isinstance(schedule, Cron) or schedule._has_own_zone:
        return schedule
    for text in descriptions:
        if text is not None and text.startswith("cron "):
            try:
                previous = parse_schedule(text)
            except ConfigurationError as error:
                raise ConfigurationError(f"Cannot keep the job's time zone. Name a zone explicitly. {error}") from None
            if isinstance(previous, Cron):
                return schedule._with_default_zone(previous.tz)
    return schedule


def _read(text: str | None) -> Schedule | None:
    with suppress(ConfigurationError):
        return None if text is None else parse_schedule(text)
    return None
