"""Decides how a job's record must change to show which instances have the job. See `_model.registry` for the format."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from leaselib._core.state import ScheduledJob
from leaselib._core.timetable import next_slot_ms
from leaselib._model import registry
from leaselib._model.metadata import InstanceInfo, schedule_override_of
from leaselib._model.records import JobState
from leaselib._model.registry import (
    LAST_WRITER_KEY,
    REGISTRATION_KEY_PREFIX,
    Registration,
    newest_registration,
    registration_of,
)
from leaselib._model.requests import UpdateJobMetadata


class Membership(NamedTuple):
    """This instance, the other running ones, and the store's time."""

    own: InstanceInfo
    others: Sequence[InstanceInfo]
    now_ms: int

    def holders(self) -> set[str | None]:
        """Return the holders whose registrations are in use."""
        return {holder for instance in (self.own, *self.others) for holder in (instance.key, instance.group)}


def plan_registration(job: ScheduledJob, state: JobState, members: Membership) -> UpdateJobMetadata | None:
    """Return the update that registers a job for this instance, or None if its record is up to date.

    The definition of an instance that has just registered takes precedence, because it usually is the newer release.
    """
    metadata = state.metadata
    registrations = registry.registrations_of(metadata)
    holders = members.holders()
    own = registration_of(members.own, registrations)
    newest = newest_registration(registrations.values())
    if own is not None and newest is not None and own.definition == job.definition_text and "removed" not in metadata:
        newest_is_in_use = any(registrations.get(holder or "") == newest for holder in holders)
        if newest.definition == own.definition or (job.registered and newest_is_in_use):
            return None

    identical = [other.since_ms for other in registrations.values() if other.definition == job.definition_text]
    registered_ms = members.now_ms if newest is None else max(members.now_ms, newest.registered_ms + 1)
    registration = Registration(job.definition_text, min(identical, default=members.now_ms), registered_ms)
    holder = members.own.group if job.in_group and members.own.group else members.own.key
    changes: dict[str, object] = {REGISTRATION_KEY_PREFIX + other: None for other in registrations.keys() - holders}
    changes[REGISTRATION_KEY_PREFIX + holder] = registration.to_json()
    changes[LAST_WRITER_KEY] = members.own.key
    changes.update(overdue_after=job.options.max_late_ms + registry.OVERDUE_GRACE_MS, removed=None, expires=None)
    if newest is None or newest.fields()["schedule"] != job.definition["schedule"]:
        changes.update(_new_schedule(job, state, members.now_ms, replaces_another=newest is not None))
    return UpdateJobMetadata.of(job.name, changes, expected={"version": None, "since": metadata.get("since")})


def _new_schedule(job: ScheduledJob, state: JobState, now_ms: int, *, replaces_another: bool) -> dict[str, object]:
    changes: dict[str, object] = {"since": now_ms, "changed": None}
    if replaces_another or job.replaces_schedule:
        changes["changed"] = now_ms if job.defined_ms is None else job.defined_ms
    with suppress(Exception):  # The timetable reports a schedule that raises.
        changes["due"] = next_slot_ms(job, now_ms)
    newest = state.newest
    if newest is not None and newest.status in ("failed", "interrupted") and "failures" not in state.metadata:
        changes.update(failed=True, failures=[newest.slot_ms])  # An older release did not record the outcome.
    return changes


def plan_removal(state: JobState, members: Membership) -> UpdateJobMetadata | None:
    """Return the update for a job that this instance no longer has. Without another holder, it removes the job."""
    metadata: Mapping[str, Any] = state.metadata
    if not metadata or "version" in metadata or "removed" in metadata:
        return None
    registrations = registry.registrations_of(metadata)
    # An instance of an older release has no group and does not register its jobs, so it may have this one.
    if any(other.group is None or registration_of(other, registrations) for other in members.others):
        hides_group = Registration(None, members.now_ms, members.now_ms).to_json()
        own_key = REGISTRATION_KEY_PREFIX + members.own.key
        changes: dict[str, object] = {own_key: hides_group if members.own.group in registrations else None}
    else:
        changes = registry.removal(metadata, members.now_ms)
    changes[LAST_WRITER_KEY] = members.own.key
    return UpdateJobMetadata.of(state.job, changes, {"version": None, LAST_WRITER_KEY: metadata.get(LAST_WRITER_KEY)})


def find_disagreement(job: ScheduledJob, state: JobState, members: Membership) -> str | None:
    """Return a warning if another running instance has a different function or schedule under the job's name."""
    registrations = registry.registrations_of(state.metadata)
    for other in members.others:
        registration = registration_of(other, registrations)
        if registration is None or registration.definition == job.definition_text:
            continue
        theirs = registration.fields()
        for key in ("function", "schedule"):
            if theirs.get(key) != job.definition.get(key):
                return (
                    f"Job {job.name!r} has the {key} {job.definition.get(key)!r} here, but {theirs.get(key)!r:.300} on "
                    f"instance {other.name!r}. This is expected during a deploy. If these are different jobs, rename "
                    "one, or give each application its own namespace."
                )
    return None


def schedule_changed_ms(job: ScheduledJob, state: JobState, now_ms: int) -> int | None:
    """Return when the job's schedule replaced a different one or the job was removed. Earlier slots were not due."""
    metadata: Mapping[str, Any] = state.metadata
    override = schedule_override_of(state.metadata)
    if override is not None and override.schedule is not None:
        return None
    registrations = registry.registrations_of(metadata).values()
    schedules = {other.fields()["schedule"] for other in registrations if other.definition is not None}
    if job.replaces_schedule or (schedules and job.definition["schedule"] not in schedules):
        return now_ms
    changed_ms = metadata.get("changed", metadata.get("removed"))
    return min(changed_ms, now_ms) if isinstance(changed_ms, int) else None
