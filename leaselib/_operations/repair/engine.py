"""Carry out a plan from `missing_work`, and wait for the outcomes.

The progress is kept only in memory. After an interruption, the queued reruns still run and the rest stays listed.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from leaselib._model import repairs
from leaselib._model.fleet import Fleet
from leaselib._model.records import JobState
from leaselib._operations.action import ALL_JOBS, Action
from leaselib._operations.repair.job_repair import JobRepair
from leaselib._operations.repair.long_repair import MAX_POLL_INTERVAL_S, MIN_POLL_INTERVAL_S
from leaselib._operations.repair.plan import RepairPlan, Wait, find_wait, read_last_success
from leaselib._operations.rerun_targets import read_review
from leaselib._operations.results import JobErrors
from leaselib._operations.storage import Storage, read_fleet
from leaselib._operations.updates import Change, update_jobs
from leaselib._util import clock
from leaselib.errors import LeaselibError

MAX_POLLED_JOBS = 500
"""All jobs get their first reruns at once, but only this many are followed at a time, so that the cost is linear."""


@dataclass
class RepairResult:
    """How far a repair has got.

    Attributes:
        done: The number of planned calls whose work is done.
        failed: By job, the number of calls that failed or were cancelled.
        queued: The number of reruns that were left queued or running.
        dismissed: The jobs whose slots were dismissed, because a function without `ctx` has succeeded.
        given_up: The jobs that were left after `MAX_FAILURES_IN_A_ROW`.
        waiting: By job, what its queued reruns wait for.
        unqueued: The jobs that were left with more missing slots than their queues hold.
        displaced: By job, the slots that the reruns have displaced and that were added to the plan.
        overlapped: By job, the displaced slots that have not been rerun.
    """

    done: int = 0
    failed: Counter[str] = field(default_factory=Counter)
    queued: int = 0
    dismissed: list[str] = field(default_factory=list)
    given_up: list[str] = field(default_factory=list)
    waiting: dict[str, Wait] = field(default_factory=dict)
    unqueued: list[str] = field(default_factory=list)
    displaced: dict[str, set[int]] = field(default_factory=dict)
    overlapped: dict[str, set[int]] = field(default_factory=dict)
    errors: JobErrors = field(default_factory=JobErrors)


class PlannedRepair(Action):
    """Makes the calls of one plan that are still needed. `result` is also valid after an interruption."""

    def __init__(self, store: Storage, plan: RepairPlan, *, actor: str | None, reason: str, timeout: float) -> None:
        super().__init__(store, actor=actor, reason=reason, timeout=timeout)
        self.result = RepairResult(errors=plan.errors)
        self._plan = plan
        self._jobs: dict[str, JobRepair] = {}
        self._reviews: dict[str, tuple[JobState, repairs.Review]] = {}
        self._waits: dict[str, Wait | None] = {}

    def run(self, wait_s: float, on_round: Callable[[], None] = lambda: None) -> None:
        """Follow the jobs for up to `wait_s`, and then queue what fits. Call `on_round` after each look at them."""
        started_ms = self._now_ms()
        self._dismiss([job.state.job for job in self._plan.jobs if job.rule == "succeeded-since"])
        self._jobs = {job.state.job: JobRepair(job, started_ms) for job in self._plan.jobs if job.calls}
        if self._jobs:
            self._audit(self._record(ALL_JOBS, "rerun")._replace(selection=self._plan.selection.describe()))
        try:
            self._follow(clock.SYSTEM.boot_ms() + wait_s * 1000, on_round)
        finally:
            for job in self._jobs.values():
                self._note_rest(job)

    def _follow(self, until_ms: float, on_round: Callable[[], None]) -> None:
        interval_s = MIN_POLL_INTERVAL_S
        limit = None
        while self._jobs:
            is_last = clock.SYSTEM.boot_ms() >= until_ms
            done = self.result.done
            self._poll(list(islice(self._jobs, None if is_last else limit)), is_last=is_last)
            limit = MAX_POLLED_JOBS
            on_round()
            interval_s = MIN_POLL_INTERVAL_S if self.result.done > done else min(2 * interval_s, MAX_POLL_INTERVAL_S)
            if self._jobs:
                self._store._wait_for_reruns(interval_s)

    def _poll(self, names: list[str], *, is_last: bool) -> None:
        plan = partial(self._next_change, read_fleet(self._store, self._timeout), is_last)
        for name, outcome in update_jobs(self._store, dict.fromkeys(names, plan), timeout=self._timeout).items():
            job = self._jobs[name]
            if isinstance(outcome, LeaselibError):
                self.result.errors.add(name, outcome)
                self._note_rest(self._jobs.pop(name))
                continue
            if outcome:
                job.on_stored()
            if is_last or self._waits[name]:
                self._leave(name)
            elif job.is_finished:
                if job.add_displaced_slots():
                    self.result.displaced[name] = job.added_ms
                else:
                    self._leave(name)

    def _next_change(self, fleet: Fleet, is_last: bool, state: JobState, now_ms: int) -> Change | None:
        name = state.job
        job = self._jobs[name]
        wait = self._waits[name] = find_wait(self._store, state, fleet, now_ms)
        done = job.done
        change = job.next_change(self._review(state), now_ms, is_last=is_last or wait is not None)
        self.result.done += job.done - done
        if job.failed:
            self.result.failed[name] = job.failed
        return change

    def _review(self, state: JobState) -> repairs.Review:
        """Review a job. Read its history only if its state has changed."""
        name = state.job
        if name not in self._reviews or self._reviews[name][0] != state:
            self._reviews[name] = state, read_review(self._store, state, self._timeout)
        return self._reviews[name][1]

    def _leave(self, name: str) -> None:
        job = self._jobs.pop(name)
        del self._reviews[name]
        self._note_rest(job)
        if job.has_given_up:
            self.result.given_up.append(name)
        elif job.has_unqueued_slots:
            self.result.unqueued.append(name)
        if (wait := self._waits.pop(name)) and job.awaited_ms:
            self.result.waiting[name] = wait
        if job.plan.rule == "no-context" and len(set(job.plan.ends_ms)) > 1:
            if job.done:
                self._dismiss([name])  # An instance has done this already, unless it runs an older release.
            elif job.awaited_ms:
                self._audit(self._record(name, "dismiss")._replace(selection="slots before the next success"))

    def _note_rest(self, job: JobRepair) -> None:
        self.result.queued += len(job.awaited_ms)
        if slots_ms := set(job.displaced_ms()):
            self.result.overlapped[job.state.job] = slots_ms

    def _dismiss(self, names: list[str]) -> None:
        """Dismiss the slots before each job's last success."""

        def plan(state: JobState, _now_ms: int) -> Change | None:
            success = read_last_success(self._store, state, self._timeout)
            changes = {} if success is None else repairs.cover_all_before(state, success)
            return Change(changes, repairs.guard(state, changes)) if changes else None

        for name, outcome in update_jobs(self._store, dict.fromkeys(names, plan), timeout=self._timeout).items():
            if isinstance(outcome, LeaselibError):
                self.result.errors.add(name, outcome)
            else:
                self.result.dismissed.append(name)
                self._audit(self._record(name, "dismiss")._replace(selection="slots before the last success"))
