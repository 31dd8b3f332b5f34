"""Incidents in which one instance lags behind a long run, while the others are replaced or held up in turn.

The lagging instance can then start slots that another has skipped, or listed as lost. Once the job has calmed down, an
operator repairs it. No slot may then have run twice, and each must have run unless it was reported as an overlap.
"""

from collections import Counter
from functools import partial
from random import Random
from typing import NamedTuple

from leaselib import At, Every
from leaselib._jobs.config.options import job_options
from leaselib._util.clock import from_ms
from tests.search.deploys.trial import Outcome
from tests.support.harness import START_MS, Delivery, JobSpec, Work, World, lost_request, spec
from tests.support.harness.incidents import lost, queue_reruns

THREADS = 2
HOLD_UPS = ("busy", "frozen", "cut off")
REPAIR_MS = 30_000


class Plan(NamedTuple):
    """One job, and for each instance why and when it cannot start that job. The first of the slots has the long run."""

    is_stored: bool
    options: dict
    slots: range
    long_run_ms: int
    usual_run_ms: int
    one_way_ms: int
    absences: dict[str, tuple[str, range]]


def make_plan(seed):
    rng = Random(seed)
    gap_s = rng.choice([2, 4, 4, 10, 15])
    gap_ms = gap_s * 1000
    options = {"jitter": rng.choice([None, None, 0, gap_s / 2])}
    unusual = {"overlap": "allow", "catch_up": 0, "max_late": rng.choice([3 * gap_s, 300]), "lease": 6}
    options |= {name: value for name, value in unusual.items() if rng.random() < 0.2}

    # These times are counted in gaps, from the slot of the long run.
    long_run = rng.uniform(1.1, 3.8)
    usual_run = rng.choice([0.02, 0.1, 0.3, 0.6])
    first_free_slot = int(long_run) + 1
    lag_end = first_free_slot + rng.uniform(0, rng.choice([0.1, 1, 2.5]))

    def period(first, last):
        return range(START_MS + round((2 + first) * gap_ms), START_MS + round((2 + last) * gap_ms))

    absences = {"lagging": (rng.choice(HOLD_UPS), period(-rng.uniform(0.1, 0.4), lag_end))}
    cause = rng.choice([*HOLD_UPS, "replaced"])
    for number in range(rng.choice([1, 1, 2])):
        begin = rng.uniform(long_run - 0.5, first_free_slot)
        end = max(begin, lag_end + rng.uniform(-0.3, 2 * usual_run))
        absences[f"other-{number}"] = (cause, period(begin, end))
    return Plan(
        is_stored=rng.random() < 0.5,
        options=options,
        slots=period(0, lag_end + 5)[::gap_ms],
        long_run_ms=round(long_run * gap_ms),
        usual_run_ms=round(usual_run * gap_ms),
        one_way_ms=rng.choice([1, 1, 20]),
        absences=absences,
    )


class Trial(World):
    """A world that follows a plan, and counts the runs for each slot. A takeover continues a run."""

    def __init__(self, seed):
        super().__init__(seed)
        self.plan = make_plan(seed)
        self.calls = Counter()
        self.delivery = self._deliver
        self.work = self._work
        self._rng = Random(seed)

    def play(self):
        plan = self.plan
        self.advance(100)
        if plan.is_stored:
            self.store.put_job("job", "send", Every(plan.slots.step / 1000))
        for name, (cause, period) in plan.absences.items():
            self._keep_away(self._start(name), cause, period)
        self.advance(plan.slots.stop + 5 * plan.slots.step + REPAIR_MS - self.now_ms)
        if lost(self):
            queue_reruns(self)
            self.advance(REPAIR_MS)

    def _start(self, name):
        plan = self.plan
        jobs = [] if plan.is_stored else [spec(every=plan.slots.step / 1000, **plan.options)]
        instance = self.instance(*jobs, name=name, workers=THREADS, share=None)
        if plan.is_stored:
            instance.add_handler(function=lambda ctx: None, **plan.options)
        return instance

    def _keep_away(self, instance, cause, period):
        """Arrange an absence. `_deliver` cuts an instance off."""
        if cause == "busy":
            for thread in range(THREADS):
                instance.add(
                    JobSpec(f"{instance.name}/{thread}", At(from_ms(period.start)), job_options({"jitter": 0}))
                )
        elif cause == "frozen":
            self.at(period.start, None, partial(instance.freeze, len(period)))
        elif cause == "replaced":
            self.at(period.start, None, instance.stop)
            self.at(period.stop, None, partial(self._start, f"new-{instance.name}"))

    def _deliver(self, batch):
        cause, period = self.plan.absences.get(batch.requests[0].instance, (None, ()))
        if cause == "cut off" and self.now_ms in period:
            return lost_request()
        return Delivery(out_ms=self.plan.one_way_ms, back_ms=self.plan.one_way_ms)

    def _work(self, instance, attempt):
        plan, run = self.plan, attempt.record
        if run.job != "job":
            _, busy_period = plan.absences[instance.name]
            return Work(max(1, busy_period.stop - self.now_ms))
        if run.attempt == 1:
            self.calls[run.original_ms] += 1
        if run.rerun_of_ms is not None:
            return Work(5)
        if run.slot_ms == plan.slots.start:
            return Work(plan.long_run_ms)
        return Work(round(plan.usual_run_ms * self._rng.uniform(0.5, 1.5)))

    def overlaps(self):
        """Return the slots that were reported as overlaps."""
        slots = set()
        for instance in self.instances.values():
            for event in instance.events("skip"):
                if event.job == "job" and event.reason == "overlap":
                    slots.update(event.slot_ms + number * self.plan.slots.step for number in range(event.count or 1))
        return slots


def run_seed(seed):
    trial = Trial(seed)
    trial.play()
    promised = set(trial.plan.slots) - trial.overlaps()
    violations = []
    for slot_ms in trial.plan.slots:
        calls = trial.calls[slot_ms]
        if calls > 1 or (calls == 0 and slot_ms in promised):
            violations.append(f"Seed {seed}: slot {(slot_ms - START_MS) / 1000:g} ran {calls} times")
    return trial, Outcome(len(trial.plan.slots), len(promised), violations)
