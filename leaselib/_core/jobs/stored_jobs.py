"""Stored jobs. An instance loads one shortly before it is due, and unloads it once it has nothing left to claim.

Each `LoadedStoredJob` has one definition. An edit replaces the object, so a run keeps its handler and options.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from leaselib._config.stored import BoundHandler, StoredHandler
from leaselib._core.jobs.planned_job import PlannedJob
from leaselib._core.planner import (
    Account,
    Plan,
    Start,
    late_slot_ms,
    latest_slot_ms,
    next_slot_ms,
    paused_until_ms,
    settled_until_ms,
    skips_future_slots,
)
from leaselib._core.shard import ShardState
from leaselib._core.state.job import LoadedJob
from leaselib._model import rules
from leaselib._model.metadata import DECODE_ERRORS, HANDLER_PREFIX, LOST_REASONS, Pause
from leaselib._model.records import JobState, Record
from leaselib._model.registry import StoredDefinition
from leaselib._model.run_input import RunInput
from leaselib._operations.discarded_slots import paused_from_ms
from leaselib.errors import ConfigurationError


@dataclass(slots=True, eq=False, kw_only=True)
class LoadedStoredJob(PlannedJob):
    """A stored job, combined with this instance's handler for it.

    Attributes:
        handlers: All handlers of the instance.
        bound: The call that runs the job.
        definition: The encoded `StoredDefinition`.
        run_input: The `Record.run_input` of the job's scheduled runs.
        version: The definition's version, or None if the job serves only to take over an unfinished run.
        runs_however_late: Whether it is a one-off without a limit on its lateness.
    """

    stays_loaded: ClassVar[bool] = False
    survives_data_loss: ClassVar[bool] = False

    handlers: Mapping[str, StoredHandler]
    bound: BoundHandler
    definition: str
    run_input: str | None
    version: str | None
    runs_however_late: bool

    @property
    def source(self) -> str:
        return self.bound.name

    @property
    def hang_key(self) -> str:
        return HANDLER_PREFIX + self.bound.name

    @property
    def takes_requests(self) -> bool:
        return self.version is not None

    def event_fields(self) -> dict[str, Any]:
        return {"job": self.name, "handler": self.bound.name}

    def claim_fields(self, *, is_new_run: bool, rerun_of_ms: int | None = None) -> dict[str, Any]:
        run_input = self.run_input if rerun_of_ms is None else RunInput(rerun_of_ms, self.definition).encode()
        return {"version": self.version, "run_input": run_input if is_new_run else None}

    def for_run(self, record: Record) -> LoadedJob | None:
        return self if record.run_input == self.run_input else job_of_run(self.handlers, record)

    def bound_handler(self) -> BoundHandler:
        return self.bound

    def stays_due_if_refused(self, following_ms: int | None) -> bool:
        return following_ms is None

    def protects_slot(self, slot_ms: int) -> bool:
        return True

    def on_claim_outdated(self, slot_ms: int, outcome: str) -> None:
        """Do nothing: the record alone says which slot is due."""

    def rewind(self, store_ms: int) -> None:
        """Do nothing: the record alone says which slot is due."""

    # Planning

    def update(self, shard: ShardState, state: JobState, now_ms: int) -> None:
        # The response to a claim that has been sent will be newer than this state.
        self.needs_plan |= self.next_claim is None or self.next_claim.token is None
        self.waits_for_one_off = self.options.overlap == "skip" and self._has_one_off_run(state)

    def account(self, shard: ShardState, state: JobState, store_ms: int) -> Account:
        facts = state.facts
        handler_pause = shard.instance.handler_pauses.get(self.source)
        owed_ms = None if self.is_paused(shard, state, store_ms) else self._owed_ms(state, store_ms)
        own_pause_ms = paused_until_ms(facts.pause, store_ms)
        held_ms = self._held_until_ms(handler_pause, store_ms)
        paused_ms = max(own_pause_ms, held_ms)
        starts_ms = [] if handler_pause is None or held_ms < (owed_ms or 0) else [handler_pause.since_ms]
        if owed_ms is not None and owed_ms <= own_pause_ms:
            starts_ms.append(paused_from_ms(self.schedule, facts))
        settled_ms = max(settled_until_ms(facts, store_ms), paused_ms)
        if self.version is None or self._has_one_off_run(state):
            settled_ms = rules.MAX_TIME_MS  # No slot replaces the run.
        elif facts.since_ms is not None:
            settled_ms = max(settled_ms, min(facts.since_ms, owed_ms or facts.since_ms) - 1)
        return Account(
            owed_ms=owed_ms,
            settled_ms=settled_ms,
            unfinished=state.unfinished,
            paused_until_ms=paused_ms,
            paused_from_ms=min(starts_ms, default=rules.MIN_TIME_MS),
            late_ms=late_slot_ms(facts),
            refused_ms=self.refused_slot_ms,
            last_slot_waits=True,
            runs_however_late=self.runs_however_late,
        )

    def _has_one_off_run(self, state: JobState) -> bool:
        """Return whether the newest unfinished run is a one-off. It is completed whatever has been put since."""
        if not state.unfinished:
            return False
        run = state.unfinished[-1]
        job = self.for_run(run)
        return job is not None and next_slot_ms(job.schedule, run.slot_ms) is None

    def _held_until_ms(self, pause: Pause | None, store_ms: int) -> int:
        """Return the last slot that fell into a pause of the handler. If none did, a waiting slot just continues."""
        if pause is None:
            return rules.MIN_TIME_MS
        slot_ms = latest_slot_ms(self.schedule, paused_until_ms(pause, store_ms))
        return slot_ms if slot_ms is not None and slot_ms >= pause.since_ms else rules.MIN_TIME_MS

    def _owed_ms(self, state: JobState, store_ms: int) -> int | None:
        """Return the record's due slot, corrected so that the store can start it, or None if there is none."""
        due_ms = state.facts.due_ms
        if due_ms is None or self.version is None:
            return None
        if any(run.slot_ms == due_ms for run in state.unfinished):
            return None  # The job was deleted and created again. The run must keep the options that it started with.
        if skips_future_slots(self.schedule, due_ms, store_ms):
            return next_slot_ms(self.schedule, store_ms)
        if next_slot_ms(self.schedule, due_ms) is None:
            return self._one_off_slot_ms(state, due_ms, store_ms)
        return due_ms

    def _one_off_slot_ms(self, state: JobState, due_ms: int, store_ms: int) -> int:
        """Return a slot that the store can start. It refuses one that another run has overtaken."""
        newest_ms = rules.MIN_TIME_MS if state.newest is None else state.newest.slot_ms
        if self.options.overlap == "skip" and due_ms < newest_ms <= rules.horizon_ms(store_ms):
            return newest_ms + 1
        return max(store_ms, due_ms + 1) if due_ms == self.refused_slot_ms else due_ms

    def watching_since_ms(self, shard: ShardState, store_ms: int) -> int:
        return shard.instance.attendance.watching_since_ms(self.source, store_ms)

    def attended_since_ms(self, shard: ShardState, state: JobState, store_ms: int) -> int:
        return shard.instance.attendance.of_handler(self.source, store_ms)

    def due_changes(self, state: JobState, plan: Plan, store_ms: int) -> dict[str, object]:
        if plan.start is not None:
            return {} if plan.start.slot_ms == state.facts.due_ms else {"due": plan.start.slot_ms}
        if not plan.skipped:
            return {}
        last = plan.skipped[-1]
        if (following_ms := next_slot_ms(self.schedule, last.last_ms)) is not None:
            return {"due": following_ms}
        changes: dict[str, object] = {"due": None, "expires": store_ms + (state.facts.retention_ms or 0)}
        return {**changes, "failed": True} if last.reason in LOST_REASONS else changes

    def jitter_from_ms(self, start: Start, store_ms: int) -> int:
        return start.slot_ms  # A backlog must not wait again each time that part of it is loaded.


def build_job(
    handlers: Mapping[str, StoredHandler], name: str, text: str, version: str | None
) -> LoadedStoredJob | None:
    """Return the job for an encoded definition, or None if this instance lacks its handler.

    Raises:
        ConfigurationError: The definition is malformed, or the handler does not accept its arguments.
    """
    try:
        definition = StoredDefinition.decode(text)
        handler = handlers.get(definition.handler)
        if handler is None:
            return None
        schedule, options, runs_however_late = handler.prepare(definition)
    except ConfigurationError:
        raise
    except DECODE_ERRORS as error:
        raise ConfigurationError(f"Its definition is malformed: {error}.") from error
    if cause := handler.handler.why_not_callable(definition.kwargs):
        raise ConfigurationError(cause)
    return LoadedStoredJob(
        name,
        schedule,
        options,
        handlers=handlers,
        bound=handler.bind(definition),
        definition=text,
        run_input=RunInput(definition=text).encode(),
        version=version,
        runs_however_late=runs_however_late,
    )


def job_of_run(handlers: Mapping[str, StoredHandler], record: Record) -> LoadedStoredJob | None:
    """Return the job under which a run was started, or None if this instance cannot run it."""
    text = RunInput.decode(record.run_input).definition
    try:
        return None if text is None else build_job(handlers, record.job, text, version=None)
    except ConfigurationError:
        return None
