"""Decide how a job's record must change to show which instances have the job.

A *registration* is the stored definition of a job in code. It is stored under a *registrant*, which is the key of one
instance, or the ID of a *group* of instances that started with identical jobs. An instance's own registration takes
precedence over its group's. `_jobs.definitions.registry` has the format.

Each update is conditional: it fails unless the record still has the values in `expected`.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

from leaselib._engine.core.jobs.code_jobs import CodeJob
from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.registry import (
    LAST_WRITER_KEY,
    Registration,
    newest_registration,
    registration_change,
    registration_of,
)
from leaselib._jobs.definitions.schedule_changes import describe_uneven_period
from leaselib._jobs.definitions.slots import read_schedule
from leaselib._jobs.missing import edits
from leaselib._jobs.wording.remedies import NAME_CONFLICT_ADVICE, SCHEDULE_CONFLICT_ADVICE
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.metadata import MetadataChanges
from leaselib._leases.records import JobState
from leaselib._leases.requests import UpdateJobMetadata
from leaselib.schedules import At

SHARED_KEY: Final = "shared"
"""Present once a job has been registered by instances that are not known to have the same set of jobs.

They may be different programs, so `plan_removal` only hides such a job instead of deleting it.
"""


class RunningInstances:
    """The presence reports of this instance and the other running ones, which show whose registrations are in use.

    Attributes:
        registrants: The keys and groups of all these instances.
        peers: Those registrants that are known to have started with exactly the same jobs as this instance.
    """

    def __init__(self, own: InstanceInfo, others: Sequence[InstanceInfo], store_ms: int) -> None:
        self.own = own
        self.own_key = own.key
        self.others = others
        self.store_ms = store_ms
        self.registrants = {own.key, own.group}
        self.peers = {own.key, own.group}
        for other in others:
            self.registrants.update((other.key, other.group))
            if other.group == own.group:
                self.peers.add(other.key)


def plan_registration(job: CodeJob, state: JobState, instances: RunningInstances) -> UpdateJobMetadata | None:
    """Return the update that registers a job for this instance, or None if its record is up to date.

    The definition of an instance that has just registered takes precedence, because it usually is the newer release.
    """
    metadata = state.metadata
    registrations = registry.registrations_of(metadata)
    newest = newest_registration(registrations.values())
    if newest is not None and _is_up_to_date(job, state, registrations, newest, instances):
        return None

    changes: MetadataChanges = {}
    for unused_registrant in registrations.keys() - instances.registrants:
        changes |= registration_change(unused_registrant, None)
    registrant = instances.own_key
    if job.in_group and instances.own.group:
        # Instances that start with the same jobs share this registrant, so a restart normally writes nothing.
        registrant = instances.own.group
    changes |= registration_change(registrant, _new_registration(job, registrations, newest, instances.store_ms))
    changes[LAST_WRITER_KEY] = instances.own_key
    if state.facts.ignores_slot != job.ignores_slot:  # The key tells a repair that one call redoes all missing slots.
        changes["ignores_slot"] = job.ignores_slot or None
    if _has_other_program(registrations, instances):
        changes[SHARED_KEY] = True
    # Set how long after its due time the job is overdue. If the job was hidden or awaiting deletion, undo that.
    changes |= {"overdue_after": job.options.max_late_ms + registry.OVERDUE_GRACE_MS, "removed": None, "expires": None}

    # Fail if a stored job has taken the name meanwhile (`version`), or if the schedule in code has changed (`since`).
    expected: dict[str, object] = {"version": None, "since": metadata.get("since")}
    if newest is None or newest.fields()["schedule"] != job.definition["schedule"]:
        changes.update(_new_schedule(job, state, instances.store_ms, replaces_another=newest is not None))
        changes |= _end_override_of_one_off(job, state, instances.store_ms)
        if registry.IMPORTED_SCHEDULE_KEY in metadata:
            changes[registry.IMPORTED_SCHEDULE_KEY] = None
        # The new due time comes after the lost slots (`lost_at`), and after an operator's last change of the schedule
        # (`schedule`). So also fail if either has changed.
        expected |= state.facts.expected("lost_at", "schedule")
    return UpdateJobMetadata.of(job.name, changes, expected)


def _is_up_to_date(
    job: CodeJob,
    state: JobState,
    registrations: Mapping[str, Registration],
    newest: Registration,
    instances: RunningInstances,
) -> bool:
    """Return whether this instance's definition is registered, and need not be registered again to take precedence."""
    own = registration_of(instances.own, registrations)
    if own is None or own.definition != job.definition_text or state.facts.is_unlisted:
        return False
    if newest.definition == own.definition and state.facts.ignores_slot == job.ignores_slot:
        return True
    if not job.registered:
        return False  # This instance has just got the job, so its definition takes precedence.

    # Another definition has been registered since. Leave it in effect while its registrant is running.
    for registrant, registration in registrations.items():
        if registration == newest and registrant in instances.registrants:
            return True
    return False


def _new_registration(
    job: CodeJob, registrations: Mapping[str, Registration], newest: Registration | None, store_ms: int
) -> Registration:
    identical = [other for other in registrations.values() if other.definition == job.definition_text]
    since_ms = min((other.since_ms for other in identical), default=store_ms)
    registered_ms = store_ms
    if newest is not None:
        registered_ms = max(store_ms, newest.registered_ms + 1)  # Only the most recent registration is in effect.
    return Registration(job.definition_text, since_ms, registered_ms)


def _has_other_program(registrations: Mapping[str, Registration], instances: RunningInstances) -> bool:
    """Return whether a job has a registrant that is not known to have started with this instance's jobs."""
    for registrant, registration in registrations.items():
        if registration.definition is not None and registrant not in instances.peers:
            return True
    return False


def _new_schedule(job: CodeJob, state: JobState, store_ms: int, *, replaces_another: bool) -> MetadataChanges:
    """Return the changes for a job's first registration, or for one with another schedule."""
    # `since` is when this schedule was defined. `changed` is set only if it replaces an earlier schedule.
    changes: MetadataChanges = {"since": store_ms, "changed": None}
    if replaces_another or job.previous_schedules:
        changes["changed"] = store_ms if job.changed_ms is None else job.changed_ms
    if not state.facts.is_overridden or state.facts.due_ms is None:  # An override keeps its due time.
        with suppress(Exception):  # A custom schedule may raise. That error is reported when the job is planned.
            due_ms = job.first_unsettled_ms(state, store_ms)
            if due_ms != state.facts.due_ms:
                changes["due"] = due_ms
    # Old releases did not list failures in the record. Add such a failure now, because a registration would hide it.
    return changes | edits.record_failure_of_old_release(state)


def _end_override_of_one_off(job: CodeJob, state: JobState, store_ms: int) -> MetadataChanges:
    """Return the changes that let a one-off run at its new time in code, after its old time was cancelled or moved."""
    override = state.facts.override
    if override is None or state.facts.overridden_one_off in (None, job.definition["schedule"]):
        return {}
    since_ms, schedule = store_ms, job.code_schedule
    if isinstance(schedule, At) and store_ms - schedule.slot_ms < job.options.catch_up_ms:
        since_ms = min(store_ms, schedule.slot_ms - 1)  # A new time that has just passed must still run.
    reset = override._replace(schedule=None, since_ms=since_ms)
    changes: MetadataChanges = {"schedule": list(reset), "overrides": None, "due": None}
    with suppress(Exception):  # A custom schedule may raise. That error is reported when the job is planned.
        changes["due"] = schedule.next_ms(since_ms)
    return changes


def plan_removal(state: JobState, instances: RunningInstances) -> UpdateJobMetadata | None:
    """Return the update for a job that this instance no longer has. If no other has it, hide or delete it."""
    metadata: Mapping[str, Any] = state.metadata
    if not metadata or state.facts.is_stored or state.facts.is_unlisted:
        return None
    registrations = registry.registrations_of(metadata)
    if any(registration_of(other, registrations) for other in instances.others):
        # Other instances still have the job, so remove it for this instance alone. If this instance's group has a
        # registration, the others may need it, so override it with an empty one. Otherwise delete this instance's own.
        empty = Registration(None, instances.store_ms, instances.store_ms)
        changes = registration_change(instances.own_key, empty if instances.own.group in registrations else None)
    elif SHARED_KEY in metadata or _has_other_program(registrations, instances):
        # Another program may have the job and merely be stopped. So keep its definition and runs, and only hide
        # the job unless it is paused.
        changes = registry.hiding(state.metadata, instances.store_ms)
    else:
        # Delete the definition. An instance that is just starting may have the job without having been seen. So keep
        # the runs for at least three presence intervals, which gives that instance time to register the job again.
        changes = registry.deletion(metadata, instances.store_ms, instances.own.max_silence_ms)
        changes["changed"] = instances.store_ms
    changes[LAST_WRITER_KEY] = instances.own_key
    # Fail if the job has meanwhile become a stored job, or has been registered or paused.
    expected = {"version": None, LAST_WRITER_KEY: metadata.get(LAST_WRITER_KEY), "paused": metadata.get("paused")}
    return UpdateJobMetadata.of(state.job, changes, expected)


def find_uneven_period(job: CodeJob, state: JobState, instances: RunningInstances) -> str | None:
    """Return a warning if registering the job's schedule leaves a day, week or month without a run, or gives it two."""
    if state.facts.is_overridden or state.facts.is_unlisted:
        return None  # An override is in effect, or the job was hidden or deleted.
    old_text, new_text = registry.schedule_in_code(state.metadata), job.definition["schedule"]
    warning = describe_uneven_period(state, old_text, new_text, instances.store_ms)
    if warning is None:
        return None

    # During a rolling deploy, restarting instances may register their own schedules again. To avoid repeated warnings,
    # give none if the new schedule has already been registered since the latest slot of either schedule.
    schedules = filter(None, map(read_schedule, (old_text, new_text)))
    latest_slot_ms = max(schedule.latest_ms(instances.store_ms) or 0 for schedule in schedules)
    is_old_schedule_in_use = False
    for registrant, registration in registry.registrations_of(state.metadata).items():
        text = registration.fields().get("schedule")
        if text == new_text and registration.registered_ms > latest_slot_ms:
            return None
        if text == old_text and registrant in instances.registrants - instances.peers:
            is_old_schedule_in_use = True
    if is_old_schedule_in_use:
        warning += " Instances that still have the old schedule follow it until they stop."
    return f"Job {job.name!r}: {warning}"


def find_disagreement(job: CodeJob, state: JobState, instances: RunningInstances) -> str | None:
    """Return a warning if another running instance has a different function or schedule under the job's name."""
    if not instances.others:
        return None
    registrations = registry.registrations_of(state.metadata)
    for other in instances.others:
        registration = registration_of(other, registrations)
        if registration is None or registration.definition == job.definition_text:
            continue
        theirs = registration.fields()
        for key, advice in (("function", NAME_CONFLICT_ADVICE), ("schedule", SCHEDULE_CONFLICT_ADVICE)):
            if theirs.get(key) != job.definition.get(key):
                return (
                    f"Job {job.name!r} has the {key} {job.definition.get(key)!r} here, but {theirs.get(key)!r:.300} on "
                    f"instance {other.name!r}. This is expected during a deploy. {advice}"
                )
    return None
