"""Check for false, repeated and missing overdue alerts."""

from collections import Counter
from itertools import groupby

from tests.search.workdays.plan import DEFAULT_MAX_LATE_MS, Definition
from tests.support.history import Violation

OVERDUE_GRACE_MS = 15_000
SCAN_MS = 2_000
"""The time from a scan's read of a job to its alert."""
DETECTION_MS = 130_000
"""An instance that runs for this long sees two periods of the overdue scan."""


def check_alerts(day, job):
    alerts = [event for event in day.entries("event", job) if event.name == "overdue"]
    for alert in alerts:
        if objection := _objection(day, alert):
            subject = f"slot {alert.slot_ms} of {job} was reported as overdue at {alert.at_ms}"
            yield Violation("L19", f"{subject}, but {objection}")
    for slot_ms, count in Counter(alert.slot_ms for alert in alerts).items():
        if count > 1:
            yield Violation("L19", f"slot {slot_ms} of {job} was reported as overdue {count} times")
    for since_ms, until_ms in _unattended_periods(day, job):
        if not any(
            since_ms <= at_ms <= until_ms for at_ms in (*(one.at_ms for one in alerts), *_lost_alerts(day, job))
        ):
            yield Violation("L19", f"no instance had {job} from {since_ms} to {until_ms}, and there was no alert")


def _allowances_ms(day, job):
    return [OVERDUE_GRACE_MS + (one.limit_ms or DEFAULT_MAX_LATE_MS) for one in day.definitions(job)]


def _objection(day, alert):
    """Return why an alert is false, or None."""
    job, slot_ms, read_ms = alert.job, alert.slot_ms, alert.at_ms - SCAN_MS
    records = [record for record in day.records_between(job, read_ms, alert.at_ms) if record.schedule]
    is_one_off = any(not record.schedule[0] for record in records)
    if not records or not (is_one_off or any(one.has_slot(slot_ms) for one in day.definitions(job))):
        return "the job had no such slot"
    if alert.at_ms < slot_ms + min(_allowances_ms(day, job)):
        return "it could still start"
    for since_ms, until_ms in day.pauses(job):
        if since_ms + SCAN_MS < read_ms and alert.at_ms < until_ms:
            return "the job was paused"
    for since_ms, until_ms in day.skipping_pauses(job):
        if since_ms + SCAN_MS < slot_ms < until_ms - SCAN_MS and not is_one_off:
            return "the job was paused at that time"
    settling = ("won",) if is_one_off else ("won", "overlap")
    for claim in day.entries("claim", job):
        if claim.slot_ms == slot_ms and claim.at_ms < read_ms and claim.outcome in settling:
            return f"its claim had the outcome {claim.outcome!r}"
    return None


def _unattended_periods(day, job):
    """Yield the periods in which a job had neither an instance nor a change, for long enough to be found overdue."""
    records = day.entries("record", job)
    phases = groupby(records, lambda record: (record.schedule, record.due_ms, record.pause, record.is_hidden))
    firsts = [next(phase) for _, phase in phases]
    for record, until_ms in zip(firsts, [*(one.at_ms for one in firsts[1:]), day.end_ms], strict=False):
        if record.schedule is None or record.due_ms is None or record.is_hidden:
            continue
        if any(first_ms < until_ms and record.at_ms < last_ms for _, first_ms, last_ms in day.attendances(job)):
            continue
        busy_ms = [attempt.ended_ms for attempt in day.entries("attempt", job) if attempt.at_ms < until_ms]
        paused_ms = [ended_ms for began_ms, ended_ms in day.pauses(job) if began_ms < until_ms]
        free_ms = max([record.at_ms, record.due_ms, *busy_ms, *paused_ms])
        overdue_ms = free_ms + Definition(*record.schedule).interval_ms + max(_allowances_ms(day, job))
        for instance in day.instances.values():
            parts = day.healthy_parts(max(instance.since_ms, overdue_ms), min(instance.until_ms, until_ms))
            if any(last_ms - first_ms > DETECTION_MS for first_ms, last_ms in parts):
                yield min(record.at_ms, record.due_ms), until_ms
                break


def _lost_alerts(day, job):
    """Yield when a scan marked a slot as reported just before it was cut off. An alert is delivered at most once."""
    reported_ms = None
    for record in day.entries("record", job):
        if record.reported_ms != reported_ms:
            reported_ms = record.reported_ms
            period = record.at_ms, record.at_ms + SCAN_MS
            scanner = day.instances.get(record.sender)
            if scanner and (scanner.until_ms < period[1] or day.healthy_parts(*period) != [period]):
                yield record.at_ms
