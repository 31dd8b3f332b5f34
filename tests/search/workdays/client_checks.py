"""Check that stored definitions and run requests have the effects that their callers were told."""

import math
from itertools import pairwise

from tests.search.workdays import workers
from tests.search.workdays.day import source_of, work_of
from tests.search.workdays.ledger import listed_slots
from tests.search.workdays.plan import HEARTBEAT_MS, Definition
from tests.support.history import Violation


def check_clients(day, job):
    yield from _check_definitions(day, job)
    yield from _check_displaced_slots(day, job)
    for call in day.entries("client", job):
        if call.method == "run":
            yield from _check_run_request(day, call)


def _check_definitions(day, job):
    """Check that no run starts after its definition was replaced, and that every attempt gets that definition."""
    changes = [call for call in day.entries("client", job) if call.method in ("put_job", "delete_job")]
    changes = day.in_stored_order(changes)
    first_calls = {}
    for call in day.entries("call", job) if changes else ():
        if first_calls.setdefault(call.slot_ms, call).edition != call.edition:
            yield Violation("S36", f"attempt {call.attempt} of slot {call.slot_ms} of {job} got other arguments")
        put = next(change for change in changes if getattr(change, "edition", None) == call.edition)
        started_ms = day.first_win(job, call.slot_ms).at_ms
        if started_ms < put.at_ms or any(one.ended_ms < started_ms for one in changes[changes.index(put) + 1 :]):
            subject = f"slot {call.slot_ms} of {job} started at {started_ms}"
            yield Violation("S36", f"{subject}, when its edition {call.edition} was not in force")


def _check_displaced_slots(day, job):
    """Check that an instance does not start a manual run while it has a slot of the job to start."""
    wins = [claim for claim in day.entries("claim", job) if claim.outcome == "won" and claim.reason == "manual"]
    for win in wins:
        record = next(iter(day.records_between(job, win.at_ms - 1, win.at_ms - 1)), None)
        due_ms = record and record.due_ms
        if due_ms is None or due_ms >= win.slot_ms or day.is_recorded_as_lost(job, due_ms):
            continue
        since_ms = due_ms - workers.PICKUP_MS
        is_unchanged = all(one.schedule == record.schedule for one in day.records_between(job, since_ms, win.at_ms))
        is_steady = is_unchanged and day.is_calm(job, since_ms, win.at_ms)
        claims = [one for one in day.entries("claim", job) if one.slot_ms == due_ms and one.at_ms >= win.at_ms]
        if (
            is_steady
            and claims
            and claims[0].outcome in ("overlap", "superseded")
            and not _lacks_slot(day, win, due_ms)
        ):
            yield Violation("S37", f"the manual run {win.slot_ms} of {job} displaced slot {due_ms}")


def _lacks_slot(day, win, slot_ms):
    """Return whether the winner's own code has a schedule without a slot, which only another program has."""
    calls = [
        call for call in day.entries("call", win.job) if (call.slot_ms, call.instance) == (win.slot_ms, win.instance)
    ]
    schedules = [call.definition for call in calls if call.source == "code"]
    return any((slot_ms - schedule.start_ms) % schedule.interval_ms for schedule in schedules)


def _check_run_request(day, call):
    job = call.job
    subject = f"the request of {call.name} for {job} at {call.at_ms}"
    ids = {request.id for request in day.entries("request", job) if request.sender == call.name}
    wins = [claim for claim in day.entries("claim", job) if claim.outcome == "won" and claim.request_id in ids]
    started_ms = {win.slot_ms for win in wins}
    if _was_served_by_takeover(day, call):
        started_ms.add(call.started_slot_ms)
    slots_ms = sorted(started_ms)
    if len(slots_ms) > 1 or (call.error is None and slots_ms != [call.started_slot_ms]):
        yield Violation("S35", f"{subject} started the runs {slots_ms}, and returned {vars(call)}")
    elif call.error is not None and call.refusal and slots_ms:
        yield Violation("S35", f"{subject} started run {slots_ms[0]} despite the error: {call.error}")
    elif call.error is not None and not slots_ms:
        yield from _check_refusal(day, call, subject, was_stored=bool(ids))
    for handler_call in day.entries("call", job):
        expected_ms = handler_call.slot_ms if call.slot_ms is None else call.slot_ms
        if handler_call.slot_ms in slots_ms and handler_call.seen_slot_ms != expected_ms:
            yield Violation("S35", f"{subject} was for slot {call.slot_ms}, but ran {handler_call.seen_slot_ms}")


def _was_served_by_takeover(day, call):
    """Return whether a rerun returned a dead run of the requested slot, which was taken over while the caller waited.

    A rerun continues such a run instead of starting another. The takeover's claim does not name the request.
    """
    if call.error is not None:
        return False
    attempts = [attempt for attempt in day.entries("attempt", call.job) if attempt.slot_ms == call.started_slot_ms]
    for previous, takeover in pairwise(attempts):
        was_dead = previous.ended_ms <= takeover.at_ms
        began_during_call = call.at_ms <= takeover.at_ms <= call.ended_ms
        does_requested_work = work_of(takeover) == call.slot_ms
        if was_dead and began_during_call and does_requested_work:
            return True
    return False


def _check_refusal(day, call, subject, *, was_stored):
    """Check that a past slot can be rerun, and that a request is served if its job and a worker are free."""
    job = call.job
    records = day.records_between(job, call.at_ms, call.ended_ms)
    if not records or any(record.schedule is None or record.schedule != records[0].schedule for record in records):
        return
    if day.healthy_parts(call.at_ms, call.ended_ms) != [(call.at_ms, call.ended_ms)]:
        return
    was_unlisted = call.slot_ms in listed_slots(records[0]) - listed_slots(records[-1])
    if was_unlisted and not Definition(*records[-1].schedule).has_slot(call.slot_ms):
        return  # Only the list showed that an earlier schedule had this slot. The ledger checks why it has left.
    if call.refusal is None and call.slot_ms is not None and not records[-1].is_hidden:
        yield Violation("L22", f"{subject} to rerun slot {call.slot_ms} failed: {call.error}")
    if not was_stored:
        return
    runs = [run for run in day.entries("run", job) if run.attempts[0][0] < call.ended_ms]
    ends_ms = [math.inf if run.ended_ms is None else run.ended_ms for run in runs]
    ends_ms += [attempt.ended_ms for attempt in day.entries("attempt", job) if attempt.at_ms < call.ended_ms]
    free_ms = max([call.at_ms, *ends_ms]) + 2 * HEARTBEAT_MS
    for instance, first_ms, last_ms in day.attendances(job):
        period = max(first_ms, free_ms), min(last_ms, call.ended_ms)
        if period[0] < period[1] and (chance := workers.idle_worker(instance, source_of(job), *period)):
            yield Violation("L1", f"{subject} started no run, although the job was free and {chance}")
            return
