"""Plans and checks for a store that rejects every request with a permanent error, such as a wrong password.

`rejection_plan` has the default lease, and rejections so brief that every run must survive them. `with_rejections` adds
rejections of any length to another plan, so that only safety and the recovery can be checked.
"""

from dataclasses import replace
from random import Random

from leaselib._engine.core.timing import Timing
from tests.search.seeded_core.plan import REJECTION, Fault, Host, JobPlan, Plan
from tests.support.history import Violation

REJECTION_PLAN_SEEDS = range(415, 10**9, 32)
REJECTED_SEEDS = range(431, 10**9, 32)
"""Both begin after the seeds in which most deliberate bugs are searched for."""
RETRY_MS = Timing().permanent_backoff_ms
"""An instance without a run can wait this long before it tries again."""
SURVIVED_MS = 15_000
INTERVAL_MS = 120_000
REJECTIONS = 8


def rejection_plan(seed):
    """Return a plan with one brief rejection in each interval. It meets runs at their start, middle or end."""
    rng = Random(f"rejection-plan-{seed}")
    options = {"lease": 30, "heartbeat": 5, "jitter": 1, "max_late": 60, "catch_up": 60}
    report = JobPlan("report", INTERVAL_MS, options, min_duration_ms=10_000, max_duration_ms=50_000, failure_rate=0.1)
    jobs = (report, replace(report, name="export", is_stored=True))
    faults = []
    for slot_ms in range(INTERVAL_MS, (REJECTIONS + 1) * INTERVAL_MS, INTERVAL_MS):
        duration_ms = rng.choice((1_000, 10_000, SURVIVED_MS, SURVIVED_MS))
        faults.append(Fault(REJECTION, slot_ms + rng.randrange(30_000), duration_ms=duration_ms))
    faults_end_ms = (REJECTIONS + 1) * INTERVAL_MS
    settled_ms = faults_end_ms + report.recovery_ms
    plan = Plan(
        seed=seed,
        jobs=jobs,
        hosts=tuple(Host(f"i{number}") for number in range(rng.choice((1, 2, 3)))),
        workers=len(jobs) + 1,
        stop_timeout_ms=10_000,
        faults_end_ms=faults_end_ms,
        settled_ms=settled_ms,
        end_ms=settled_ms + 2 * INTERVAL_MS,
        tolerates_rejections=True,
    )
    return plan.adding(faults)


def with_rejections(plan):
    """Add rejections that end early enough for every instance to have tried again by the end of the faults."""
    rng = Random(f"rejections-{plan.seed}")
    last_ms = plan.faults_end_ms - RETRY_MS
    rejections = []
    for at_ms in rng.sample(range(500, last_ms), 3):
        duration_ms = round(plan.max_lease_ms * rng.choice((0.1, 0.5, 1, 5)))
        rejections.append(Fault(REJECTION, at_ms, duration_ms=min(duration_ms, last_ms - at_ms)))
    return plan.adding(rejections)


def check_rejections(cluster):
    """Check that brief rejections cost no run its lease."""
    if not cluster.plan.tolerates_rejections:
        return
    for member, at_ms, event in cluster.events():
        if event.name == "lost" or event.reason == "takeover":
            yield Violation("L30", f"{member.name} emitted {event.name} ({event.reason}) for {event.job} at {at_ms}")
