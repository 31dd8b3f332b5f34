"""Stored jobs. An instance loads one shortly before it is due, and unloads it once it has nothing left to claim.

Each `LoadedStoredJob` has one definition. An edit replaces the object, so a run keeps its handler and options.
`PlannedJob` and its base class `LoadedJob` document the methods that have no docstring here.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar

from leaselib._engine.core.jobs.planned_job import PlannedJob
from leaselib._engine.core.planner import Account, Plan, Start, late_slot_ms, skipped_until_ms
from leaselib._engine.core.shared_state import CoreState
from leaselib._engine.core.state.job import LoadedJob
from leaselib._jobs.config.stored import BoundHandler, StoredHandler
from leaselib._jobs.definitions.registry import StoredDefinition
from leaselib._jobs.definitions.slots import next_slot_ms
from leaselib._jobs.missing import kinds
from leaselib._jobs.missing.unsettled import first_unsettled_of_stored_job_ms
from leaselib._jobs.pauses.effects import paused_periods
from leaselib._leases import rules
from leaselib._leases.formats.decoding import DECODE_ERRORS
from leaselib._leases.formats.presence import HANDLER_PREFIX
from leaselib._leases.metadata import Pause
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.run_input import RunInput
from leaselib.errors import ConfigurationError
from leaselib.schedules import Schedule


@dataclass(slots=True, eq=False, kw_only=True)
class LoadedStoredJob(PlannedJob):
    """A stored job, combined with this instance's handler for it.

    Attributes:
        handlers: All handlers of the instance.
        bound: The call that runs the job.
        definition: The encoded `StoredDefinition`.
        run_input: The `RunRecord.run_input` of the job's scheduled runs.
        version: The definition's version, or None if the job serves only to take over an unfinished run.
        runs_however_late: Whether it is a one-off without a limit on its lateness.
    """

    stays_loaded: ClassVar[bool] = False
    survives_data_loss: ClassVar[bool] = False

    handlers: Mapping[str, StoredHandler]
    bound: BoundHandler
    definition: str = field(repr=False)  # Arguments may be secret.
    run_input: str | None = field(repr=False)
    version: str | None
    runs_however_late: bool

    @property
    def hang_key(self) -> str:
        return HANDLER_PREFIX + self.bound.name  # Hung calls are counted for all jobs of a handler together.

    @property
    def work_kind(self) -> kinds.WorkKind:
        handler_kind = self.handlers[self.bound.name].kind
        return kinds.of_stored_job(handler_kind, lambda: bool(StoredDefinition.decode(self.definition).kwargs))

    def handler_pause(self, core: CoreState) -> Pause | None:
        return core.handler_pauses.of_job(self.source, self.name)

    def recorded_schedule(self, state: JobState) -> Schedule | None:
        return self.schedule if self.version is not None and self.version == state.facts.version else None

    @property
    def has_limit(self) -> bool:
        return not self.runs_however_late and self.options.max_wait_ms is not None

    def takes_requests(self, state: JobState) -> bool:
        return self.version is not None

    def event_fields(self) -> dict[str, Any]:
        return {"job": self.name, "handler": self.bound.name}

    def claim_fields(self, *, is_new_run: bool, origin: RunInput | None = None) -> dict[str, Any]:
        run_input = self.run_input if origin is None else origin._replace(definition=self.definition).encode()
        return {"version": self.version, "run_input": run_input if is_new_run else None}

    def for_run(self, record: RunRecord) -> LoadedJob | None:
        return self if record.run_input == self.run_input else job_of_run(self.handlers, record)

    def bound_handler(self) -> BoundHandler:
        call = self.bound.call
        if {list, dict}.isdisjoint(map(type, call.kwargs.values())):
            return self.bound
        # Decode the arguments again. The handler may change a list or a dict, which the next attempt must not see.
        fresh_kwargs = StoredDefinition.decode(self.definition).kwargs
        return self.bound._replace(call=replace(call, kwargs=fresh_kwargs))

    def makes_same_call(self, other: StoredDefinition) -> bool:
        if other.handler != self.bound.name:
            return False
        own_kwargs, other_kwargs = (StoredDefinition.decode(text).kwargs for text in (self.definition, other.encode()))
        ignored = dict.fromkeys(getattr(self.bound.call.func, "bookkeeping_arguments", ()))
        return own_kwargs | ignored == other_kwargs | ignored

    def stays_due_if_refused(self, following_ms: int | None) -> bool:
        return following_ms is None  # The last slot, such as a one-off's, waits for the end of a pause or another run.

    def manual_run_must_await(self, slot_ms: int) -> bool:
        return True

    def on_claim_outdated(self, slot_ms: int, outcome: str) -> None:
        """Do nothing: the record alone says which slot is due."""

    def follow_setback(self, store_ms: int) -> None:
        """Do nothing: the record alone says which slot is due."""

    def awaits_other_claim(self) -> bool:
        """Return whether the claim for a takeover or a requested run is in flight."""
        claims = (*self.takeovers.values(), *self.run_requests.values())
        return any(claim.token is not None and claim.reservation is not None for claim in claims)

    # Planning

    def update(self, core: CoreState, state: JobState, now_ms: int) -> None:
        # Plan the job again, unless its claim has been sent. The response to that claim will be newer than this state.
        self.planning.is_needed |= self.next_claim is None or self.next_claim.token is None
        self.runs.has_unfinished_one_off = self.options.overlap == "skip" and self._has_one_off_run(state)

    def account(self, core: CoreState, state: JobState, store_ms: int) -> Account:
        facts = state.facts
        pauses = core.handler_pauses
        may_start = self.version is not None and not self.is_paused(core, state, store_ms)
        unsettled_ms = self._startable_slot_ms(state, facts.due_ms, store_ms) if may_start else None
        paused = paused_periods(facts, pauses.own.get(self.source), self.schedule, store_ms, self.options.max_jitter_ms)
        skipped_ms = skipped_until_ms(facts, paused, store_ms)
        if self.version is None or self._has_one_off_run(state):
            # The dead run of a deleted job or of a one-off must be taken over, not replaced by a later slot. A slot
            # that was skipped on purpose replaces no run, so pretend that all slots were. This has no other effect.
            skipped_ms = rules.MAX_TIME_MS
        elif facts.since_ms is not None:
            # Slots from before the schedule was defined (`since_ms`) must not replace a dead run either, so count them
            # as skipped too. But stop before `unsettled_ms`, because an edit can keep such a slot due.
            skipped_ms = max(skipped_ms, min(facts.since_ms, unsettled_ms or facts.since_ms) - 1)
        return Account(
            unsettled_ms=unsettled_ms,
            skipped_until_ms=skipped_ms,
            unfinished=state.unfinished,
            paused=paused,
            delaying_pause=facts.bulk_pause(store_ms) or pauses.stopping_global_pause(self.source, self.name, store_ms),
            late_ms=late_slot_ms(facts),
            refused_ms=self.refusals.impossible_slot_ms,
            last_slot_waits=True,
            runs_however_late=self.runs_however_late,
        )

    def _has_one_off_run(self, state: JobState) -> bool:
        """Return whether the newest unfinished run is a one-off's. It must be finished even if the job was edited."""
        if not state.unfinished:
            return False
        run = state.unfinished[-1]
        job = self.for_run(run)
        return job is not None and next_slot_ms(job.schedule, run.slot_ms) is None

    def _startable_slot_ms(self, state: JobState, due_ms: int | None, store_ms: int) -> int | None:
        """Return the first unsettled slot, or None if there is none or it is already running."""
        slot_ms = first_unsettled_of_stored_job_ms(due_ms, self.schedule, store_ms)
        if slot_ms is None:
            return None
        if any(run.slot_ms == slot_ms for run in state.unfinished):
            # This slot is already running, as when the job was deleted and stored again. Do not claim it, because that
            # could take the run over with the new options. A run must keep the options with which it started.
            return None
        if next_slot_ms(self.schedule, slot_ms) is None:
            return self._one_off_slot_ms(state, slot_ms, store_ms)
        return slot_ms

    def _one_off_slot_ms(self, state: JobState, slot_ms: int, store_ms: int) -> int:
        """Return the slot of a one-off, moved to a later time if the store would never let it start."""
        newest = state.newest
        if newest is not None and self.options.overlap == "skip":
            if slot_ms < newest.slot_ms <= rules.horizon_ms(store_ms):
                return newest.slot_ms + 1  # A later run has started, so the store would call this slot superseded.
        if slot_ms == self.refusals.impossible_slot_ms:
            return max(store_ms, slot_ms + 1)  # The store has refused this slot as late or superseded, and always will.
        return slot_ms

    def watching_since_ms(self, core: CoreState, store_ms: int) -> int:
        return core.attendance.watching_since_ms(self.source, store_ms)

    def attended_since_ms(self, core: CoreState, state: JobState, store_ms: int) -> int:
        return core.attendance.of_handler(self.source, store_ms)

    def corrected_due_ms(self, state: JobState, plan: Plan) -> int | None:
        if plan.start is None or plan.start.slot_ms == state.facts.due_ms:
            return None
        return plan.start.slot_ms

    def jitter_from_ms(self, start: Start, store_ms: int) -> int:
        # Count from the slot. If the jitter counted from now, a job in a backlog would wait again after each load.
        return start.slot_ms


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
    return LoadedStoredJob(
        name,
        schedule,
        options,
        source=handler.name,
        zone=definition.tz or handler.tz,
        handlers=handlers,
        bound=handler.bind(definition),
        definition=text,
        run_input=RunInput(definition=text).encode(),
        version=version,
        runs_however_late=runs_however_late,
    )


def job_of_run(handlers: Mapping[str, StoredHandler], record: RunRecord) -> LoadedStoredJob | None:
    """Return the job under which a run was started, or None if this instance cannot run it."""
    text = RunInput.decode(record.run_input).definition
    try:
        return None if text is None else build_job(handlers, record.job, text, version=None)
    except ConfigurationError:
        return None
