"""Incidents in which a downtime loses slots, and an operator follows their repair to its end.

The seed chooses the kind of job, and whether the job succeeds between the downtime and the repair. A function with
`ctx` must get one call for each lost slot. One without `ctx` must get a single call, or none if it has succeeded since.
No slot may stay listed, so the repair must dismiss those that another call has covered.
"""

import itertools
import math
from random import Random
from typing import NamedTuple

from leaselib import Every
from leaselib._engine.core import CodeJob
from leaselib._operations.repair.execution import PlannedRepair
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.selection import Selection
from tests.search.deploys.trial import Outcome
from tests.support.harness import Delivery, Work, World, spec
from tests.support.harness.incidents import lost

KINDS = list(itertools.product((False, True), repeat=3))
GAP_MS = 600_000
OPTIONS = {"catch_up": 0}


class Plan(NamedTuple):
    """One job, and the downtime before its repair."""

    is_stored: bool
    takes_context: bool
    succeeds_first: bool
    lost_slots: int
    one_way_ms: int


def make_plan(seed):
    rng = Random(seed)
    return Plan(*KINDS[seed % len(KINDS)], lost_slots=rng.randrange(2, 6), one_way_ms=rng.choice([1, 20]))


class Trial(World):
    """A world that follows a plan."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.reruns = []
        self.delivery = lambda batch: Delivery(out_ms=self.plan.one_way_ms, back_ms=self.plan.one_way_ms)
        self.work = self._work
        self.store._wait_for_instances = lambda seconds: self.advance(round(seconds * 1000))

    def play(self):
        """Return the slots that were lost before the repair."""
        plan = self.plan
        self.advance(-self.now_ms % GAP_MS + GAP_MS - 10_000)
        if plan.is_stored:
            self.store.put_job("job", "send", Every(GAP_MS / 1000))
        first = self._start("first")
        self.advance(15_000)
        first.kill()
        self.advance((plan.lost_slots + 1) * GAP_MS - 65_000)  # Until a minute before a slot.
        self._start("second")
        self.advance(70_000 if plan.succeeds_first else 10_000)

        lost_slots = lost(self)
        repair_plan = plan_repair(self.store._bind(1), Selection(state="missing"))
        PlannedRepair(self.store._bind(1), repair_plan, actor="ann", reason="").run(math.inf)
        self.advance(1_000)  # The runner records the last rerun after the repair has seen its success.
        return lost_slots

    def _start(self, name):
        instance = self.instance(name=name, share=None)
        if self.plan.is_stored:
            instance.add_handler(function=(lambda ctx: None) if self.plan.takes_context else (lambda: None), **OPTIONS)
        else:
            job = CodeJob(*spec(every=GAP_MS / 1000, **OPTIONS), ignores_slot=not self.plan.takes_context)
            instance.decide(lambda _: instance.coordinator.add_job(job))
        return instance

    def _work(self, instance, attempt):
        if attempt.record.rerun_of_ms is not None:
            self.reruns.append(attempt.record.rerun_of_ms)
        return Work(50)


def run_seed(seed):
    trial = Trial(seed)
    plan = trial.plan
    lost_slots = trial.play()
    assert len(lost_slots) == plan.lost_slots, f"Seed {seed} has staged {len(lost_slots)} lost slots"
    needed_calls = plan.lost_slots if plan.takes_context else int(not plan.succeeds_first)
    violations = []
    if not len(trial.reruns) == len(set(trial.reruns)) == needed_calls:
        violations.append(f"Seed {seed}: the repair has rerun {trial.reruns}, but needed {needed_calls} calls")
    if remaining := lost(trial):
        violations.append(f"Seed {seed}: {len(remaining)} slots are still listed after the repair")
    return trial, Outcome(plan.lost_slots, plan.lost_slots, violations)
