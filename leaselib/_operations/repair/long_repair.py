"""Rerun any number of lost slots by refilling their jobs' bounded queues.

The position is kept only in memory. After an interruption, the queued reruns still run and the rest stays listed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import takewhile

from leaselib._model import lost_slots, repairs, run_requests
from leaselib._model.records import JobState
from leaselib._model.rules import MIN_TIME_MS
from leaselib._operations.action import ALL_JOBS, Action
from leaselib._operations.repair.plan import find_wait
from leaselib._operations.repair.queueing import fill_queue, find_held_ms, find_obstacle, plan_queue
from leaselib._operations.rerun_targets import read_review
from leaselib._operations.results import JobErrors
from leaselib._operations.selection import Selection
from leaselib._operations.storage import JOBS_PER_QUERY, read_fleet
from leaselib._operations.updates import Change, update_jobs
from leaselib._util.batching import batched
from leaselib.errors import LeaselibError

MIN_POLL_INTERVAL_S = 0.02
MAX_POLL_INTERVAL_S = 0.25
"""An instance reads a queue again `REFILL_CHECK_MS` after it has run empty. This is short enough to refill it first."""


@dataclass
class RepairProgress:
    """How far a long repair has got.

    Attributes:
        matched: The number of selected jobs.
        done: The slots that have left the list after their reruns were queued.
        failed: The slots that are still listed, because their reruns failed or were cancelled.
        remaining: The slots that are still to be tried. A long range is counted only up to `MAX_SKIP_COUNT`.
        waiting: How many jobs are held up, by the result of `find_wait`.
        skipped: How many jobs were left out entirely or in part, by cause.
        overlapped: By job, the slots that were lost during the repair.
        errors: The jobs that could not be read or changed.
    """

    matched: int = 0
    done: int = 0
    failed: int = 0
    remaining: int = 0
    waiting: Counter[str] = field(default_factory=Counter)
    skipped: Counter[str] = field(default_factory=Counter)
    overlapped: dict[str, set[int]] = field(default_factory=dict)
    errors: JobErrors = field(default_factory=JobErrors)


class _JobRepair:
    """The position in one job's lost slots. Those after `until_ms` are left alone, so that the repair ends."""

    def __init__(self, state: JobState, until_ms: int, held_ms: set[int], progress: RepairProgress) -> None:
        self.state = state
        self.is_finished = False
        self._until_ms = until_ms
        self._progress = progress
        self._queued_until_ms = MIN_TIME_MS
        self._planned_ms: list[int] = []
        self._awaited_ms: set[int] = set()
        self._failed_ms = held_ms  # No further rerun is queued for these.

    @property
    def remaining(self) -> int:
        """The number of slots that are still to be tried."""
        after_ms, until_ms = self._queued_until_ms, self._until_ms
        untried = lost_slots.count_between(self.state, after_ms + 1, until_ms)
        return untried + sum(not after_ms < slot_ms <= until_ms for slot_ms in self._awaited_ms)

    def plan(self, state: JobState, now_ms: int) -> Change | None:
        """Count the reruns that have ended, and return the change that refills the queue. Pass a reviewed state."""
        self.state = state
        self._progress.overlapped[state.job] = set(lost_slots.oldest_first(state, self._until_ms))
        if find_obstacle(state) is not None:
            self.is_finished = True
            return None
        active_ms = run_requests.slots_being_rerun(state, now_ms)
        ended_ms = self._awaited_ms - active_ms
        failed_ms = {slot_ms for slot_ms in ended_ms if lost_slots.is_lost(state, slot_ms)}
        self._failed_ms |= failed_ms
        self._progress.failed += len(failed_ms)
        self._progress.done += len(ended_ms) - len(failed_ms)
        # Reruns that an earlier command has queued count as this one's.
        adopted_ms = {slot_ms for slot_ms in active_ms - self._awaited_ms if lost_slots.is_lost(state, slot_ms)}
        self._awaited_ms = (self._awaited_ms - ended_ms) | (adopted_ms - self._failed_ms)

        later_ms = repairs.lost_slots_to_rerun(state, self._queued_until_ms)
        in_scope_ms = takewhile(lambda slot_ms: slot_ms <= self._until_ms, later_ms)
        untried_ms = (slot_ms for slot_ms in in_scope_ms if slot_ms not in self._failed_ms)
        choice = fill_queue(state, untried_ms, now_ms)
        self._planned_ms = choice.slots_ms
        self.is_finished = not self._planned_ms and not self._awaited_ms and choice.cause != "limit"
        return plan_queue(state, self._planned_ms, now_ms)

    def on_queued(self) -> None:
        """Note that the last plan has been stored."""
        self._awaited_ms.update(self._planned_ms)
        self._queued_until_ms = self._planned_ms[-1]


class LongRepair(Action):
    """Tries each lost slot of a selection once, oldest first, and waits for the outcomes."""

    def run(self, selection: Selection, progress: RepairProgress, on_round: Callable[[], None]) -> None:
        """Update `progress` until no slot is left, and call `on_round` after each look at the jobs."""
        jobs = self._select(selection, progress)
        if jobs:
            self._audit(self._record(ALL_JOBS, "rerun")._replace(selection=selection.describe()))
        interval_s = MIN_POLL_INTERVAL_S
        while jobs:
            tried = progress.done + progress.failed
            self._refill(jobs, progress)
            has_advanced = progress.done + progress.failed > tried
            interval_s = MIN_POLL_INTERVAL_S if has_advanced else min(2 * interval_s, MAX_POLL_INTERVAL_S)
            progress.remaining = sum(job.remaining for job in jobs.values())
            progress.waiting = self._count_waiting(jobs) if interval_s == MAX_POLL_INTERVAL_S else Counter()
            on_round()
            self._store._wait_for_reruns(interval_s)

    def _select(self, selection: Selection, progress: RepairProgress) -> dict[str, _JobRepair]:
        jobs = {}
        fleet, now_ms = read_fleet(self._store, self._timeout), self._now_ms()
        for names in batched(selection.candidates(self._store, self._timeout), JOBS_PER_QUERY):
            for name, state in self._store.job_states(names, 1, self._timeout).items():
                if not isinstance(state, JobState):
                    progress.errors.add(name, state)
                elif selection.matches(state):
                    held_ms = find_held_ms(read_review(self._store, state, self._timeout), fleet)
                    progress.skipped.update(["held"] if any(lost_slots.is_lost(state, ms) for ms in held_ms) else [])
                    jobs[name] = _JobRepair(state, now_ms, held_ms, progress)
        progress.matched = len(jobs)
        return jobs

    def _refill(self, jobs: dict[str, _JobRepair], progress: RepairProgress) -> None:
        """Refill each job's queue, and forget the jobs that are finished."""

        def plan(state: JobState, now_ms: int) -> Change | None:
            if run_requests.ended(state):  # Otherwise the lost list is up to date.
                state = read_review(self._store, state, self._timeout).state
            return jobs[state.job].plan(state, now_ms)

        for name, outcome in update_jobs(self._store, dict.fromkeys(jobs, plan), timeout=self._timeout).items():
            if isinstance(outcome, LeaselibError):
                progress.errors.add(name, outcome)
                del jobs[name]
            elif outcome:
                jobs[name].on_queued()
            elif jobs[name].is_finished:
                state = jobs.pop(name).state
                if (cause := find_obstacle(state)) or lost_slots.has_unknown_slots(state):
                    progress.skipped[cause or "schedule"] += 1

    def _count_waiting(self, jobs: dict[str, _JobRepair]) -> Counter[str]:
        fleet, now_ms = read_fleet(self._store, self._timeout), self._now_ms()
        return Counter(filter(None, (find_wait(self._store, job.state, fleet, now_ms) for job in jobs.values())))
