"""Incidents in which a long extra run starts around a slot's jitter, and then moves from one instance to the next.

An extra run from `run_now()` does the work of no slot, although its time makes it the job's newest run. So the slot
must still run once, or be listed. Only if the job forbids overlaps may it be reported as an overlap instead.

Any 8 consecutive seeds combine a hand-over and a crash with catch-up and without, for a job in code and a stored one.
"""

import itertools
from collections import Counter
from random import Random
from typing import NamedTuple

from leaselib import Every, overview
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms
from tests.search.deploys.trial import Outcome
from tests.support.harness import START_MS, Delivery, JobSpec, Work, World
from tests.support.harness.incidents import lost

KINDS = list(itertools.product((False, True), (False, True), ("stop", "kill")))
SLOT_MS = START_MS + 20_000
GAP_MS = 120_000
SLOTS_MS = (SLOT_MS, SLOT_MS + GAP_MS)
ABORT_MS = 100


class Replacement(NamedTuple):
    """The oldest instance is stopped or killed. Its successor starts after `pause_ms`, or before it if negative."""

    after_ms: int
    """How long after the start of the extra run, or after the previous replacement."""
    fault: str
    pause_ms: int


class Plan(NamedTuple):
    """One job, its extra run, and the replacements of its instances."""

    is_stored: bool
    options: dict
    instances: int
    one_way_ms: int
    request_ms: int
    """How long after the first slot the extra run is requested."""
    attempts_ms: tuple[int, int]
    """How long the extra run's first attempt takes, and how long each later one."""
    replacements: list[Replacement]


def make_plan(seed):
    rng = Random(seed)
    is_stored, catches_up, fault = KINDS[seed % len(KINDS)]
    jitter_ms = rng.choice([25_000, 50_000])
    options = {
        "jitter": jitter_ms / 1000,
        "max_late": 2 * jitter_ms / 1000,
        "lease": rng.choice([3, 3, 30]),
        "overlap": rng.choice(["allow", "allow", "allow", "skip"]),
        **({} if catches_up else {"catch_up": 0}),
    }
    request_ms = round(rng.uniform(*rng.choice([(0, 0.05), (0, 0.05), (-0.2, 1)])) * jitter_ms)
    replacements = []
    for _ in range(rng.choice([2, 2, 3])):
        after_ms = rng.randrange(600, rng.choice([2_000, 6_000, 15_000]))
        replacements.append(Replacement(after_ms, fault, pause_ms=rng.choice([-500, 0, 0, 1_000, 1_000, jitter_ms])))
        fault = rng.choice(["stop", "kill"])
    return Plan(
        is_stored=is_stored,
        options=options,
        instances=rng.choice([1, 1, 1, 2]),
        one_way_ms=rng.choice([1, 1, 20]),
        request_ms=request_ms,
        attempts_ms=(jitter_ms, rng.choice([50, 50, jitter_ms])),
        replacements=replacements,
    )


class Trial(World):
    """A world that follows a plan, and counts the runs for each slot. A takeover continues a run."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.schedule = Every(GAP_MS / 1000, start=from_ms(SLOT_MS))
        self.calls = Counter()
        self.delivery = lambda batch: Delivery(out_ms=self.plan.one_way_ms, back_ms=self.plan.one_way_ms)
        self.work = self._work
        self.store._wait_for_instances = lambda seconds: self.advance(round(seconds * 1000))

    def play(self):
        plan = self.plan
        if plan.is_stored:
            self.store.put_job("job", "send", self.schedule)
        for _ in range(plan.instances):
            self._start()
        self.advance(SLOT_MS + plan.request_ms - self.now_ms)
        self.store.run_now("job")
        for number, (after_ms, fault, pause_ms) in enumerate(plan.replacements):
            self.at(self.now_ms + after_ms + pause_ms, None, self._start)
            self.advance(after_ms)
            self._end(f"instance-{number}", fault)
            self.advance(max(0, pause_ms))
        self.advance(max(0, SLOTS_MS[-1] - self.now_ms) + GAP_MS)

    def _start(self):
        plan = self.plan
        jobs = [] if plan.is_stored else [JobSpec("job", self.schedule, job_options(plan.options))]
        instance = self.instance(*jobs, name=f"instance-{len(self.instances)}", share=None)
        if plan.is_stored:
            instance.add_handler(function=lambda ctx: None, **plan.options)

    def _end(self, name, fault):
        instance = self.instances[name]
        if fault == "stop":
            instance.stop()
        else:
            instance.kill()

    def _work(self, instance, attempt):
        run = attempt.record
        if run.is_extra:
            return Work(self.plan.attempts_ms[run.attempt > 1], abort_delay_ms=ABORT_MS)
        self.calls[run.slot_ms] += run.attempt == 1
        return Work(5)

    def events(self, name):
        return [event for instance in self.instances.values() for event in instance.events(name)]


def run_seed(seed):
    trial = Trial(seed)
    trial.play()
    violations = []
    for slot_ms in SLOTS_MS:
        if problem := _find_problem(trial, slot_ms):
            violations.append(f"Seed {seed}: slot {(slot_ms - START_MS) / 1000:g} {problem}")
    return trial, Outcome(len(SLOTS_MS), 0, violations)


def _find_problem(trial, slot_ms):
    calls = trial.calls[slot_ms]
    if calls:
        return None if calls == 1 else f"ran {calls} times"
    overlaps = [event.slot_ms for event in trial.events("skip") if event.reason == "overlap"]
    if trial.plan.options["overlap"] == "skip" and slot_ms in overlaps:
        return None
    # A slot is listed as failed if an instance won it as it stopped, and the newer extra run prevented a takeover.
    (view,) = overview(trial.store)
    is_listed = slot_ms in lost(trial) or from_ms(slot_ms) in view.failed_slots
    return None if is_listed else "did not run, and is not listed"
