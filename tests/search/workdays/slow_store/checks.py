"""Check that a slow store delays work, and does nothing worse."""

import math
from collections import defaultdict
from itertools import pairwise

from tests.search.workdays.slow_store.plan import FAILING_JOBS
from tests.support.history.base import Violation
from tests.support.history.liveness import SLOW_STORE_DELAY_MS

REPORT_MS = 180_000
"""How long a dead run may go unreported if it is not taken over. The scan for overdue jobs runs once a minute."""
BOOKKEEPING_MS = 30_000
"""The time that an instance needs around an alert, to read and to write what has been sent."""
OUTAGE_ALERT = "The job store is unavailable"


def check_slow_store(day):
    violations = [Violation("crash", entry.text) for entry in day.entries("error")]
    for schedule in day.entries("schedule"):
        violations += [Violation("L27", text) for text in _neglected_runs(day, schedule.job)]
        violations += [Violation("L28", text) for text in _missing_starts(day, schedule)]
        violations += [Violation("L28", text) for text in _lost_leases(day, schedule.job)]
    return violations + [Violation("L29", text) for text in (*_excess_alerts(day), *_missing_alerts(day))]


def _stopped_ms(day, instance):
    return next((stop.at_ms for stop in day.entries("stop") if stop.instance == instance), math.inf)


def _alert_times_ms(day, job):
    """Return when alerts named a job in code, or the handler of a stored job."""
    return [alert.at_ms for alert in day.entries("alert") if alert.subject.startswith(f"{job.partition(':')[0]} ")]


def _neglected_runs(day, job):
    """Describe each run whose lease ended without an outcome, and that was neither followed up nor reported."""
    attempts = day.entries("attempt", job)
    for attempt, following in zip(attempts, [*attempts[1:], None], strict=False):
        if attempt.status not in (None, "released"):
            continue
        resolved_ms = following.at_ms if following else day.end_ms
        if resolved_ms - attempt.ended_ms <= SLOW_STORE_DELAY_MS:
            continue
        report_by_ms = attempt.ended_ms + REPORT_MS
        was_reported = any(attempt.ended_ms < at_ms <= report_by_ms for at_ms in _alert_times_ms(day, job))
        if not was_reported and (following or report_by_ms < day.end_ms):
            yield f"run {attempt.slot_ms} of {job} had no runner from {attempt.ended_ms} to {resolved_ms}, and no alert"


def _missing_starts(day, schedule):
    """Describe each period in which a job was due and did not start. A kill can come between a claim and its call."""
    job = schedule.job
    starts_ms = [start.at_ms for start in day.entries("start", job)]
    for claim in day.entries("claim", job):
        if claim.outcome == "won" and _stopped_ms(day, claim.instance) < claim.at_ms + BOOKKEEPING_MS:
            starts_ms.append(claim.at_ms)
    starts_ms = [*sorted(starts_ms), day.end_ms]
    waits = [(max(schedule.at_ms, schedule.start_ms), starts_ms[0])]
    if schedule.interval_ms:
        waits += [(earlier_ms + schedule.interval_ms, later_ms) for earlier_ms, later_ms in pairwise(starts_ms)]
    for due_ms, started_ms in waits:
        if started_ms - due_ms > SLOW_STORE_DELAY_MS:
            yield f"{job} was due by {due_ms}, and did not start until {started_ms}"


def _lost_leases(day, job):
    """Describe each lease that an instance lost although it was not being stopped."""
    for event in day.entries("event", job):
        if event.name == "lost" and event.at_ms < _stopped_ms(day, event.instance):
            yield f"{event.instance} lost the lease of {job} at {event.at_ms} as {event.reason}"


def _excess_alerts(day):
    """Describe each alert about an outage, and each repeated alert. A stopping instance sends in doubt."""
    by_subject = defaultdict(list)
    for alert in day.entries("alert"):
        if alert.subject == OUTAGE_ALERT:
            yield f"{alert.instance} sent {alert.subject!r} at {alert.at_ms}, although the store answered"
        elif _stopped_ms(day, alert.instance) > alert.at_ms + BOOKKEEPING_MS:
            by_subject[alert.subject].append(alert)
    for subject, alerts in by_subject.items():
        if len(alerts) > 1:
            senders = ", ".join(f"{alert.instance} at {alert.at_ms}" for alert in alerts)
            yield f"{subject!r} was sent {len(alerts)} times: by {senders}"


def _missing_alerts(day):
    for job in FAILING_JOBS:
        failed_ms = min((failure.at_ms for failure in day.entries("failure", job)), default=day.end_ms)
        subject = f"{job.partition(':')[0]} failed (HandlerError)"
        sent_ms = min((alert.at_ms for alert in day.entries("alert") if alert.subject == subject), default=day.end_ms)
        if sent_ms - failed_ms > REPORT_MS:
            yield f"{job} failed from {failed_ms} on, and there was no alert until {sent_ms}"
