"""Plans and checks for a store that answers every request, but slowly.

`slow_plan` has the default lease, under which slowness may only delay work. `with_slow_spells` slows down any other
plan, whose short leases then expire, so that only safety and the recovery can be checked.
"""

from dataclasses import replace
from itertools import pairwise
from random import Random

from tests.search.seeded_core.plan import PAUSING_STORE, RUNNER, SLOW_STORE, Fault, Host, JobPlan, Plan
from tests.support.harness import START_MS
from tests.support.history import Violation
from tests.support.history.liveness import SLOW_STORE_DELAY_MS

SLOW_PLAN_SEEDS = range(401, 10**9, 16)
SLOWED_DOWN_SEEDS = range(409, 10**9, 16)
"""Both begin after the seeds in which the deliberate bugs are searched for."""
SPELL_MS = 300_000
"""Also the interval of the long jobs, so that each has one run in a spell, and no later slot replaces a dead run."""
SPELLS = 3


def slow_plan(seed):
    """Return a plan with one spell after another. In most, the runner of a long job crashes."""
    rng = Random(f"slow-plan-{seed}")
    options = {"lease": 30, "heartbeat": 5, "jitter": 1, "max_late": 60, "catch_up": 60}
    frequent = JobPlan("tick", 20_000, options, max_duration_ms=2_000, failure_rate=0.1)
    long = JobPlan("report", SPELL_MS, options, min_duration_ms=70_000, max_duration_ms=100_000)
    jobs = (
        frequent,
        long,
        replace(frequent, name="sync", is_stored=True),
        replace(long, name="export", is_stored=True),
    )
    faults = []
    for slot_ms in range(SPELL_MS, (SPELLS + 1) * SPELL_MS, SPELL_MS):
        at_ms = slot_ms + rng.randrange(-20_000, 20_000)
        faults.append(_spell(rng, at_ms, duration_ms=SPELL_MS - 40_000))
        if rng.random() < 3 / 4:
            crash_ms, job = slot_ms + rng.randrange(30_000, 70_000), rng.choice(("export", "export", "report"))
            faults.append(Fault("crash", crash_ms, RUNNER, duration_ms=rng.choice((1_000, 200_000)), job=job))
    faults_end_ms = (SPELLS + 1) * SPELL_MS
    settled_ms = faults_end_ms + frequent.recovery_ms
    plan = Plan(
        seed=seed,
        jobs=jobs,
        hosts=tuple(Host(f"i{number}") for number in range(rng.choice((2, 3)))),
        workers=2 * len(jobs),
        stop_timeout_ms=10_000,
        faults_end_ms=faults_end_ms,
        settled_ms=settled_ms,
        end_ms=settled_ms + 4 * frequent.interval_ms,
        tolerates_slowness=True,
    )
    return plan.adding(faults)


def with_slow_spells(plan):
    """Add a spell to each half of the time in which a plan has faults."""
    rng = Random(f"slow-spells-{plan.seed}")
    half_ms = plan.faults_end_ms // 2
    spells = []
    for first_ms in (0, half_ms):
        duration_ms = rng.randrange(half_ms // 4, half_ms - 5_000)
        spells.append(_spell(rng, first_ms + rng.randrange(500, half_ms - duration_ms - 3_000), duration_ms))
    return plan.adding(spells)


def _spell(rng, at_ms, duration_ms):
    if rng.random() < 1 / 3:
        pause_ms, gap_ms = rng.choice((1_500, 3_000, 3_000)), rng.choice((100, 500, 2_000))
        return Fault(PAUSING_STORE, at_ms, duration_ms=duration_ms, amount_ms=pause_ms, gap_ms=gap_ms)
    return Fault(SLOW_STORE, at_ms, duration_ms=duration_ms, amount_ms=rng.choice((625, 1_000, 1_500, 2_200, 3_000)))


def check_slow_store(cluster, dead_runs):
    """Check that slowness only delayed work. The core sends no alert, so it must take over each dead run."""
    if not cluster.plan.tolerates_slowness:
        return
    for run in dead_runs:
        if run.resolved_ms - run.expired_ms > SLOW_STORE_DELAY_MS:
            subject = f"run {run.slot_ms} of {run.job} had no runner"
            yield Violation("L27", f"{subject} from {run.expired_ms} to {run.resolved_ms}")
    for job in cluster.plan.jobs:
        starts_ms = [at_ms for _, at_ms, event in cluster.events() if (event.name, event.job) == ("start", job.name)]
        for earlier_ms, later_ms in pairwise([START_MS, *sorted(starts_ms), cluster.now_ms]):
            if later_ms - earlier_ms > job.interval_ms + SLOW_STORE_DELAY_MS:
                yield Violation("L28", f"{job.name} did not start between {earlier_ms} and {later_ms}")
    for member, at_ms, event in cluster.events():
        if event.name == "lost":
            yield Violation("L28", f"{member.name} lost the lease of {event.job} at {at_ms} as {event.reason}")
        elif event.name == "store_error":
            yield Violation("L29", f"{member.name} reported an outage at {at_ms}, although the store answered")
