"""Derive a plan from a seed. Some seeds add a variation for a situation that uniform random faults rarely produce."""

import math
from dataclasses import replace
from itertools import pairwise
from random import Random

from tests.search.seeded_core.plan import (
    FAULTS,
    OPERATOR_ACTIONS,
    PERMANENT_FAULTS,
    RUNNER,
    SPLIT,
    STORE_FAULTS,
    WINDOW_FAULTS,
    Fault,
    Host,
    JobPlan,
    Plan,
)
from tests.search.seeded_core.rejections import REJECTED_SEEDS, REJECTION_PLAN_SEEDS, rejection_plan, with_rejections
from tests.search.seeded_core.slow_store import SLOW_PLAN_SEEDS, SLOWED_DOWN_SEEDS, slow_plan, with_slow_spells

MIN_SLOTS = 200
LARGE_CLUSTER_SIZE = 300
INTERVALS_MS = (1_000, 1_000, 1_000, 2_000, 2_000, 2_000, 3_000, 3_000, 5_000, 8_000)
"""Long intervals are rare, because their histories consist mostly of idle polls."""
HEARTBEATS_PER_LEASE = (6, 4, 3, 2.2)
HOUR_MS = 3_600_000
CLOCK_AHEAD_MS = 100_000
"""Long enough for runs that started while the store's clock was ahead to be trimmed."""
LONG_RUN_SEEDS = range(5, 10**9, 16)
"""The seeds whose runs last several leases."""


def is_large_cluster(seed: int) -> bool:
    return seed % 1_000 == 499


def make_plan(seed: int) -> Plan:
    rng = Random(f"plan-{seed}")
    if seed in LONG_RUN_SEEDS:
        return _long_runs(rng, seed)
    if seed in SLOW_PLAN_SEEDS:
        return slow_plan(seed)
    if seed in REJECTION_PLAN_SEEDS:
        return rejection_plan(seed)
    if is_large_cluster(seed):
        return _with_random_faults(rng, _base_plan(rng, seed, (_large_cluster_job(rng),), LARGE_CLUSTER_SIZE))
    jobs = tuple(_random_job(rng, f"job-{number}") for number in range(rng.randint(1, 3)))
    plan = _with_random_faults(rng, _base_plan(rng, seed, jobs, rng.choice((2, 2, 2, 3, 3, 4, 5))))
    if rng.random() < 1 / 4:
        plan = _with_local_times(rng, plan)
    if seed % 8 == 2:
        plan = _with_full_restarts(rng, plan)
    if seed % 8 == 6:
        plan = _with_clock_ahead(rng, plan)
    if seed % 4 == 0 and len(plan.hosts) > 2:
        plan = _with_lost_manual_run(rng, plan)
    if seed % 9 == 7:
        plan = _with_splits(rng, plan)
    if seed % 5 == 3:
        plan = _with_operator(rng, plan)
    if seed in SLOWED_DOWN_SEEDS:
        plan = with_slow_spells(plan)
    if seed in REJECTED_SEEDS:
        plan = with_rejections(plan)
    return plan


def _takeover_allowance_ms(jobs: tuple[JobPlan, ...]) -> int:
    return max(job.takeover_ms for job in jobs) + 500


def _base_plan(rng: Random, seed: int, jobs: tuple[JobPlan, ...], size: int) -> Plan:
    slots_per_ms = sum(1 / job.interval_ms for job in jobs)
    span_ms = math.ceil((MIN_SLOTS + len(jobs)) / slots_per_ms)  # The end can cut off one slot per job.
    faults_end_ms = span_ms * 4 // 5
    settled_ms = faults_end_ms + max(job.recovery_ms for job in jobs)
    healthy_ms = max(4 * max(job.interval_ms for job in jobs), 500 + _takeover_allowance_ms(jobs))
    hosts = tuple(
        Host(
            name=f"i{number}",
            drift_ppm=rng.choice((0, 0, 200, -200, 400, -400)),
            wall_offset_ms=rng.choice((0, 0, HOUR_MS, -HOUR_MS, 250)),
        )
        for number in range(size)
    )
    plan = Plan(
        seed=seed,
        jobs=jobs,
        hosts=hosts,
        workers=rng.choice((1, 2, 4, 4)),
        stop_timeout_ms=rng.choice((0, 1_000, 10_000)),
        faults_end_ms=faults_end_ms,
        settled_ms=settled_ms,
        end_ms=max(span_ms, settled_ms + healthy_ms),
    )
    rng.random()  # Without this draw, the seeds that tests name would get other faults.
    return plan


def _random_job(rng: Random, name: str, intervals_ms: tuple[int, ...] = INTERVALS_MS) -> JobPlan:
    interval_ms = rng.choice(intervals_ms)
    lease_s = rng.choice((3, 6, 9))
    options = {
        "lease": lease_s,
        "heartbeat": lease_s / rng.choice(HEARTBEATS_PER_LEASE),
        "max_attempts": rng.choice((1, 2, 3)),
        "overlap": rng.choice(("skip", "skip", "skip", "allow")),
        "jitter": rng.choice((0, 0.1, interval_ms / 5_000)),
        "max_late": rng.choice((2, 5, 20)),
        "catch_up": rng.choice((0, 10, 60)),
        "history_size": rng.choice((0, 3, 20)),
        "on_store_loss": rng.choice(("abort", "abort", "abort", "continue")),
    }
    if rng.random() < 0.2:
        options["max_runtime"] = interval_ms / 1_000
    durations_ms = (50, interval_ms // 2, interval_ms // 2, interval_ms, 3 * interval_ms, lease_s * 2_000)
    return JobPlan(
        name=name,
        interval_ms=interval_ms,
        options=options,
        max_duration_ms=rng.choice(durations_ms),
        failure_rate=rng.choice((0, 0.1)),
        abortable_rate=rng.choice((0, 0.8, 1)),
        transaction_rate=rng.choice((0, 0, 0.5)),
        upgrade_flips_overlap=rng.random() < 1 / 3,
    )


def _large_cluster_job(rng: Random) -> JobPlan:
    job = _random_job(rng, "job-0", (1_000, 2_000, 3_000))
    options = job.options | {"jitter": job.interval_ms / 2_000, "history_size": 20}
    return replace(job, options=options, max_duration_ms=min(job.max_duration_ms, job.interval_ms // 2))


def _with_random_faults(rng: Random, plan: Plan) -> Plan:
    """Add faults of a random subset of the kinds. In two of three plans, also remove a runner after recovery."""
    if rng.random() < 0.05:
        faults = _late_duplicates(rng, plan)
    else:
        kinds = rng.sample(FAULTS, rng.randint(1, 7))
        faults = [_random_fault(rng, rng.choice(kinds), plan) for _ in range(rng.choice((2, 6, 12, 25)))]
    if rng.random() < 2 / 3:
        at_ms = rng.randrange(plan.settled_ms, plan.end_ms - _takeover_allowance_ms(plan.jobs))
        faults.append(Fault(rng.choice(PERMANENT_FAULTS), at_ms, target=RUNNER))
    return plan.adding(faults)


def _random_target(rng: Random, plan: Plan) -> str:
    return rng.choice((RUNNER, rng.choice(plan.hosts).name))


def _random_fault(rng: Random, kind: str, plan: Plan) -> Fault:
    lease_ms = plan.max_lease_ms
    at_ms = rng.randrange(500, plan.faults_end_ms)
    left_ms = plan.faults_end_ms - at_ms
    duration_ms = 0
    if kind in (*WINDOW_FAULTS, "freeze", "freeze-after-win", "crash", "stop", "remove-job"):
        duration_ms = min(left_ms, rng.choice((lease_ms // 8, lease_ms // 2, lease_ms, 2 * lease_ms, 5 * lease_ms)))
    steps_ms = [sign * step_ms for sign in (1, -1) for step_ms in (300, 1_000, lease_ms, 30_000, HOUR_MS)]
    amounts_ms = {
        "delay": (50, lease_ms // 12, lease_ms // 3),
        "hold": [min(left_ms, leases * lease_ms) for leases in (1, 4, 10)],
        "failover": (100, 1_000, lease_ms),
        "store-step": steps_ms,
        "wall-step": steps_ms,
    }
    return Fault(
        kind=kind,
        at_ms=at_ms,
        target=None if kind in STORE_FAULTS else _random_target(rng, plan),
        duration_ms=duration_ms,
        amount_ms=rng.choice(amounts_ms.get(kind, (0,))),
        job=rng.choice(plan.jobs).name if kind in ("purge", "run-now", "remove-job") else None,
        upgrade=kind in ("crash", "stop") and rng.random() < 1 / 3,
    )


def _late_duplicates(rng: Random, plan: Plan) -> list[Fault]:
    """Deliver duplicates of claims after both the runner and its successor have crashed."""
    lease_ms = plan.max_lease_ms
    heartbeat_ms = max(job.option_ms("heartbeat") for job in plan.jobs)
    faults = []
    for at_ms in range(lease_ms, plan.faults_end_ms - 6 * lease_ms, 7 * lease_ms):
        faults.append(Fault("crash", at_ms + lease_ms, target=RUNNER, duration_ms=4 * lease_ms))
        second_crash_ms = at_ms + 2 * lease_ms + rng.randrange(heartbeat_ms, 2 * heartbeat_ms)
        for host in plan.hosts:
            faults.append(Fault("duplicate", at_ms, target=host.name, duration_ms=lease_ms, amount_ms=4 * lease_ms))
            faults.append(Fault("crash", second_crash_ms, target=host.name, duration_ms=3 * lease_ms))
    return faults


def _long_runs(rng: Random, seed: int) -> Plan:
    """Use runs that last several leases and about one interval, so that takeovers are not hidden by the next slot."""
    options = {"lease": 3, "heartbeat": 1, "jitter": 2.5, "max_late": 20}
    jobs = tuple(
        JobPlan(
            name=f"job-{number}",
            interval_ms=12_000,
            options=options | {"max_attempts": rng.randint(1, 3)},
            min_duration_ms=10_000,
            max_duration_ms=13_000,
        )
        for number in range(6)
    )
    plan = replace(_base_plan(rng, seed, jobs, size=2), workers=2 * len(jobs))
    faults = []
    for earliest_ms in range(20_000, plan.faults_end_ms - 24_000, 24_000):
        kind = rng.choice(("crash", "crash", "crash", "stop", "fail-heartbeats", "cut-heartbeats"))
        target = None if kind in STORE_FAULTS else RUNNER
        faults.append(Fault(kind, earliest_ms + rng.randrange(12_000), target=target, duration_ms=10_000))
        if kind == "crash" and seed % 3 == 0:
            faults.append(Fault("cancel", faults[-1].at_ms + 500, job=rng.choice(jobs).name))
    return plan.adding(faults)


def _with_local_times(rng: Random, plan: Plan) -> Plan:
    """Schedule the jobs at local times, on hosts with different time zone data."""
    jobs = tuple(replace(job, uses_local_time=True) for job in plan.jobs)
    hosts = tuple(replace(host, outdated_zones=rng.random() < 0.5) for host in plan.hosts)
    return replace(plan, jobs=jobs, hosts=hosts)


def _with_full_restarts(rng: Random, plan: Plan) -> Plan:
    """Replace the faults with restarts of all instances, while one job takes longer than its interval."""
    job, *others = plan.jobs
    job = replace(
        job,
        options=job.options | {"overlap": "skip", "catch_up": 60},
        max_duration_ms=4 * job.interval_ms,
        abortable_rate=1,
        transaction_rate=0,
        upgrade_flips_overlap=False,
    )
    times = sorted(rng.sample(range(3 * job.interval_ms, plan.faults_end_ms - job.interval_ms), 4))
    restarts = [
        Fault(kind, at_ms, target=host.name, duration_ms=rng.randrange(1, job.interval_ms))
        for at_ms, kind in zip(times, ("stop", "crash", "stop", "stop"), strict=True)
        for host in plan.hosts
    ]
    return replace(plan, jobs=(job, *others)).without(FAULTS).adding(restarts)


def _with_clock_ahead(rng: Random, plan: Plan) -> Plan:
    """Set the store's clock far ahead until runs have been trimmed, and then correct it."""
    job, *others = plan.jobs
    job = replace(job, options=job.options | {"catch_up": 0, "max_late": 2, "history_size": 0})
    ahead = Fault("store-step", rng.randrange(2_000, 20_000), amount_ms=rng.choice((600_000, 24 * HOUR_MS)))
    back = Fault("store-step", ahead.at_ms + CLOCK_AHEAD_MS, amount_ms=-ahead.amount_ms)
    extension_ms = max(0, back.at_ms + 1_000 - plan.faults_end_ms)
    faults = tuple(
        replace(fault, at_ms=fault.at_ms + extension_ms) if fault.kind in PERMANENT_FAULTS else fault
        for fault in plan.without(("store-step", "failover", "reset", "purge")).faults
    )
    extended = replace(
        plan,
        jobs=(job, *others),
        faults=faults,
        faults_end_ms=plan.faults_end_ms + extension_ms,
        settled_ms=plan.settled_ms + extension_ms,
        end_ms=plan.end_ms + extension_ms,
    )
    return extended.adding([ahead, back])


def _with_lost_manual_run(rng: Random, plan: Plan) -> Plan:
    """Start a manual run, which no other instance knows about, and crash its runner."""
    job = _random_job(rng, "manual")
    job = replace(job, interval_ms=HOUR_MS, max_duration_ms=20_000, options=job.options | {"catch_up": 0})
    start = Fault("run-now", rng.randrange(1_000, 8_000), target=rng.choice(plan.hosts).name, job=job.name)
    crash = Fault("crash-forever", start.at_ms + 1_000, target=start.target)
    return replace(plan, jobs=(*plan.jobs, job)).adding([start, crash])


def _with_splits(rng: Random, plan: Plan) -> Plan:
    """Add three consecutive failovers that leave some instances connected to the old primary."""
    times = sorted(rng.sample(range(500, plan.faults_end_ms - 1, 2), 3))
    splits = []
    for at_ms, next_ms in pairwise([*times, plan.faults_end_ms]):
        duration_ms = min(next_ms - at_ms - 1, round(plan.max_lease_ms * rng.choice((0.5, 1, 2, 5))))
        writable_ms = rng.choice((0, duration_ms // 2, duration_ms))
        target = _random_target(rng, plan)
        splits.append(Fault(SPLIT, at_ms, target=target, duration_ms=duration_ms, amount_ms=writable_ms))
    return plan.adding(splits)


def _with_operator(rng: Random, plan: Plan) -> Plan:
    """Add operator actions. Schedules change only before recovery, because the checks assume the planned intervals."""
    actions = []
    for _ in range(rng.choice((4, 8, 16))):
        job = rng.choice(plan.jobs)
        action = Fault(rng.choice(OPERATOR_ACTIONS), rng.randrange(500, plan.end_ms - 1_000), job=job.name)
        if action.kind == "reschedule":
            if action.at_ms >= plan.faults_end_ms:
                continue
            action = replace(action, amount_ms=rng.choice((0, 2 * job.interval_ms, 1_000, 7_000)))
        elif action.kind in ("pause", "timed-pause"):
            durations_ms = (1, job.interval_ms // 2, 2 * job.interval_ms, 4 * job.interval_ms)
            action = replace(action, duration_ms=rng.choice(durations_ms))
        actions.append(action)
    return plan.adding(actions)
