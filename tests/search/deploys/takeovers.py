"""Incidents in which the runner of one run is killed, frozen or stopped, mostly just before the job's next slot.

The backups have free threads and reach the store. So within two heartbeats of the end of the lease, the run's next
attempt or a newer run must start. But if a slot became due between the end of the lease and the start of the
backups, the rule for a start applies: they must leave the run, and a newer run must replace it. In half of
those incidents, an operator then pauses the job until its next slot, which must not start the run either.

A slot that became due during the lease permits either result. See `tests/lease_rules/test_exceptions.py`.

Any 36 consecutive seeds combine each origin of a run with each fault, for a job in code and a stored one. Every third
group of 36 has quick restarts: the lease ends shortly before a slot, and the backups start shortly after it.
"""

import itertools
from collections import Counter
from functools import partial
from random import Random
from typing import NamedTuple

from leaselib import At, Every
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms
from tests.search.deploys.trial import Outcome
from tests.support.harness import START_MS, Delivery, JobSpec, Work, World

GAPS_S = {
    "scheduled": [20, 60],
    "catch-up": [60],
    "late": [10, 60],
    "extra": [60, 120],
    "rerun": [60, 120],
    "continued": [180],
}
"""For each origin of a run, the intervals of its job. With the shorter one, a late run has a backlog."""
KINDS = list(itertools.product(("kill", "freeze", "stop"), GAPS_S, (False, True)))
THREADS = 2
ROUND_TRIPS = 4
"""How many requests a takeover may need: a poll, a load, an update of the lost slots and the claim."""
ENDLESS_MS = 10**9
ABORT_MS = 100
BLOCKED_MS = 25_000
"""How long other jobs hold every thread before a late run."""


class Plan(NamedTuple):
    """One job, the run that dies, and the backups. Without `arrival_ms`, they have been there all along."""

    fault: str
    origin: str
    is_stored: bool
    options: dict
    gap_ms: int
    one_way_ms: int
    before_slot_ms: int
    """How long before the job's next slot the runner dies."""
    arrival_ms: int | None
    """How long after that the backups start."""


def make_plan(seed):
    rng = Random(seed)
    fault, origin, is_stored = KINDS[seed % len(KINDS)]
    lease_s = rng.choice([30, 30, 12])
    options = {"lease": lease_s, "jitter": rng.choice([None, None, 0, 25])}
    if rng.random() < 0.2:
        options["overlap"] = "allow"
    if origin == "continued" or rng.random() < 0.3:
        options["catch_up"] = 20  # The slot of a downtime is lost.
    lease_ms = lease_s * 1000
    plan = Plan(
        fault=fault,
        origin=origin,
        is_stored=is_stored,
        options=options,
        gap_ms=rng.choice(GAPS_S[origin]) * 1000,
        one_way_ms=rng.choice([1, 1, 20]),
        before_slot_ms=round(rng.uniform(0, rng.choice([1, 1, 1.5]) * lease_ms)),
        arrival_ms=rng.choice([None, None, None, round(rng.uniform(500, 2.5 * lease_ms))]),
    )
    is_quick_restart = seed // len(KINDS) % 3 == 2
    if not is_quick_restart:
        return plan

    if origin != "catch-up":
        options["catch_up"] = rng.choice([0, 0, 20])
    remaining_lease_ms = 0 if fault == "stop" else lease_ms
    before_slot_ms = remaining_lease_ms + rng.randrange(500, 10_000)
    return plan._replace(before_slot_ms=before_slot_ms, arrival_ms=before_slot_ms + rng.randrange(100, 15_000))


class Trial(World):
    """A world that follows a plan."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.slot_ms = START_MS + 360_000  # A multiple of every interval.
        self.schedule = Every(self.plan.gap_ms / 1000, start=from_ms(self.slot_ms))
        self.delivery = lambda batch: Delivery(out_ms=self.plan.one_way_ms, back_ms=self.plan.one_way_ms)
        self.work = self._work
        self.store._wait_for_instances = lambda seconds: self.advance(round(seconds * 1000))
        self._next_run_is_endless = False
        self._victim = None

    def play(self):
        """Return what is wrong with the fate of the run."""
        plan = self.plan
        self.advance(self.slot_ms - 10_000 - self.now_ms)
        if plan.is_stored:
            self.store.put_job("job", "send", self.schedule)
        runner, run = self._stage()
        assert _has_origin(run, plan.origin), f"Seed {self.seed} has staged another kind of run: {run}"

        next_slot_ms = self.now_ms + plan.gap_ms - self.now_ms % plan.gap_ms
        self.advance(max(100, next_slot_ms - plan.before_slot_ms - self.now_ms))
        present_ms = self._strike(runner)
        self.advance(ABORT_MS + 4 * plan.one_way_ms)  # A stop has released the lease by now.
        problems = list(self._check_takeover(run, present_ms))
        self.advance(plan.gap_ms)
        return problems + list(self._check_order())

    # Staging

    def _stage(self):
        """Bring about an endless run of the planned origin, and return its runner and its record."""
        origin = self.plan.origin
        instances = self._start_pair("first")
        if origin in ("extra", "rerun"):
            self._advance_to(self.slot_ms + 30_000)
        elif origin == "late":
            for instance, thread in itertools.product(instances, range(THREADS)):
                blocker_slot = At(from_ms(self.slot_ms - 1_000))
                instance.add(JobSpec(f"{instance.name}/{thread}", blocker_slot, job_options({"jitter": 0})))
        elif origin == "catch-up":
            self._advance_to(self.slot_ms - 1_000)
            self._restart_all(at_ms=self.slot_ms + 5_000)
        elif origin == "continued":  # A downtime loses the next slot, so the dead run is left until it is rerun.
            self._start_endless_run()
            self._restart_all(at_ms=self.slot_ms + self.plan.gap_ms + 70_000)
            self.advance(15_000)

        if origin == "extra":
            return self._start_endless_run(partial(self.store.run_now, "job"))
        if origin in ("rerun", "continued"):
            return self._start_endless_run(partial(self.store.rerun, "job", from_ms(self.slot_ms)))
        return self._start_endless_run()

    def _start_endless_run(self, request=lambda: None):
        self._next_run_is_endless, self._victim = True, None
        request()
        deadline_ms = self.now_ms + 60_000
        while self._victim is None:
            assert self.now_ms < deadline_ms, f"Seed {self.seed}: the run did not start"
            self.advance(100)
        return self._victim

    def _start_pair(self, prefix):
        plan = self.plan
        jobs = [] if plan.is_stored else [JobSpec("job", self.schedule, job_options(plan.options))]
        pair = [self.instance(*jobs, name=f"{prefix}-{number}", workers=THREADS, share=None) for number in range(2)]
        for instance in pair if plan.is_stored else ():
            instance.add_handler(function=lambda ctx: None, **plan.options)
        return pair

    def _restart_all(self, at_ms):
        for instance in self.instances.values():
            instance.kill()
        self._advance_to(at_ms)
        self._start_pair("second")

    def _advance_to(self, at_ms):
        self.advance(at_ms - self.now_ms)

    def _work(self, instance, attempt):
        if attempt.record.job != "job":
            return Work(BLOCKED_MS)
        if not self._next_run_is_endless:
            return Work(50)
        self._next_run_is_endless, self._victim = False, (instance, attempt.record)
        return Work(ENDLESS_MS, abort_delay_ms=ABORT_MS)

    def _strike(self, runner):
        """Apply the fault, and return the time from which the run has backups."""
        {"kill": runner.kill, "freeze": partial(runner.freeze, ENDLESS_MS), "stop": runner.stop}[self.plan.fault]()
        if self.plan.arrival_ms is None:
            return START_MS
        for instance in self.instances.values():
            if instance is not runner:
                instance.kill()
        present_ms = self.now_ms + self.plan.arrival_ms
        self.at(present_ms, None, partial(self._start_pair, "new"))
        return present_ms

    # Verdicts

    def _check_takeover(self, run, present_ms):
        plan = self.plan
        stored = self.run(run.slot_ms)
        if stored.attempt > run.attempt:
            return  # The hand-over is already complete.
        lease_end_ms = round(stored.lease_end.timestamp() * 1000)
        latest_at_start_ms = present_ms - present_ms % plan.gap_ms
        if latest_at_start_ms > lease_end_ms:
            yield from self._check_rule_for_a_start(run, present_ms, latest_at_start_ms + plan.gap_ms)
            return

        heartbeat_ms = job_options(plan.options).heartbeat_ms
        bound_ms = max(lease_end_ms, present_ms) + 2 * heartbeat_ms + ROUND_TRIPS * 2 * plan.one_way_ms
        self._advance_to(bound_ms)

        is_taken_over = self.run(run.slot_ms).attempt > run.attempt
        is_replaced = any(start.slot_ms > run.slot_ms for start in self._events("start") if start.attempt == 1)
        if not (is_taken_over or is_replaced):
            yield f"had no runner {(bound_ms - lease_end_ms) / 1000:g} s after the end of its lease"

    def _check_rule_for_a_start(self, run, present_ms, next_slot_ms):
        plan = self.plan
        options = job_options(plan.options)
        jitter_ms = options.jitter(plan.gap_ms)
        # A pause also skips a slot that may be in its jitter, and such a slot replaces no run. So wait for that time.
        pause_ms = max(present_ms, next_slot_ms - plan.gap_ms + options.max_jitter_ms) + 1_000
        if Random(self.seed).getrandbits(1) and self.now_ms <= pause_ms < next_slot_ms:
            self._advance_to(pause_ms)
            self.store.pause("job", until=from_ms(next_slot_ms))
        self._advance_to(next_slot_ms + jitter_ms + ROUND_TRIPS * 2 * plan.one_way_ms)
        stored = self.run(run.slot_ms)
        if stored.attempt > run.attempt:
            yield "was resumed by a starting instance, although a newer slot was due"
        elif stored.status != "interrupted":
            yield "was left at a start, but the next slot did not replace it"

    def _check_order(self):
        started_ms = [event.slot_ms for event in self._events("start")]
        if self.plan.options.get("overlap") != "allow" and started_ms != sorted(started_ms):
            yield "was resumed after a newer run had started"
        if any(count > 1 for count in Counter(event.slot_ms for event in self._events("success")).values()):
            yield "was followed by a second success of one slot"

    def _events(self, name):
        """Return the job's events of one kind, from all instances, in the order of their times."""
        emitted = [entry for instance in self.instances.values() for entry in instance.emitted]
        emitted.sort(key=lambda entry: entry[0])
        return [event for _, event in emitted if (event.job, event.name) == ("job", name)]


def _has_origin(run, origin):
    is_scheduled = run.attempt == 1 and not run.was_requested
    return {
        "scheduled": is_scheduled and run.reason == "scheduled",
        "catch-up": is_scheduled and run.reason == "catch-up",
        "late": is_scheduled and run.started_ms - run.slot_ms > BLOCKED_MS / 2,
        "extra": run.is_extra,
        "rerun": run.rerun_of_ms is not None,
        "continued": run.attempt == 2,
    }[origin]


def run_seed(seed):
    trial = Trial(seed)
    plan = trial.plan
    subject = f"Seed {seed}: the run ({plan.origin}, {'stored' if plan.is_stored else 'in code'}, {plan.fault})"
    return trial, Outcome(1, 1, [f"{subject} {problem}" for problem in trial.play()])
