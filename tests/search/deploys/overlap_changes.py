"""Incidents in which a deploy changes a job from `overlap="allow"` to `"skip"`, and the newer of two runs dies.

The older run is still live on an old instance. So the new instances must not take the dead run over until that run has
ended, and must then do so within two heartbeats.
"""

from random import Random
from typing import NamedTuple

from leaselib import Every
from leaselib._util.clock import from_ms, to_ms
from tests.search.deploys.trial import Outcome
from tests.support.harness import START_MS, JobSpec, Work, World, spec
from tests.support.harness.core_scenarios import HEARTBEAT_MS, LEASE_MS, MINUTE_MS

OLDER_SLOT_MS = START_MS + MINUTE_MS
NEWER_SLOT_MS = START_MS + 2 * MINUTE_MS


class Plan(NamedTuple):
    """How the newer run dies, and for how long the older one outlasts the newer one's lease."""

    fault: str
    new_instances: int
    outlasts_ms: int


def make_plan(seed):
    rng = Random(seed)
    return Plan(("kill", "stop")[seed % 2], rng.choice([1, 2]), rng.randrange(3 * HEARTBEAT_MS, 2 * LEASE_MS))


class Trial(World):
    """A world that follows a plan."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.work = lambda instance, attempt: Work(10**9, abort_delay_ms=0)

    def play(self):
        """Yield what is wrong with the takeover."""
        plan = self.plan
        old = self._start("old", "allow", threads=1)
        self.advance(OLDER_SLOT_MS + 1_000 - self.now_ms)
        older_attempt = old.attempt()
        victim = self._start("victim", "allow", threads=1)
        self.advance(NEWER_SLOT_MS + 1_000 - self.now_ms)
        assert self.run(NEWER_SLOT_MS).runner == "victim", f"Seed {self.seed} has not staged two runs"
        for number in range(plan.new_instances):
            self._start(f"new-{number}", "skip", threads=2)
        self.advance(1_000)
        {"kill": victim.kill, "stop": victim.stop}[plan.fault]()
        self.advance(100)

        self.advance(to_ms(self.run(NEWER_SLOT_MS).lease_end) + plan.outlasts_ms - self.now_ms)
        if self.run(NEWER_SLOT_MS).attempt > 1:
            yield "was taken over while an older run was live"
        old.kill()
        assert self.store.finish("job", from_ms(OLDER_SLOT_MS), older_attempt.record.token, "success")
        self.advance(2 * HEARTBEAT_MS + 100)
        if self.run(NEWER_SLOT_MS).attempt != 2:
            yield "was not taken over once after the older run had ended"

    def _start(self, name, overlap, threads):
        schedule = Every(60, start=from_ms(OLDER_SLOT_MS), end=from_ms(NEWER_SLOT_MS))
        job = JobSpec("job", schedule, spec(overlap=overlap).options)
        return self.instance(job, name=name, workers=threads, share=None)


def run_seed(seed):
    trial = Trial(seed)
    return trial, Outcome(2, 2, [f"Seed {seed}: the dead run {problem}" for problem in trial.play()])
