"""Runs a plan on the core, and checks what became of each slot."""

import math
from collections import Counter
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from leaselib import overview
from leaselib._engine.core import InstanceSettings, Timing, WorkerCapacity
from leaselib._engine.core.state.capacity import Reservation, Source
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms
from tests.search.deploys.plan import make_plan
from tests.support.harness import Delivery, JobSpec, Work, World, lost_request, lost_response

THREADS = 8
STOP_TIMEOUT_MS = 10_000
RECOVERY_MS = 15_000
"""After an outage, an instance needs its backoff, and then leaves two heartbeats to the runners."""
TAKEOVER_MS = 90_000


class Outcome(NamedTuple):
    """How many slots were due and promised, and a line for each violation."""

    slots: int
    promised: int
    violations: list[str]


class Trial(World):
    """A world that follows a plan, and counts the calls for each slot."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.calls = Counter()
        self.unrecorded = Counter()  # The attempts whose outcome an outage kept from the store during a stop.
        self.delivery = self._deliver
        self.work = self._work
        self._rng = Random(seed)

    def play(self):
        plan = self.plan
        for job in plan.jobs:
            if job.is_stored:
                self.store.put_job(job.name, job.name, job.schedule)
        for number, lifetime in enumerate(plan.instances):
            self.at(lifetime.up_ms, None, partial(self._start, f"instance-{number}", lifetime))
        last_ms = max(job.slots[-1] + max(job.max_late_ms(0), job.max_late_ms(1)) for job in plan.jobs)
        takeover_ms = TAKEOVER_MS + 2 * (plan.poll_ms or 0)
        self.advance(max(last_ms, plan.instances[-1].up_ms) + takeover_ms - self.now_ms)

    def _start(self, name, lifetime):
        plan = self.plan
        timing = Timing() if plan.poll_ms is None else Timing().with_poll_interval(plan.poll_ms)
        settings = InstanceSettings(name, WorkerCapacity(THREADS), timing, info={"since": self.store_ms})
        instance = self.instance(name=name, workers=settings, share=None, start=False)
        for job in plan.jobs:
            options = job.options[lifetime.release]
            if job.is_stored:
                instance.add_handler(job.name, **{"jitter": None, **options})
            else:
                instance.add(JobSpec(job.name, job.schedule, _options_in_code(options)))
        instance.start()
        for period in plan.busy:
            if period.stop > self.now_ms:
                self.at(period.start, instance, partial(self._occupy_threads, instance, period.stop))
        if lifetime.down_ms != math.inf:
            self.at(lifetime.down_ms, None, partial(self._leave, instance, lifetime.is_killed))

    def _occupy_threads(self, instance, until_ms):
        """Take each thread as soon as it is free, until the time has come."""
        capacity = instance.coordinator.core.capacity
        while capacity.free:
            reservation = Reservation(capacity, Source(limit=THREADS), is_short=False)
            self.at(until_ms, instance, lambda taken=reservation: instance.decide(lambda _: taken.release()))
        if self.now_ms + 50 < until_ms:
            self.at(self.now_ms + 50, instance, partial(self._occupy_threads, instance, until_ms))

    def _leave(self, instance, is_killed):
        # A run whose runner is killed is rightly called again, which would hide a repeated slot.
        if is_killed and not instance.coordinator.attempts and not instance.coordinator.main.in_flight:
            instance.kill()
        else:
            instance.stop()
            self.at(self.now_ms + STOP_TIMEOUT_MS, None, partial(self._end_process, instance))

    def _end_process(self, instance):
        if is_stop_cut_off(self.plan, self.now_ms - STOP_TIMEOUT_MS):
            for attempt in instance.coordinator.attempts.values():
                self.unrecorded[attempt.record.job, attempt.record.slot_ms] += 1
        instance.kill()

    def _deliver(self, batch):
        trip_ms = self.plan.trip_ms
        for period, is_executed in self.plan.outages:
            if self.now_ms in period:
                return lost_response(trip_ms) if is_executed else lost_request(trip_ms)
        out_ms = self._rng.randint(0, trip_ms)
        return Delivery(out_ms=out_ms, back_ms=trip_ms - out_ms)

    def _work(self, instance, attempt):
        self.calls[attempt.record.job, attempt.record.slot_ms] += 1
        return Work(self._rng.choice((5, 50, 400)))


def _options_in_code(given):
    """Return a job's options as `Scheduler.add` builds them. Since 2.0, it notes whether the job has set a jitter."""
    options = job_options(given)
    return replace(options, has_own_jitter="jitter" in given) if hasattr(options, "has_own_jitter") else options


def periods_without_store(plan):
    """Return each outage together with the recovery after it."""
    return [range(period.start, period.stop + RECOVERY_MS) for period, _ in plan.outages]


def is_stop_cut_off(plan, stop_ms):
    """Return whether an outage can keep an instance that stops at this time from recording its outcomes."""
    end_ms = stop_ms + STOP_TIMEOUT_MS
    return any(period.start < end_ms and stop_ms < period.stop for period in periods_without_store(plan))


def is_promised(plan, job, slot_ms):
    """Return whether an instance had the job before the slot's jitter ended, and could then start it in time."""
    outages = [range(period.start - plan.trip_ms, period.stop) for period in periods_without_store(plan)]

    def end_of_first_chance_ms(from_ms, interruptions):
        for period in sorted(interruptions, key=lambda period: period.start):
            if from_ms < period.stop and period.start < from_ms + plan.reaction_ms:
                from_ms = period.stop
        return from_ms + plan.reaction_ms

    for instance in plan.instances:
        jitter_end_ms = slot_ms + job.jitter_ms(instance.release)
        deadline_ms = slot_ms + min(job.max_late_ms(instance.release), job.gap_ms or math.inf)
        has_job_in_time = end_of_first_chance_ms(instance.up_ms, outages) <= jitter_end_ms
        can_start_it = end_of_first_chance_ms(jitter_end_ms, outages + plan.busy) < min(instance.down_ms, deadline_ms)
        if has_job_in_time and can_start_it:
            return True
    return False


def run_seed(seed):
    """Play a seed, and return the trial and its outcome."""
    trial = Trial(seed)
    trial.play()
    views = {view.name: view for view in overview(trial.store)}
    slots = [(job, slot_ms) for job in trial.plan.jobs for slot_ms in job.slots]
    promised_count, violations = 0, []
    for job, slot_ms in slots:
        promised = is_promised(trial.plan, job, slot_ms)
        promised_count += promised
        if problem := find_problem(trial, views[job.name], slot_ms, promised):
            violations.append(f"seed {seed} ({trial.plan.complication}): {from_ms(slot_ms):%T} of {job.name} {problem}")
    return trial, Outcome(len(slots), promised_count, violations)


def find_problem(trial, view, slot_ms, promised):
    calls = trial.calls[view.name, slot_ms]
    if calls:
        return None if calls <= 1 + trial.unrecorded[view.name, slot_ms] else f"ran {calls} times"
    run = trial.run(slot_ms, view.name)
    if run is not None and run.status == "interrupted":
        return None  # An instance won it as it stopped, and the lease rules did not let a backup take it over.
    if promised:
        return "did not run"
    is_listed = any(lost.first <= from_ms(slot_ms) <= lost.last for lost in view.lost)
    return None if is_listed else "did not run, and is not listed"
