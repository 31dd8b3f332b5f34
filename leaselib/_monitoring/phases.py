"""Give each job exactly one state, so that no job is counted twice or falls between the lists.

That state is called a *phase*, because `JobState` is a job's stored data. Each phase belongs to one `Tab`, which is a
list of a handler's jobs in the dashboard, and a column of `leaselib handlers`.

A job has one phase, but can also have several problems, such as being overdue. `problems` finds those.
"""

from enum import StrEnum
from typing import Literal

from leaselib._jobs.fleet.members import Fleet
from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.failed_runs import counts_as_failed
from leaselib._jobs.missing.kinds import is_one_off
from leaselib._jobs.one_offs import run_requests
from leaselib._jobs.one_offs.later_tries import waiting_try
from leaselib._jobs.pauses.effects import is_paused
from leaselib._leases.metadata import REPAIRED
from leaselib._leases.records import JobState, RunRecord
from leaselib._leases.rules.indexes import due_index_times

Tab = Literal["waiting", "running", "failed", "finished"]


class Phase(StrEnum):
    """What a job is doing, or how it has ended. The values are the words that screens show."""

    RUNNING = "running"
    AWAITING_TAKEOVER = "awaiting takeover"
    HELD = "in doubt"
    FAILED = "failed"
    PAUSED = "paused"
    QUEUED = "rerun queued"
    LIMITED = "waiting for its limit"
    RETRYING = "waiting for another try"
    WAITING = "waiting"
    DISMISSED = "failed, dismissed"
    DROPPED = "dropped in a review"
    DISCARDED = "discarded"
    CANCELLED = "cancelled"
    FINISHED = "finished"

    @property
    def tab(self) -> Tab:
        """The list that has the jobs in this phase."""
        match self:
            case Phase.RUNNING:
                return "running"
            case Phase.FAILED:
                return "failed"
            case Phase.DISMISSED | Phase.DROPPED | Phase.DISCARDED | Phase.CANCELLED | Phase.FINISHED:
                return "finished"
            case _:
                return "waiting"


def phase_of(state: JobState, fleet: Fleet, now_ms: int) -> Phase:
    """Return a job's phase. The first case that applies decides.

    A state without its newest run gives the right tab too, except that `has_failed` cannot excuse that run.
    """
    facts = state.facts
    if state.unfinished:
        is_running = any(_is_running(run, fleet, now_ms) for run in state.unfinished)
        return Phase.RUNNING if is_running else Phase.AWAITING_TAKEOVER
    if has_failed(state):
        return Phase.FAILED
    if facts.hold:
        return Phase.HELD
    if run_requests.queued(state, now_ms):
        return Phase.QUEUED
    if facts.is_stored and facts.due_ms is None:
        return _phase_at_end(state)
    handler_pause = None if facts.handler is None else fleet.handler_pauses.of_job(facts.handler, state.job)
    if is_paused(facts, handler_pause, now_ms):
        return Phase.PAUSED
    if facts.due_ms is None and is_one_off(state):  # It is defined in code.
        return _phase_at_end(state)
    if waiting_try(state):
        return Phase.RETRYING
    is_due = facts.due_ms is not None and facts.due_ms <= now_ms
    limits = fleet.limits_of_handler(facts.handler) if is_due and facts.handler is not None else None
    return Phase.LIMITED if limits is not None and limits.is_throttling else Phase.WAITING


def has_failed(state: JobState) -> bool:
    """Return whether a job counts as failed. Neither a waiting try nor the cancellation of an extra run makes it so."""
    if not counts_as_failed(state) or waiting_try(state) is not None:
        return False
    newest, facts = state.newest, state.facts
    if newest is None or not (newest.was_cancelled and newest.is_extra):
        return True
    return facts.failure_slots != [newest.slot_ms] or bool(facts.missing_ranges)


def is_in_due_index(state: JobState) -> bool:
    """Return whether the index `due` lists a job. That index is close to the tab `waiting`, but not the same."""
    return "due" in due_index_times(state.metadata)


def _is_running(run: RunRecord, fleet: Fleet, now_ms: int) -> bool:
    """Return whether a run has a live lease, and its instance has not gone silent. A long lease outlasts a crash."""
    if not run.live(now_ms):
        return False
    if any(instance.name == run.runner for instance in fleet.running):
        return True
    return not any(instance.name == run.runner and not instance.stopped for instance in fleet.instances)


def _phase_at_end(state: JobState) -> Phase:
    """Return the phase of a job that has nothing left to do, and does not count as failed."""
    newest, facts = state.newest, state.facts
    if doubt.was_dropped(state) and (newest is None or newest.status != "success"):
        return Phase.DROPPED
    if newest is None:
        was_missed = facts.last_skip is not None and facts.last_skip.reason == REPAIRED and not facts.has_deleted_runs
        return Phase.DISMISSED if was_missed else Phase.FINISHED
    if newest.status == "success" or newest.original_ms < (facts.done_until_ms or 0):
        return Phase.FINISHED
    if newest.was_discarded:
        return Phase.DISCARDED
    return Phase.CANCELLED if newest.was_cancelled else Phase.DISMISSED
