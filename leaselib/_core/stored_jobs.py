"""Loads a stored job shortly before it is due, and unloads it once it has nothing left to claim.

While it is loaded, a stored job is a `ScheduledJob` like any other. An edit replaces that object, so a running attempt
keeps the options with which it started.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from leaselib._core.outbox import Query
from leaselib._core.shard import Shard
from leaselib._core.state import ScheduledJob, StoredJobInfo
from leaselib._core.timetable import MAX_MISSED_COUNT, Timetable, latest_slot_ms, next_slot_ms
from leaselib._model import rules
from leaselib._model.metadata import DECODE_ERRORS, pause_of
from leaselib._model.records import JobState
from leaselib._model.registry import STORED_DEFINITION_KEY, StoredDefinition
from leaselib._model.requests import UpdateJobMetadata
from leaselib._model.run_input import RunInput
from leaselib.errors import ConfigurationError

MAX_REPORTED_JOBS = 100


class StoredJobLoader:
    """The stored jobs that one shard has loaded.

    Args:
        attach: Adds a job to the shard.
        detach: Removes a job from the shard at a given time.
    """

    def __init__(
        self,
        shard: Shard,
        timetable: Timetable,
        attach: Callable[[ScheduledJob], None],
        detach: Callable[[ScheduledJob, int], None],
    ) -> None:
        self._shard = shard
        self._timetable = timetable
        self._attach = attach
        self._detach = detach
        self._reported: set[str] = set()
        self._sweep_due_ms = 0

    def load(self, state: JobState, now_ms: int) -> ScheduledJob | None:
        """Return the loaded job for a stored state, or None if this instance has nothing to do for it."""
        loaded = self._shard.jobs.get(state.job)
        if loaded is not None and loaded.next_claim is not None and loaded.next_claim.token is not None:
            return loaded  # The response to its claim will be newer than this state.
        source = self._find_definition(state)
        if loaded is not None:
            if loaded.stored is not None and source == (loaded.stored.definition, loaded.stored.version):
                return loaded
            self._detach(loaded, now_ms)
        if source is None:
            return None
        try:
            job = self._build(state.job, *source)
        except (*DECODE_ERRORS, ConfigurationError) as error:
            self.report_unreadable(state.job, error)
            return None
        if job is not None:
            self._attach(job)
        return job

    def _find_definition(self, state: JobState) -> tuple[str, str | None] | None:
        """Return the definition to load and its version.

        If the job has been deleted or has moved to a handler that this instance lacks, an unfinished run may still
        need a takeover. Its own definition is then loaded without a version, which cannot start a new run.
        """
        metadata: Mapping[str, Any] = state.metadata
        if "version" in metadata and metadata.get("handler") in self._shard.instance.handlers:
            return metadata.get(STORED_DEFINITION_KEY, ""), metadata["version"]
        for record in reversed(state.unfinished):
            definition = RunInput.decode(record.run_input).definition
            if definition is not None and self._shard.instance.can_run(record):
                return definition, None
        return None

    def _build(self, name: str, text: str, version: str | None) -> ScheduledJob | None:
        definition = StoredDefinition.decode(text)
        handler = self._shard.instance.handlers.get(definition.handler)
        if handler is None:
            return None
        schedule, options, runs_however_late = handler.prepare(definition)
        stored = StoredJobInfo(definition.handler, text, version, runs_however_late)
        return ScheduledJob(name=name, schedule=schedule, options=options, stored=stored)

    def report_unreadable(self, name: str, error: Exception) -> None:
        """Warn once about a job that cannot be loaded. It is also reported when it becomes overdue."""
        if name not in self._reported and len(self._reported) < MAX_REPORTED_JOBS:
            self._reported.add(name)
            self._shard.effects.warn(
                f"Stored job {name!r} cannot run on this instance: {error} Replace it with put_job or delete it with "
                "delete_job."
            )

    def plan(self, job: ScheduledJob, state: JobState, now_ms: int) -> None:
        """Plan the job's due slot. If it is too late for that slot, record the miss and plan a later one."""
        job.started = True
        claim = job.next_claim
        if job.stored is None or job.stored.version is None or (claim is not None and claim.token is not None):
            return
        due_ms = state.metadata.get("due")
        store_ms = self._shard.store_ms(now_ms)
        pause = pause_of(state.metadata)
        if due_ms is None or (pause is not None and pause.covers(store_ms)):
            self._timetable.plan_stored(job, None, now_ms)
            return

        first_ms = due_ms
        if _skips_future_slots(job, due_ms, store_ms):
            first_ms = next_slot_ms(job, store_ms) or due_ms
        elif pause is not None and pause.until_ms is not None and pause.covers(due_ms) and not _is_last(job, due_ms):
            first_ms = next_slot_ms(job, pause.until_ms - 1) or due_ms
        slot_ms, missed = _first_runnable_slot(job, first_ms, store_ms, self._shard.timing.stored_lookahead_ms)
        if missed:
            self._record_miss(job, state, first_ms, slot_ms, missed, store_ms)
        elif slot_ms != due_ms:
            self._update_due(job, state, {"due": slot_ms}, lambda updated, now_ms: None)
        self._timetable.plan_stored(job, slot_ms, now_ms)

    def _record_miss(
        self, job: ScheduledJob, state: JobState, missed_ms: int, slot_ms: int | None, count: int, store_ms: int
    ) -> None:
        changes: dict[str, object] = {"due": slot_ms, "skipped": [missed_ms, "missed", count]}
        if slot_ms is None:
            changes.update(failed=True, expires=store_ms + state.metadata.get("retention", 0))
        self._update_due(job, state, changes, partial(self._report_miss, job, missed_ms, count))

    def _report_miss(self, job: ScheduledJob, slot_ms: int, count: int, recorded: bool, now_ms: int) -> None:
        if recorded:  # Otherwise another instance has run the slot or reported it.
            self._shard.effects.emit("skip", **job.event_fields(), slot_ms=slot_ms, reason="missed", count=count)

    def _update_due(
        self, job: ScheduledJob, state: JobState, changes: dict[str, object], on_response: Callable[[bool, int], None]
    ) -> None:
        """Send a conditional update. If it fails, the job is still due and the next poll loads it again."""
        expected = {"version": state.metadata["version"], "due": state.metadata["due"]}
        request = UpdateJobMetadata.of(job.name, changes, expected)
        self._shard.outbox.send(Query(request, on_response, uses_metadata_table=True))

    def tick(self, now_ms: int) -> None:
        """From time to time, unload the jobs that have become idle without a response from the store."""
        if self._shard.stored_jobs and now_ms >= self._sweep_due_ms:
            self._sweep_due_ms = now_ms + self._shard.timing.stored_poll_interval_ms
            for job in list(self._shard.stored_jobs.values()):
                self.unload_if_idle(job, now_ms)

    def unload_if_idle(self, job: ScheduledJob, now_ms: int) -> None:
        """Unload a stored job that has nothing to claim soon. Its running attempts continue."""
        shard = self._shard
        if job.stored is None or job.removed or job.takeovers or job.run_requests or job.name in shard.stale_jobs:
            return
        claim = job.next_claim
        if claim is None or claim.slot_ms > shard.store_ms(now_ms) + shard.timing.stored_lookahead_ms:
            self._detach(job, now_ms)


def _skips_future_slots(job: ScheduledJob, due_ms: int, store_ms: int) -> bool:
    """Return whether the due slot was set while the store's clock was ahead."""
    horizon_ms = rules.horizon_ms(store_ms)
    return due_ms > horizon_ms and (latest_slot_ms(job, due_ms - 1) or horizon_ms) > horizon_ms


def _is_last(job: ScheduledJob, slot_ms: int) -> bool:
    return next_slot_ms(job, slot_ms) is None


def _first_runnable_slot(job: ScheduledJob, due_ms: int, store_ms: int, loading_ms: int) -> tuple[int | None, int]:
    """Return the slot to run next, and the number of slots from `due_ms` on that were missed.

    As for a job in code, only the latest missed slot is caught up. A slot does not count as missed during
    `loading_ms`, the time that instances may need to find it.
    """
    options = job.options
    is_recent = store_ms - due_ms <= min(options.max_late_ms, loading_ms)
    if is_recent or (job.stored is not None and job.stored.runs_however_late):
        return due_ms, 0
    latest_ms = max(due_ms, latest_slot_ms(job, store_ms) or due_ms)
    count = job.schedule.count_ms(due_ms, latest_ms, MAX_MISSED_COUNT)
    if store_ms - latest_ms <= options.max_late_ms or store_ms - latest_ms < options.catch_up_ms:
        return latest_ms, max(0, count - 1)
    return next_slot_ms(job, store_ms), max(1, count)
