"""Enumerate every pair of faults at every step of a run, from before its claim until after its end.

A history without faults gives the time of each step. The first fault hits the instance that acts in that step. The
second hits the same instance in one plan and the other instance in another.
"""

import itertools

from tests.search.seeded_core.cluster import Cluster
from tests.search.seeded_core.plan import FAULTS, STORE_FAULTS, Fault, Host, JobPlan, Plan
from tests.support.harness import START_MS

JOB = "job-0"
INTERVAL_MS = 5_000
FAULT_DURATION_MS = 4_500
"""Longer than a lease plus two heartbeats."""
_PARAMETERS = {
    "store-step": [{"amount_ms": 4_000}, {"amount_ms": -4_000}],
    "wall-step": [{"amount_ms": 3_600_000}],
    "delay": [{"duration_ms": FAULT_DURATION_MS, "amount_ms": 200}],
    "hold": [{"duration_ms": FAULT_DURATION_MS, "amount_ms": 4_000}],
    "failover": [{"amount_ms": 500}],
    "reset": [{}],
    "purge": [{"job": JOB}],
    "run-now": [{"job": JOB}],
    "remove-job": [{"duration_ms": FAULT_DURATION_MS, "job": JOB}],
    "crash": [{"duration_ms": 1_000, "upgrade": True}],
    "stop": [{"duration_ms": 1_000}],
}


def base_plan():
    """Return a plan without faults, with two instances and one job that outlasts several heartbeats."""
    options = {"lease": 3, "heartbeat": 0.5, "jitter": 0.1, "max_late": 5, "catch_up": 10, "history_size": 20}
    job = JobPlan(name=JOB, interval_ms=INTERVAL_MS, options=options, max_duration_ms=2_400, checkpoint_rate=1)
    faults_end_ms = INTERVAL_MS + 3_000 + FAULT_DURATION_MS
    settled_ms = faults_end_ms + job.recovery_ms
    return Plan(
        seed=1,
        jobs=(job,),
        hosts=(Host("i0"), Host("i1")),
        workers=4,
        stop_timeout_ms=10_000,
        faults_end_ms=faults_end_ms,
        settled_ms=settled_ms,
        end_ms=settled_ms + 4 * INTERVAL_MS,
    )


def plans():
    """Yield a description and a plan for each pair of faults at each step."""
    for plan, actor, steps in _phases():
        for step, at_ms in steps.items():
            first_faults = _faults(at_ms - START_MS, [actor])
            second_faults = _faults(at_ms - START_MS, [host.name for host in plan.hosts])
            for first, second in itertools.product(first_faults, second_faults):
                yield f"{step}: {first}, then {second}", plan.adding([first, second])


def _faults(at_ms, hosts):
    for kind in FAULTS:
        targets = [None] if kind in STORE_FAULTS else hosts
        variants = _PARAMETERS.get(kind, [{"duration_ms": FAULT_DURATION_MS}])
        for target, parameters in itertools.product(targets, variants):
            yield Fault(kind, at_ms, target=target, **parameters)


def _phases():
    """Yield (plan, acting host, step times) for a normal run, a release and the takeover after it."""
    plan = base_plan()
    cluster = Cluster(plan).execute_plan()
    heartbeat = cluster.sent("heartbeat")[0]
    runner = heartbeat.instance
    (backup,) = [host.name for host in plan.hosts if host.name != runner]
    event_ms = {event.name: at_ms for _, at_ms, event in cluster.events() if event.token == heartbeat.token}
    halfway_ms = (event_ms["start"] + event_ms["success"]) // 2
    steps = {"after the start": event_ms["start"] + 1, "halfway": halfway_ms, "after the end": event_ms["success"] + 1}
    for kind in ("claim", "heartbeat", "finish"):
        steps |= _request_steps(cluster, kind, heartbeat.token)
    yield plan, runner, steps

    plan = plan.adding([Fault("stop", halfway_ms - START_MS, target=runner, duration_ms=1_000)])
    cluster = Cluster(plan).execute_plan()
    takeover = next(event for _, _, event in cluster.events() if event.reason == "hand-over")
    yield plan, runner, _request_steps(cluster, "release", heartbeat.token)
    yield plan, backup, _request_steps(cluster, "claim", takeover.token)


def _request_steps(cluster, kind, token):
    sent_ms = next(request.sent_ms for request in cluster.sent(kind) if request.token == token)
    decided_ms = next(entry.now_ms for entry in cluster.entries if entry.op == kind and entry.token == token)
    return {
        f"before the {kind} of {token} is sent": sent_ms - 1,
        f"before the {kind} of {token} arrives": decided_ms - 1,
        f"before the {kind} of {token} returns": decided_ms + 1,
    }
