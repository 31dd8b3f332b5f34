"""Check for false and missing overdue alerts, without using the due slots that the store records."""

from itertools import pairwise

from tests.simulation.checks import undisturbed_parts
from tests.simulation.managed.cluster import SCAN_INTERVAL_MS
from tests.support.history import Violation, guarantees

CATCH_UP_ALLOWANCE_MS = 30_000
"""An alert may wait this long for an instance that has just started."""
DETECTION_MS = 3 * SCAN_INTERVAL_MS


def check_alerts(cluster, job, end_ms):
    alerts = [(slot_ms, scan.began_ms, at_ms) for scan in cluster.scans for slot_ms, at_ms in _alerts(scan, job)]
    cluster.counts["overdue alert"] += len(alerts)
    for slot_ms, began_ms, at_ms in alerts:
        if objection := _objection(job, slot_ms, began_ms, at_ms):
            yield Violation("L19", f"slot {slot_ms} of {job.name} was reported as overdue at {at_ms}, but {objection}")
    alerted = [slot_ms for slot_ms, _, _ in alerts]
    outages = list(_outages(cluster, job, end_ms))
    cluster.counts["required alert"] += len(outages)
    yield from guarantees.check_alerts(job.name, outages, alerted, lost=_lost_alerts(cluster, job))


def _alerts(scan, job):
    return [(slot_ms, at_ms) for name, slot_ms, at_ms in scan.alerts if name == job.name]


def _objection(job, slot_ms, began_ms, at_ms):
    """Return why an alert from a scan that ran between two times is false, or None."""
    phases = [phase for phase in job.phases_between(began_ms, at_ms) if phase.schedule is not None]
    phases = [phase for phase in phases if phase.schedule.latest_ms(slot_ms) == slot_ms]
    if not phases:
        return "the job had no such slot"
    if all(at_ms < slot_ms + phase.allowance_ms for phase in phases):
        return "it could still start"
    if all(phase.paused_until_ms > (at_ms if phase.is_one_off else slot_ms) for phase in phases):
        return "the job was paused"
    waits = any(phase.is_one_off for phase in phases)
    settling = ("won",) if waits else ("won", "overlap", "paused")
    defined_ms = min(phase.since_ms for phase in job.phases if phase.definition == phases[0].definition)
    for claim in job.claims:
        is_earlier = claim.slot_ms == slot_ms and defined_ms <= claim.now_ms < began_ms
        if is_earlier and claim.response.outcome in settling:
            return f"its claim had the outcome {claim.response.outcome!r}"
    return None


def _outages(cluster, job, end_ms):
    """Yield the range of slots of each period in which the job stayed overdue for long enough to be found."""
    for phase in job.phases:
        if phase.schedule is None:
            continue
        until_ms = min(phase.until_ms, end_ms)
        activity_ms = [entry.now_ms for entry in job.entries if entry.op == "claim" or entry.puts]
        bounds_ms = [phase.since_ms, *(ms for ms in activity_ms if phase.since_ms < ms < until_ms), until_ms]
        for quiet_ms, active_ms in pairwise(bounds_ms):
            free_ms = max(quiet_ms + job.plan.option_ms("lease"), phase.paused_until_ms)
            if active_ms - free_ms < phase.allowance_ms:
                continue
            slot_ms = _expected_slot_ms(job, phase, free_ms)
            if slot_ms is not None and _was_watched(cluster, max(slot_ms, free_ms) + phase.allowance_ms, active_ms):
                last_run_ms = max((start.slot_ms for start in job.starts if start.now_ms <= quiet_ms), default=0)
                yield range(min(slot_ms, last_run_ms + 1), active_ms)


def _expected_slot_ms(job, phase, free_ms):
    if not phase.is_one_off:
        return phase.schedule.next_ms(free_ms)
    slot_ms = phase.schedule.slot_ms
    claimed = any(claim.slot_ms == slot_ms and claim.response.outcome in ("won", "superseded") for claim in job.claims)
    skips = [entry.metadata.get("skipped") for entry in job.entries if entry.response]
    given_up = any(skip[0] == slot_ms for skip in skips if skip)
    return None if claimed or given_up else slot_ms


def _was_watched(cluster, since_ms, until_ms):
    """Return whether instances ran undisturbed for long enough, and none had just started."""
    for first_ms, last_ms in undisturbed_parts(cluster, since_ms, until_ms):
        changes_ms = [member.started_ms + CATCH_UP_ALLOWANCE_MS for member in cluster.members]
        ends_ms = [member.killed_ms or member.stopped_ms or last_ms for member in cluster.members]
        from_ms = max([first_ms, *changes_ms, *(ms for ms in ends_ms if ms < last_ms)])
        if max(ends_ms) >= last_ms and last_ms - from_ms > DETECTION_MS:
            return True
    return False


def _lost_alerts(cluster, job):
    """Return the slots that a scan marked as reported before it failed. An alert is delivered at most once."""
    marks = [entry for entry in job.entries if entry.response is True and entry.metadata.get("reported")]
    failed = [scan for scan in cluster.scans if scan.ended_ms is None]
    return [
        mark.metadata["reported"]
        for mark in marks
        if any(0 <= mark.now_ms - scan.began_ms <= CATCH_UP_ALLOWANCE_MS for scan in failed)
    ]
