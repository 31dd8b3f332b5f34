"""Run a plan with clients, and check stored jobs and run requests from outside the instances."""

import json
from collections import Counter

from leaselib._operations.manual_runs import RunRefusedError
from leaselib._util.clock import to_ms
from tests.simulation import checks
from tests.simulation.managed.alert_checks import check_alerts
from tests.simulation.managed.cluster import ManagedCluster
from tests.simulation.managed.generator import UNHANDLED
from tests.simulation.managed.job_history import job_histories
from tests.simulation.store import SimulatedStore
from tests.support import history
from tests.support.harness import START_MS
from tests.support.history import Violation, guarantees, liveness

PICKUP_MS = 2_500
"""An instance with a free worker claims a due stored job within one poll, its jitter and a backup delay."""
REQUEST_PICKUP_MS = 5_000


def simulate(plan, store_factory=SimulatedStore):
    """Execute a plan, and return the cluster and the violations."""
    with ManagedCluster(plan, store_factory).virtual_clients() as cluster:
        cluster.execute_plan()
        end_ms = cluster.now_ms
        violations = list(checks.check_takeovers(cluster))
        jobs = job_histories(cluster)
        for job in jobs.values():
            violations += check_alerts(cluster, job, end_ms)
            violations += _check_definitions(cluster, job)
            violations += _check_one_offs(cluster, job, end_ms)
            violations += _check_recurring_slots(cluster, job, end_ms)
            violations += _check_displaced_slots(cluster, job)
            violations += _check_run_requests(cluster, job)
        cluster.shut_down()
    violations += history.check(cluster.history())
    violations += cluster.violations
    violations += checks.check_leaks(cluster)
    return cluster, violations


def _calls(cluster, job, *kinds):
    return [call for call in cluster.clients.calls if call.action.job == job.name and call.action.kind in kinds]


def _definition(claim):
    return json.loads(json.loads(claim.request.run_input)["definition"])


def _edition(claim):
    return _definition(claim)["kwargs"]["edition"]


def _was_claimable(cluster, job, since_ms, until_ms, duration_ms):
    """Return whether some instance had a free worker for an undisturbed part of a period."""
    return any(
        member.monitor.could_claim(job.plan.name, first_ms, last_ms, duration_ms)
        for first_ms, last_ms in checks.undisturbed_parts(cluster, since_ms, until_ms)
        for member in cluster.members
    )


def _check_definitions(cluster, job):
    """Check that no run starts after its definition was replaced, and that every attempt gets that definition."""
    puts = {call.edition: call for call in cluster.clients.calls if call.edition and call.action.job == job.name}
    changes = [*puts.values(), *_calls(cluster, job, "delete-job")]
    started = set()
    for start in job.starts if puts else ():
        put = puts[_edition(start)]
        started.add((start.slot_ms, put.edition))
        for change in changes:
            if put.succeeded and change.succeeded and put.ended_ms < change.began_ms <= change.ended_ms < start.now_ms:
                yield Violation("S36", f"slot {start.slot_ms} started under ({put.action}) after ({change.action})")
    for call in cluster.handler_calls:
        if puts and call.job == job.name:
            cluster.counts["stored takeover"] += call.attempt > 1
            if (call.slot_ms, call.edition) not in started:
                yield Violation("S36", f"{call} does not have the arguments with which its run started")


def _check_one_offs(cluster, job, end_ms):
    """Check each one-off that stayed defined, due and free to start for long enough."""
    if job.plan.name == UNHANDLED:
        return
    for phase in job.phases:
        if not phase.is_one_off:
            continue
        slot_ms = phase.schedule.slot_ms
        until_ms = min(phase.until_ms, end_ms)
        lease_ends_ms = [last_ms for first_ms, last_ms in job.leased_periods() if first_ms < until_ms]
        free_ms = max(slot_ms, phase.since_ms, phase.paused_until_ms, *lease_ends_ms)
        starts = [start for start in job.starts if _is_start_of(start, phase)]
        missed = _was_recorded_as_missed(job, slot_ms)
        is_required = free_ms < until_ms and _was_claimable(cluster, job, free_ms, until_ms, PICKUP_MS)
        if starts or missed or is_required:
            cluster.counts["missed one-off" if missed else "one-off"] += 1
            may_be_missed = "max_late" in phase.definition["options"]
            runs = max(Counter(start.request.version for start in starts).values(), default=0)
            yield from guarantees.check_one_off(
                job.name, runs, missed=missed and not starts, may_be_missed=may_be_missed
            )


def _was_recorded_as_missed(job, slot_ms):
    updates = [entry.metadata for entry in job.entries if entry.op == "update_metadata" and entry.response]
    lost_slots_ms = [update["lost"][-1][0] for update in updates if update.get("failed") and update.get("lost")]
    return slot_ms in lost_slots_ms


def _is_start_of(start, phase):
    """Return whether a claim started a one-off. Its slot is moved if a later run has overtaken it."""
    return start.request.reason != "manual" and _definition(start)["schedule"] == phase.schedule_text


def _check_recurring_slots(cluster, job, end_ms):
    """Check that each slot after recovery is claimed on time if an instance has a free worker."""
    first_claims_ms = {claim.slot_ms: claim.now_ms for claim in reversed(job.claims)}
    for phase in job.phases:
        if phase.schedule is None or phase.is_one_off or job.plan.name == UNHANDLED:
            continue
        after_ms = max(START_MS + cluster.plan.settled_ms, phase.since_ms + REQUEST_PICKUP_MS, phase.paused_until_ms)
        last_ms = min(phase.until_ms, end_ms) - REQUEST_PICKUP_MS
        while after_ms < last_ms and (after_ms := phase.schedule.next_ms(after_ms)) < last_ms:
            if _was_claimable(cluster, job, after_ms, after_ms + PICKUP_MS + 1, PICKUP_MS):
                subject = f"slot {after_ms} of {job.name} was still unclaimed"
                yield from liveness.soon("L1", subject, after_ms, first_claims_ms.get(after_ms, end_ms), PICKUP_MS)


def _check_displaced_slots(cluster, job):
    """Check that no slot is lost to a manual run that started after the slot was due."""
    settled = set()
    for claim in job.claims:
        outcome = claim.response.outcome
        if claim.request.reason != "scheduled" or claim.slot_ms in settled:
            continue
        is_one_off = claim.request.version is not None and claim.request.next_slot_ms is None
        if outcome != "rescheduled" and not (is_one_off and outcome in ("overlap", "paused")):
            settled.add(claim.slot_ms)
        if claim.slot_ms not in settled or outcome not in ("overlap", "superseded"):
            continue
        since_ms = claim.slot_ms - REQUEST_PICKUP_MS * (not is_one_off)
        phases = job.phases_between(since_ms, claim.now_ms)
        was_changed = len({phase.schedule_text for phase in phases}) > 1
        was_paused = any(phase.paused_until_ms > since_ms for phase in phases)
        was_disturbed = not is_one_off and cluster.faults_between(since_ms - checks.AFTERMATH_MS, claim.now_ms)
        for start in () if was_changed or was_paused or was_disturbed else job.starts:
            if start.request.reason == "manual" and claim.slot_ms < start.slot_ms and start.now_ms <= claim.now_ms:
                yield Violation("S37", f"the manual run {start.slot_ms} displaced slot {claim.slot_ms} of {job.name}")


def _check_run_requests(cluster, job):
    """Check that each caller was told the truth about the run that its own request started."""
    for call in _calls(cluster, job, "request-run", "rerun"):
        changes = [json.loads(request.changes) for request in call.requests if hasattr(request, "changes")]
        ids = {key.removeprefix("request:") for change in changes for key in change if key.startswith("request:")}
        slots = [start.slot_ms for start in job.starts if start.request.request_id in ids]
        yield from liveness.manual_runs(job.name, requested=1, started=len(slots))
        if call.succeeded:
            yield from _check_requested_run(cluster, call, slots)
        elif isinstance(call.error, RunRefusedError) and slots:
            yield Violation("S35", f"({call.action}) started run {slots[0]} after the error: {call.error}")
        elif isinstance(call.error, RunRefusedError) and ids:
            yield from _check_unserved_request(cluster, job, call)


def _check_requested_run(cluster, call, slots):
    if slots != [to_ms(call.result.slot)]:
        yield Violation("S35", f"({call.action}) returned run {to_ms(call.result.slot)}, but started {slots}")
    expected_ms = None if call.rerun_of is None else to_ms(call.rerun_of)
    for handler_call in cluster.handler_calls:
        is_own = handler_call.job == call.action.job and handler_call.slot_ms in slots
        if is_own and handler_call.rerun_of_ms != expected_ms:
            yield Violation("S35", f"{handler_call} must repeat slot {expected_ms}")


def _check_unserved_request(cluster, job, call):
    if any(phase.schedule is None for phase in job.phases_between(call.began_ms, call.ended_ms)):
        return
    lease_ends_ms = [last_ms for first_ms, last_ms in job.leased_periods() if first_ms < call.ended_ms]
    free_ms = max([call.began_ms, *lease_ends_ms])
    if free_ms < call.ended_ms and _was_claimable(cluster, job, free_ms, call.ended_ms, REQUEST_PICKUP_MS):
        yield Violation("L1", f"({call.action}) started no run, although the job and a worker were free")
