"""Derive a plan with stored jobs and client calls from a seed."""

from __future__ import annotations

from dataclasses import replace
from random import Random

from tests.simulation.plan import CLIENT, NETWORK_FAULTS, RUNNER, STORE_FAULTS, Fault, Host, JobPlan, Plan

MANAGED_SEEDS = range(1_000, 10**9, 7)
FAULTS = (
    "crash",
    "crash",
    "stop",
    "freeze",
    "freeze-after-win",
    "outage",
    "freeze-store",
    "refuse-writes",
    "fail-heartbeats",
    *NETWORK_FAULTS,
)
"""The faults that lose no data and step no clock."""
DEFINITIONS = ("put-one-off", "put-one-off", "put-expiring", "put-recurring", "edit-arguments", "delete-job")
ACTIONS = ("pause", "timed-pause", "pause-all", "reschedule", "cancel", "request-run", "request-run", "rerun")
LONE_JOB = "lone"
"""A job in code that only the first host has. That host never stops cleanly, which would remove the job."""
UNHANDLED = "nobody"
"""A handler that no instance has."""
MAX_LATE_S = 5
FAULTS_END_MS = 60_000
SETTLED_MS = 80_000
END_MS = 145_000
"""Long enough for a slot that was missed during the faults to be reported."""


def make_managed_plan(seed: int) -> Plan:
    rng = Random(f"managed-{seed}")
    plan = Plan(
        seed=seed,
        jobs=(_job(rng, "report", rng.choice((4_000, 15_000))), _job(rng, LONE_JOB, 20_000)),
        handlers=(_job(rng, "send"), _job(rng, "sync"), _job(rng, UNHANDLED)),
        hosts=tuple(Host(f"i{number}", drift_ppm=rng.choice((0, 400, -400))) for number in range(rng.choice((2, 3)))),
        workers=rng.choice((2, 6, 6)),
        stop_timeout_ms=rng.choice((0, 10_000)),
        faults_end_ms=FAULTS_END_MS,
        settled_ms=SETTLED_MS,
        end_ms=END_MS,
        shard="node" if rng.random() < 1 / 4 else "",
    )
    kinds = rng.sample(FAULTS, rng.randint(1, 4))
    faults = [_fault(rng, rng.choice(kinds), plan) for _ in range(rng.choice((0, 3, 6, 12)))]
    if rng.random() < 1 / 3:
        faults.append(Fault("crash-forever", rng.randrange(20_000, SETTLED_MS + 10_000), target=plan.hosts[0].name))
    calls = [call for name in ("send:1", "send:2", "send:3", "sync:1") for call in _life_of_stored_job(rng, name)]
    calls += [_call(rng, rng.choice(ACTIONS), "report", rng.randrange(2_000, SETTLED_MS)) for _ in range(5)]
    calls.append(_call(rng, rng.choice(DEFINITIONS[:4]), f"{UNHANDLED}:1", rng.randrange(2_000, FAULTS_END_MS)))
    return plan.adding([*faults, *calls])


def _job(rng: Random, name: str, interval_ms: int = 0) -> JobPlan:
    options = {
        "lease": 3,
        "heartbeat": rng.choice((0.5, 1)),
        "max_attempts": rng.choice((2, 3)),
        "overlap": rng.choice(("skip", "skip", "skip", "allow")),
        "jitter": rng.choice((0, 0.5)),
    }
    if interval_ms:  # On a handler, these would also limit its one-offs.
        options |= {"max_late": MAX_LATE_S, "catch_up": rng.choice((0, 10))}
    duration_ms = rng.choice((200, 2_000, 8_000))
    return JobPlan(name, interval_ms, options, max_duration_ms=duration_ms, failure_rate=0.2)


def _fault(rng: Random, kind: str, plan: Plan) -> Fault:
    at_ms = rng.randrange(500, FAULTS_END_MS)
    left_ms = FAULTS_END_MS - at_ms
    targets = [host.name for host in plan.hosts[1:]]
    if kind != "stop":
        targets += [plan.hosts[0].name, RUNNER, RUNNER]
    if kind in NETWORK_FAULTS:
        targets.append(CLIENT)
    return Fault(
        kind=kind,
        at_ms=at_ms,
        target=None if kind in STORE_FAULTS else rng.choice(targets),
        duration_ms=min(left_ms, rng.choice((400, 3_000, 8_000, 30_000))),
        amount_ms={"delay": rng.choice((50, 250, 1_000)), "hold": min(left_ms, 12_000)}.get(kind, 0),
    )


def _life_of_stored_job(rng: Random, name: str) -> list[Fault]:
    """Return the calls for one name. Many coincide with each other or with the slot of the last definition."""
    at_ms = rng.randrange(1_000, 30_000)
    calls = [_call(rng, rng.choice(DEFINITIONS[:4]), name, at_ms)]
    for _ in range(rng.choice((0, 2, 5, 10))):
        at_ms += rng.choice((5, 300, 2_000, 6_000, 15_000))
        if at_ms < SETTLED_MS:
            calls.append(_call(rng, rng.choice((*DEFINITIONS, *ACTIONS)), name, at_ms))
    if rng.random() < 1 / 4:  # Several requests wait for each other, and a one-off becomes due among them.
        at_ms = rng.randrange(calls[0].at_ms, SETTLED_MS)
        calls += [_call(rng, kind, name, at_ms + n) for n, kind in enumerate(["put-one-off", *["request-run"] * 3])]
    return calls


def _call(rng: Random, kind: str, job: str, at_ms: int) -> Fault:
    call = Fault(kind, at_ms, target=CLIENT, job=job)
    if kind in ("put-one-off", "put-expiring"):
        return replace(call, amount_ms=rng.choice((0, 300, 2_000, 6_000, 15_000)))
    if kind in ("put-recurring", "reschedule"):
        return replace(call, amount_ms=rng.choice((3_000, 7_000, 11_000)))
    if "pause" in kind:
        return replace(call, duration_ms=rng.choice((500, 3_000, 8_000, 30_000)))
    return call
