"""Decide when a starting instance leaves a dead run, so that the bound on a takeover does not apply to it."""

import math

from leaselib._engine.core.timing import Timing
from tests.search.seeded_core.injector import REQUEST_WAIT_MS
from tests.support.harness import START_MS


def backup_since_ms(member, run):
    """Return the true time from which a member must take over or close a dead run, or infinity if it leaves the run."""
    cluster, start_ms = member.world, member.started_ms
    is_newest = run.slot_ms == max(cluster.runs_at(run.job, start_ms), default=None)
    if is_newest and _has_newer_slot(cluster, run, start_ms):
        # The run must still continue if a manual run waits for it, or if a new schedule may have no slot to replace it.
        return min(_first_manual_run_ms(member, run.job), _first_change_ms(member, run.job))
    return start_ms


def _has_newer_slot(cluster, run, at_ms):
    """Return whether a slot came due after a run's lease expired, and before any pause. A new schedule voids it."""
    if any(action.job == run.job for action in cluster.faults_between(START_MS, at_ms, {"reschedule"})):
        return False

    pauses = cluster.faults_between(run.expired_ms, at_ms, {"pause", "timed-pause"})
    until_ms = min((START_MS + pause.at_ms for pause in pauses if pause.job == run.job), default=at_ms)
    store_offset_ms = sum(step.amount_ms for step in cluster.faults_between(START_MS, at_ms, {"store-step"}))
    slots_ms = cluster.plan.job(run.job).slots(run.expired_ms + store_offset_ms + 1, until_ms + store_offset_ms)
    return any(slot_ms > run.slot_ms for slot_ms in slots_ms)


def _first_manual_run_ms(member, job):
    """Return the true time of the first request for a manual run that can reach a member, or else infinity."""
    cluster = member.world
    requests = cluster.faults_between(member.started_ms - REQUEST_WAIT_MS, math.inf, {"request-run"})
    calls = cluster.faults_between(member.started_ms, math.inf, {"run-now"})
    requests += [call for call in calls if call.target == member.host.name]
    return min((START_MS + request.at_ms for request in requests if request.job == job), default=math.inf)


def _first_change_ms(member, job):
    """Return the true time by which a member's poll finds the job's first new schedule, or else infinity."""
    changes = member.world.faults_between(member.started_ms, math.inf, {"reschedule"})
    changed_ms = min((START_MS + change.at_ms for change in changes if change.job == job), default=math.inf)
    return changed_ms + Timing().action_poll_interval_ms
