"""Plan the repair of all failed and lost slots. The CLI and the dashboard show the same plan."""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Literal, NamedTuple

from leaselib._model import lost_slots, repairs
from leaselib._model.fleet import Fleet
from leaselib._model.metadata import HANDLER_PREFIX, short_digest
from leaselib._model.pauses import is_paused
from leaselib._model.records import JobState, Record
from leaselib._model.requests import ListRuns
from leaselib._model.rules import MIN_TIME_MS
from leaselib._operations.put_planning import current_definition
from leaselib._operations.repair.queueing import find_held_ms, find_obstacle, lacks_older_failures, last_tried_ms
from leaselib._operations.rerun_targets import SEARCHED_RUNS, read_reviews, unless_malformed
from leaselib._operations.results import JobErrors
from leaselib._operations.selection import Selection
from leaselib._operations.storage import JOBS_PER_QUERY, Storage, read_fleet
from leaselib._util.batching import batched
from leaselib._util.clock import to_ms

Rule = Literal["each-slot", "one-off", "covers-missed", "no-context", "succeeded-since", "not-missing"]
"""Why a job gets its number of calls."""
Wait = Literal["pause", "instance", "takeover"]
"""What must happen before a job's queued reruns can start."""


class JobPlan(NamedTuple):
    """What a repair does for one job.

    Attributes:
        review: The job when the plan was made. Slots that fail or are lost later are not part of the plan.
        failed_ms: The failed slots that are not also lost, oldest first.
        held_ms: The missing slots that are rerun only by name.
        may_still_run_on: The running instances that began one of those slots and never reported its end.
    """

    review: repairs.Review
    failed_ms: list[int]
    rule: Rule
    held_ms: frozenset[int] = frozenset()
    waits_for: Wait | None = None
    may_still_run_on: frozenset[str] = frozenset()

    @property
    def state(self) -> JobState:
        return self.review.state

    @property
    def ends_ms(self) -> list[int]:
        """The failed slots, and both ends of each range of lost slots."""
        return [*self.failed_ms, *(end for lost in self.state.facts.lost for end in (lost.first_ms, lost.last_ms))]

    @property
    def is_per_slot(self) -> bool:
        """Whether each missing slot gets a call. A one-off can have lost slots from when it recurred."""
        return self.rule in ("each-slot", "one-off")

    @property
    def calls(self) -> int:
        """The number of calls. A long range is counted only up to `MAX_SKIP_COUNT`."""
        if self.is_per_slot:
            return len(self.failed_ms) + lost_slots.count_known(self.state) - len(self.held_ms)
        return int(self.rule in ("covers-missed", "no-context") and not self.held_ms)

    @property
    def left_out(self) -> list[str]:
        """Why the calls do not cover all missing work, as keys of `BulkResult.skipped`."""
        causes = {"older": lacks_older_failures(self.review), "schedule": lost_slots.has_unknown_slots(self.state)}
        held = ["held"] if self.held_ms else []
        return [cause for cause, applies in causes.items() if applies and self.is_per_slot] + held

    def slots_ms(self) -> Iterator[int]:
        """Yield the slots to rerun, oldest first. Begin after the last failed rerun, so that it blocks no others."""
        if not self.is_per_slot:
            yield max(self.ends_ms)
            return
        tried_ms = last_tried_ms(self.review)
        yield from self._slots_after(tried_ms)
        yield from takewhile(lambda slot_ms: slot_ms <= tried_ms, self._slots_after(MIN_TIME_MS))

    def _slots_after(self, after_ms: int) -> Iterator[int]:
        failed_ms = [slot_ms for slot_ms in self.failed_ms if slot_ms > after_ms]
        slots_ms = heapq.merge(failed_ms, lost_slots.oldest_first(self.state, after_ms))
        return (slot_ms for slot_ms in slots_ms if slot_ms not in self.held_ms)


@dataclass
class RepairPlan:
    """The plans of the selected jobs, and the errors of those that could not be read."""

    selection: Selection
    jobs: list[JobPlan] = field(default_factory=list)
    errors: JobErrors = field(default_factory=JobErrors)

    @property
    def changes_anything(self) -> bool:
        """Whether any job would be called, or have slots dismissed."""
        return any(job.calls or job.rule == "succeeded-since" for job in self.jobs)

    @property
    def digest(self) -> str:
        """A text that changes if the plan does, for a client that cannot keep the plan until it is confirmed."""
        jobs = sorted((job.state.job, job.rule, job.ends_ms if job.is_per_slot else []) for job in self.jobs)
        return short_digest(ascii(jobs))

    def groups(self) -> list[list[JobPlan]]:
        """Return a group for each job in code, and one for the jobs of each handler that are treated alike."""
        groups = defaultdict(list)
        for job in self.jobs:
            handler = job.state.facts.handler
            groups[handler is not None, handler or job.state.job, job.rule, job.waits_for or ""].append(job)
        return [groups[key] for key in sorted(groups)]


def plan_repair(store: Storage, selection: Selection, timeout: float) -> RepairPlan:
    """Return the plan for the selected jobs that have missing work or count as failed. This changes nothing."""
    plan = RepairPlan(selection)
    fleet = read_fleet(store, timeout)
    now_ms = to_ms(store.now(timeout=timeout))
    for names in batched(selection.candidates(store, timeout), JOBS_PER_QUERY):
        states = []
        for name, state in store.job_states(names, 1, timeout).items():
            if not isinstance(state, JobState):
                plan.errors.add(name, state)
            elif selection.matches(state) and find_obstacle(state) is None:
                states.append(state)
        for review in read_reviews(store, states, SEARCHED_RUNS, timeout):
            if (job := _plan_job(store, _without_tracebacks(review), fleet, now_ms, timeout)) is not None:
                plan.jobs.append(job)
    return plan


def _without_tracebacks(review: repairs.Review) -> repairs.Review:
    """A plan keeps every job's review, and each has up to 100 failures."""
    return review._replace(
        failures=[run._replace(checkpoint=None) for run in review.failures],
        open_failures=[run._replace(checkpoint=None) for run in review.open_failures],
    )


def _plan_job(store: Storage, review: repairs.Review, fleet: Fleet, now_ms: int, timeout: float) -> JobPlan | None:
    state = review.state
    failed_ms = sorted(one for one in review.failed_slots_ms(now_ms) if not lost_slots.is_lost(state, one))
    if not failed_ms and not state.facts.lost:
        return JobPlan(review, [], "not-missing") if state.facts.has_failed and not state.unfinished else None
    held_ms = frozenset(ms for ms in find_held_ms(review, fleet) if ms in failed_ms or lost_slots.is_lost(state, ms))
    plan = JobPlan(review, failed_ms, _choose_rule(state, fleet), held_ms)
    if plan.rule == "no-context":
        success = read_last_success(store, state, timeout)
        if success is not None and repairs.done_until_ms(success) > max(plan.ends_ms):
            return plan._replace(rule="succeeded-since", held_ms=frozenset())
    wait = find_wait(store, state, fleet, now_ms)
    return plan._replace(waits_for=wait, may_still_run_on=_surviving_runners(review, fleet))


def _surviving_runners(review: repairs.Review, fleet: Fleet) -> frozenset[str]:
    """Return the instances that have outlived their interrupted runs, as after a hang. A restart may keep the name."""
    return frozenset(
        instance.name
        for run in review.open_failures
        if run.status == "interrupted"
        for instance in fleet.running
        if instance.name == run.runner and to_ms(instance.since) < run.lease_end_ms - run.lease_ms
    )


def _choose_rule(state: JobState, fleet: Fleet) -> Rule:
    if repairs.is_one_off(state):
        return "one-off"
    if state.facts.handler is None:
        if repairs.has_covers_missed(state):
            return "covers-missed"
        return "no-context" if state.facts.ignores_slot else "each-slot"
    kind = fleet.kind_of_handler(state.facts.handler)
    if kind == "no-context-with-kwargs":
        definition = current_definition(state)
        return "no-context" if definition is not None and definition.kwargs else "each-slot"
    if kind == "covers-missed":
        return "covers-missed"
    return "no-context" if kind == "no-context" else "each-slot"


def find_wait(store: Storage, state: JobState, fleet: Fleet, now_ms: int) -> Wait | None:
    """Return what keeps a job's reruns from starting for an unknown time, if anything."""
    facts = state.facts
    if is_paused(facts, fleet.handler_pauses.get(facts.handler or ""), now_ms):
        return "pause"
    key = state.job if facts.handler is None else HANDLER_PREFIX + facts.handler
    running = [instance for instance in fleet.with_job(state.metadata) if instance.alive]
    if running:
        has_instance = any(key not in instance.hung for instance in running)
    else:
        has_instance = store._local_jobs.can_run(state.job, facts.handler)  # It may not be registered yet.
    if not has_instance or facts.unrunnable_cause is not None:
        return "instance"
    # A backup needs less than a lease for a takeover.
    return "takeover" if any(now_ms > run.lease_end_ms + run.lease_ms for run in state.unfinished) else None


def read_runs(store: Storage, job: str, limit: int, timeout: float) -> list[Record]:
    """Return a job's latest runs, or none if one of them is malformed."""
    (response,) = store.send_batch([ListRuns(job, limit)], timeout)
    return list(unless_malformed(response) or ())


def read_last_success(store: Storage, state: JobState, timeout: float) -> Record | None:
    """Return the job's last successful run of any kind."""
    if state.newest is None or state.newest.status == "success":
        return state.newest
    successes = (run for run in read_runs(store, state.job, SEARCHED_RUNS, timeout) if run.status == "success")
    return max(successes, key=lambda run: run.slot_ms, default=None)
