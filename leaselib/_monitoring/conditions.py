"""The rules that decide whether a job is overdue, blocked or failed. Views, metrics and the scan all use them.

A job is overdue once its due slot is more than `overdue_after` in the past. Claims keep the due slot in the job's
record, but they cannot record everything: older releases do not move it, and a schedule change, a pause or a long run
can pass it without any claim. `due_slot_ms` accounts for these.
"""

from __future__ import annotations

from typing import NamedTuple

from leaselib._model.metadata import JobMetadata, last_skip_of, pause_of, schedule_override_of
from leaselib._model.records import Record
from leaselib._model.rules import horizon_ms
from leaselib._monitoring.definitions import DefinedJob
from leaselib.schedules import Schedule

BLOCKED_THRESHOLDS = ((2, 600_000), (10, 60_000))
"""A job is blocked once a single run has held up this many slots, the first of them this many milliseconds ago."""


class MissedSlots(NamedTuple):
    """A range of consecutive slots that should have started by now."""

    first_ms: int
    latest_ms: int


class Blockage(NamedTuple):
    """A run that keeps later slots from starting, and the first of these slots."""

    run: Record
    since_ms: int


def missed_slots(job: DefinedJob, now_ms: int) -> MissedSlots | None:
    """Return the slots that make the job overdue, or None if it is not overdue."""
    due_ms = due_slot_ms(job, now_ms)
    if due_ms is None or job.dropped or is_paused(job, now_ms):
        return None
    cutoff_ms = now_ms - job.overdue_after_ms
    # A slot that waits instead of being skipped gets its full allowance from the moment at which it could start.
    could_start_ms = max(applies_since_ms(job), _occupied_until_ms(job, now_ms))
    if due_ms > cutoff_ms or now_ms - could_start_ms < min(job.allowance_ms, job.overdue_after_ms):
        return None
    latest_ms = None if job.schedule is None else job.schedule.latest_ms(cutoff_ms)
    return MissedSlots(first_ms=due_ms, latest_ms=due_ms if latest_ms is None else max(due_ms, latest_ms))


def due_slot_ms(job: DefinedJob, now_ms: int) -> int | None:
    """Return the first slot that is still expected to start, or None if there is none."""
    metadata = job.state.metadata
    if not job.versions:
        return None
    recorded_ms = metadata.get("due")
    schedule = job.schedule
    if schedule is None:
        has_run = recorded_ms is not None and any(run.slot_ms >= recorded_ms for run in _runs(job, now_ms))
        return None if has_run else recorded_ms
    if is_waiting_one_off(job):
        return recorded_ms
    if recorded_ms is None and "since" in metadata and schedule_override_of(metadata) is None:
        return None

    settled_ms = [override_changed_ms(metadata) - 1, _occupied_until_ms(job, now_ms)]
    settled_ms += [run.slot_ms for run in _runs(job, now_ms)]
    skip = last_skip_of(metadata)
    if skip is not None and skip.reason != "late" and skip.slot_ms <= horizon_ms(now_ms):  # A late claim is a miss.
        settled_ms.append(skip.slot_ms)
    trusted_ms = recorded_ms if recorded_ms is not None and _could_be_due(schedule, recorded_ms, now_ms) else None
    if trusted_ms is not None:
        settled_ms.append(trusted_ms - 1)
    if trusted_ms is None or job.stored is None:  # The first slot of a stored job can precede its definition.
        settled_ms.append(job.since_ms - 1)
    return schedule.next_ms(max(settled_ms))


def _could_be_due(schedule: Schedule, slot_ms: int, now_ms: int) -> bool:
    """Return whether claims under this schedule can have moved the due slot here."""
    previous_ms = schedule.latest_ms(slot_ms - 1)
    return schedule.latest_ms(slot_ms) == slot_ms and (previous_ms is None or previous_ms <= horizon_ms(now_ms))


def is_waiting_one_off(job: DefinedJob) -> bool:
    """Return whether the last slot of a stored job is due. It runs however late it is."""
    due_ms = job.state.metadata.get("due")
    if job.stored is None or due_ms is None or job.schedule is None:
        return False
    return job.schedule.next_ms(due_ms) is None


def _runs(job: DefinedJob, now_ms: int) -> list[Record]:
    runs = (job.state.newest, *job.state.unfinished)
    return [run for run in runs if run is not None and run.slot_ms <= horizon_ms(now_ms)]


def _occupied_until_ms(job: DefinedJob, now_ms: int) -> int:
    """Return the last time at which one of the job's own runs kept slots from starting."""
    if job.allows_overlap:
        return 0
    ends_ms = [
        run.ended_ms if run.ended_ms is not None and run.status != "interrupted" else run.lease_end_ms
        for run in _runs(job, now_ms)
    ]
    return min(now_ms, max(ends_ms, default=0))


def applies_since_ms(job: DefinedJob) -> int:
    """Return the time before which no slot is due: the schedule's definition, or an operator's last change."""
    return max(job.since_ms, override_changed_ms(job.state.metadata))


def override_changed_ms(metadata: JobMetadata) -> int:
    """Return the end of the last pause or the time of the last schedule change, whichever is later, or 0."""
    pause = pause_of(metadata)
    override = schedule_override_of(metadata)
    times_ms = []
    if pause is not None and pause.until_ms is not None:
        times_ms.append(pause.until_ms)
    if override is not None:
        times_ms.append(override.since_ms)
    return max(times_ms, default=0)


def is_paused(job: DefinedJob, now_ms: int) -> bool:
    """Return whether a pause is active."""
    pause = pause_of(job.state.metadata)
    return pause is not None and not pause.is_resume and pause.covers(now_ms)


def blockage(job: DefinedJob, now_ms: int) -> Blockage | None:
    """Return the run that has kept the job's slots from starting for a long time, if any."""
    run = next((run for run in job.state.unfinished if run.live(now_ms)), None)
    if run is None or job.allows_overlap or not job.versions or is_paused(job, now_ms):
        return None
    if any(other.slot_ms > run.slot_ms for other in _runs(job, now_ms)):
        return None  # The handler of a stored job can allow overlaps without the store knowing.
    after_ms = max(run.slot_ms, run.started_ms, applies_since_ms(job) - 1)
    first_ms, count = _held_up_slots(job, after_ms, now_ms)
    if first_ms is None:
        return None
    is_blocked = any(count >= slots and now_ms - first_ms >= age_ms for slots, age_ms in BLOCKED_THRESHOLDS)
    return Blockage(run, first_ms) if is_blocked else None


def _held_up_slots(job: DefinedJob, after_ms: int, now_ms: int) -> tuple[int | None, int]:
    """Return the first slot after a time, and how many have passed, up to the highest threshold."""
    if is_waiting_one_off(job):  # No further slot will come, so only the time that it has waited counts.
        return max(job.state.metadata["due"], after_ms), min(BLOCKED_THRESHOLDS)[0]
    if job.schedule is None:
        skip = last_skip_of(job.state.metadata)
        return after_ms, skip.streak if skip is not None and skip.slot_ms > after_ms else 0
    return job.schedule.next_ms(after_ms), job.schedule.count_ms(after_ms + 1, now_ms, max(BLOCKED_THRESHOLDS)[0])


def has_failed(job: DefinedJob) -> bool:
    """Return whether the last outcome was bad. Older releases do not record it, so the newest run counts too."""
    metadata = job.state.metadata
    newest = job.state.newest
    if newest is None or newest.status == "running":
        return "failed" in metadata
    if newest.status != "success":
        return "failed" in metadata or newest.slot_ms not in metadata.get("failures", [])
    return "failed" in metadata and (job.allows_overlap or was_missed(job))


def was_missed(job: DefinedJob) -> bool:
    """Return whether the last slot of a stored job was given up because it was too late."""
    skip = last_skip_of(job.state.metadata)
    if job.stored is None or skip is None or skip.reason != "missed" or "due" in job.state.metadata:
        return False
    return job.state.newest is None or job.state.newest.slot_ms < skip.slot_ms
