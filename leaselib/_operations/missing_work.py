"""Plan a repair of all failed and lost slots, and carry out exactly that plan."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from leaselib._model import lost_slots, repairs
from leaselib._model.fleet import Fleet
from leaselib._model.pauses import is_paused
from leaselib._model.records import JobState
from leaselib._model.rules import MIN_TIME_MS
from leaselib._operations.long_repair import JobRepair, LongRepair, RepairProgress
from leaselib._operations.queued_reruns import find_obstacle, lacks_older_failures
from leaselib._operations.rerun_targets import read_review
from leaselib._operations.selection import Selection
from leaselib._operations.storage import read_handler_pauses

OBSTACLES = ("pause", "instance", "schedule")
"""The reasons for which a job's work stays missing."""


class JobPlan(NamedTuple):
    """What a repair does for one job, and why."""

    state: JobState
    failed_ms: list[int]
    lost_count: int
    ends_ms: list[int]
    calls: int
    why: str
    is_partial: bool


class MissingWork(LongRepair):
    """Repairs the failed and the lost slots together."""

    def plan(self, selection: Selection, progress: RepairProgress) -> Iterator[JobPlan]:
        """Yield a plan for each selected job that has missing work or counts as failed. This changes nothing."""
        fleet = Fleet(self._store.instances(timeout=self._timeout), read_handler_pauses(self._store, self._timeout))
        now_ms = self._now_ms()
        for job in self._select(selection, progress).values():
            review = read_review(self._store, job.state, self._timeout)
            state = review.state
            failed_ms = [one for one in review.failed_slots_ms(now_ms) if not lost_slots.is_lost(state, one)]
            ends_ms = [*failed_ms, *(end for lost in state.facts.lost for end in (lost.first_ms, lost.last_ms))]
            if find_obstacle(state) is None and (ends_ms or (state.facts.has_failed and not state.unfinished)):
                lost_count = sum(lost.slot_count for lost in state.facts.lost)
                why = self._decide(state, fleet, now_ms) if ends_ms else "extra"
                calls = {"each": len(failed_ms) + lost_count, "covers": 1}.get(why, 0)
                is_partial = why == "each" and lacks_older_failures(review)
                yield JobPlan(state, failed_ms, lost_count, ends_ms, calls, why, is_partial)

    def _decide(self, state: JobState, fleet: Fleet, now_ms: int) -> str:
        facts = state.facts
        if is_paused(facts, fleet.handler_pauses.get(facts.handler or ""), now_ms):
            return "pause"
        has_instance = any(instance.alive for instance in fleet.with_job(state.metadata))
        if not has_instance and not self._store._local_jobs.can_run(state.job, facts.handler):
            return "instance"
        if repairs.has_covers_missed(state):
            return "covers"
        return "schedule" if lost_slots.has_unknown_slots(state) else "each"

    def carry_out(
        self, plans: Sequence[JobPlan], selection: Selection, progress: RepairProgress, on_round: Callable[[], None]
    ) -> None:
        """Make the planned calls that are still needed, and wait for their outcomes."""
        jobs = {}
        now_ms = self._now_ms()
        for plan in plans:
            if plan.calls:
                after_ms = MIN_TIME_MS if plan.why == "each" else max(plan.ends_ms) - 1
                job = jobs[plan.state.job] = JobRepair(plan.state, now_ms, progress)
                job.limit_to(after_ms, max(plan.ends_ms), plan.failed_ms)
        self._follow(jobs, selection, progress, on_round)
