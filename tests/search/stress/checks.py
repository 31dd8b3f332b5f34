"""Run a stress scenario in a child process and check its report."""

from tests.search.stress.scenarios import HEARTBEAT_S
from tests.support.clocks.virtual_programs import run_program
from tests.support.clocks.virtual_threads import START_S
from tests.support.history import Violation, guarantees
from tests.support.programs import PROJECT_ROOT

DELAY_ALLOWANCE_MS = 300
"""Virtual time that the injected delays may add to a takeover."""
PENDING_S = 61
"""A slot may wait for a worker for `max_late`, so younger slots need no outcome yet."""


def run_scenario(workload, seed, store_arguments=(), package_root=PROJECT_ROOT):
    """Run a scenario with the leaselib package in `package_root`, and return the program's report."""
    return run_program("tests.search.stress.program", [workload, seed, *store_arguments], package_root)


def check_report(scenario, report):
    """Return the violations in a report."""
    return [
        *_check_slots(scenario, report["events"]),
        *_check_takeovers(scenario, report["dead_runs"]),
        *_check_starts(scenario, report["events"]),
        *(Violation("L12", f"{name} outlived stop()") for name in report["leftovers"]),
    ]


def _run_key(event):
    return event["job"], event["slot_ms"]


def _is_valid_skip(scenario, event):
    """Return whether the scenario can cause this skip. A stalled scheduler must not pass by reporting `busy`."""
    if scenario.faults and scenario.workers >= 2 * len(scenario.jobs):
        return event["reason"] != "busy"
    return any(max(job.durations_s) > 0 for job in scenario.jobs)


def _check_slots(scenario, events):
    interval_ms = {job.name: job.interval_s * 1_000 for job in scenario.jobs}
    explained = set()
    for event in events:
        job, slot_ms = _run_key(event)
        if event["name"] == "handler":
            explained.add((job, slot_ms))
        elif event["name"] == "skip" and _is_valid_skip(scenario, event):
            explained.update((job, slot_ms + index * interval_ms[job]) for index in range(event["count"] or 1))
    end_ms = (START_S + scenario.duration_s - PENDING_S) * 1_000
    for job, step_ms in interval_ms.items():
        due = [(job, slot_ms) for slot_ms in range(START_S * 1_000 + step_ms, end_ms, step_ms)]
        yield from guarantees.check_slots(due, explained)


def _check_takeovers(scenario, dead_runs):
    for fields in dead_runs:
        run = guarantees.DeadRun(**fields)
        if not scenario.faults:
            yield Violation("L2", f"a lease expired although there was no fault: {run}")
        yield from guarantees.check_takeover(run, allowed_ms=2 * HEARTBEAT_S * 1_000 + DELAY_ALLOWANCE_MS)


def _check_starts(scenario, events):
    return guarantees.check_starts(
        starts=[_run_key(event) for event in events if event["name"] == "handler"],
        stop_releases=[_run_key(event) for event in events if event.get("released_by_stop")],
        max_attempts={job.name: job.max_attempts for job in scenario.jobs},
    )
