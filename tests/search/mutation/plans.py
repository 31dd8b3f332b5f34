"""Select the seeded core's plans that can expose a bug."""

from tests.search.seeded_core.generator import LONG_RUN_SEEDS


def has_fault(kind):
    return lambda plan: any(fault.kind == kind for fault in plan.faults)


def has_long_runs(plan):
    return plan.seed in LONG_RUN_SEEDS


def has_cancelled_long_runs(plan):
    return has_long_runs(plan) and plan.has_operator


def has_restarts(plan):
    return has_fault("stop")(plan) and plan.jobs[0].max_duration_ms >= 4 * plan.jobs[0].interval_ms


def has_local_times(plan):
    return len({host.outdated_zones for host in plan.hosts}) > 1


def has_hung_handlers(plan):
    return any("max_runtime" in job.options and job.max_duration_ms > job.takeover_ms for job in plan.jobs)
