"""Judge the work done, by the `ctx.slot` of each handler call: repairs do the missing work, and do it once.

A slot's work is done once a handler has returned from it, whatever the store has recorded.
"""

import math
from collections import defaultdict
from itertools import combinations, pairwise

from tests.search.workdays.day import TRIED, is_cancelled, work_of
from tests.search.workdays.ledger import listed_slots
from tests.search.workdays.plan import RECORDING_MS
from tests.support.history import Violation


def check_work(day, job):
    attempts = {attempt.token: attempt for attempt in day.entries("attempt", job)}
    (repaired,) = day.entries("repaired")
    tries, done = defaultdict(list), set()
    for call in day.entries("call", job):
        attempt = attempts[call.token]
        tries[call.seen_slot_ms].append(attempt)
        if day.work_done_ms(attempt) <= repaired.at_ms:
            done.add(call.seen_slot_ms)
    for slot_ms, of_slot in tries.items():
        yield from _check_repeats(day, f"slot {slot_ms} of {job}", of_slot)
    for listed in day.entries("listed", job):
        yield from _check_repairs(day, listed, done)


def _check_repeats(day, subject, attempts):
    for earlier, later in combinations(sorted(attempts, key=lambda attempt: attempt.at_ms), 2):
        if any(since_ms <= later.at_ms < until_ms for since_ms, until_ms in earlier.leases):
            yield Violation("S44", f"{subject} ran twice at once, from {earlier.at_ms} and from {later.at_ms}")
        elif earlier.status == "success" or _could_report_its_work(day, earlier, later.at_ms):
            client = client_of(day, later)
            if client is None or client.method != "run":  # Otherwise an operator has named the slot.
                cause = " ".join(getattr(client, "arguments", [client.method])) if client else "no client"
                repeat = f"ran again at {later.at_ms} for {cause}"
                yield Violation("S44", f"{subject} succeeded at {earlier.ended_ms}, and {repeat}")


def _could_report_its_work(day, attempt, by_ms):
    """Return whether a handler has returned from a run that nobody took over, and its instance had time to say so."""
    done_ms = day.work_done_ms(attempt)
    others = day.entries("attempt", attempt.job)
    if done_ms > by_ms or any(one.slot_ms == attempt.slot_ms and one.at_ms > attempt.at_ms for one in others):
        return False
    call = next(call for call in day.entries("call", attempt.job) if call.token == attempt.token)
    instance = day.instances[call.instance]
    periods = day.healthy_parts(done_ms, min(by_ms, instance.until_ms), instance=instance)
    return any(until_ms - since_ms >= RECORDING_MS for since_ms, until_ms in periods)


def client_of(day, attempt):
    """Return the client's call that requested an attempt's run, or None."""
    request_id = day.first_win(attempt.job, attempt.slot_ms).request_id
    sender = next((one.sender for one in day.entries("request", attempt.job) if one.id == request_id), None)
    return next((call for call in day.entries("client") if call.name == sender), None)


def _check_repairs(day, listed, done):
    """Check that the operator saw every lost slot, and that all listed slots succeeded in the bulk repairs."""
    job = listed.job
    records = day.records_between(job, listed.at_ms, day.end_ms)
    has_instance = any(last_ms == day.end_ms for _, _, last_ms in day.attendances(job))
    if not has_instance or records[-1].schedule is None or any(end_ms > listed.at_ms for _, end_ms in day.pauses(job)):
        return
    lost = listed_slots(records[0]) - _excluded_by_cancelled_one_off(day, job, listed.at_ms)
    if listed.lost_count < (count := len(listed_slots(records[0], without=TRIED))):
        yield Violation("L23", f"{job} had {count} lost slots at {listed.at_ms}, but showed {listed.lost_count}")
    failed = {slot_ms for slot_ms in listed.failed_ms if not _was_withdrawn(day, job, slot_ms)}
    failed -= _needing_no_repair(day, job, records[-1].schedule)
    for kind, slots_ms in (("lost", lost), ("failed", failed - set(dismissed_slots(day, job)))):
        if missing := sorted(slots_ms - done):
            yield Violation("L23", f"the {kind} slots {missing[:5]} of {job} have not succeeded after the bulk repairs")


def _excluded_by_cancelled_one_off(day, job, repairs_began_ms):
    """Return the lost slots that the repairs rightly left on the list, because the job is a cancelled one-off.

    Such slots date from when the job recurred. A rerun uses the current arguments, so it would do the cancelled work.
    """
    (repaired,) = day.entries("repaired")
    record = day.records_between(job, repairs_began_ms, repaired.at_ms)[-1]
    interval_ms, _ = record.schedule
    if interval_ms:
        return set()

    last_try = _last_try_of_one_off(day, job, record.schedule, repairs_began_ms)
    if last_try is None or not is_cancelled(last_try):
        return set()
    return {slot_ms for slot_ms in listed_slots(record, without=TRIED) if slot_ms < last_try.slot_ms}


def _last_try_of_one_off(day, job, schedule, by_ms):
    """Return the latest run or rerun of a one-off that had started by a time, or None."""
    # The slot can differ from the schedule's time, because it must follow the job's earlier runs.
    own_slots_ms = {record.due_ms for record in day.entries("record", job) if record.schedule == schedule}
    runs = {run.slot_ms: run for run in day.entries("run", job)}
    for attempt in reversed(day.entries("attempt", job)):
        if attempt.at_ms <= by_ms and work_of(attempt) in own_slots_ms:
            return runs.get(attempt.slot_ms)
    return None


def _needing_no_repair(day, job, schedule):
    """Return the times of the extra runs, and of a one-off's try whose work another successful run has done."""
    interval_ms, start_ms = schedule
    attempts = day.entries("attempt", job)
    successes = [attempt for attempt in attempts if attempt.status == "success"]
    done_until_ms = max((success.rerun_of_ms or success.slot_ms for success in successes), default=-math.inf)
    is_done_one_off = not interval_ms and start_ms <= done_until_ms

    def is_closed(slot_ms):
        if day.first_win(job, slot_ms).reason == "manual":
            return True
        return is_done_one_off and start_ms <= slot_ms <= done_until_ms

    return {attempt.slot_ms for attempt in attempts if attempt.rerun_of_ms is None and is_closed(attempt.slot_ms)}


def _was_withdrawn(day, job, slot_ms):
    """Return whether the job has since been deleted or become a one-off, or was a one-off and has got a new time."""
    records = day.entries("record", job)
    for before, after in pairwise(records):
        if before.schedule not in (None, after.schedule) and slot_ms <= after.at_ms:
            interval_ms, start_ms = before.schedule
            if after.schedule is None or (not interval_ms and start_ms <= slot_ms):
                return True
            win = day.first_win(job, slot_ms)
            if interval_ms and not records[-1].schedule[0] and win is not None and win.at_ms <= after.at_ms:
                return True  # It counts as an earlier try.
    return False


def dismissed_slots(day, job):
    """Return when operators gave up each slot: one that a dismissal took off the lost list, or any earlier failure."""
    dismissed_ms = {}
    senders = {call.name for call in day.entries("client", job) if call.method == "dismiss"}
    for before, after in pairwise(day.entries("record", job)):
        if after.sender in senders:
            dismissed_ms |= dict.fromkeys(listed_slots(before) - listed_slots(after), after.at_ms)
    for call in day.entries("client", job):
        if call.method == "dismiss_failures":
            for attempt in day.entries("attempt", job):
                if attempt.status != "success" and attempt.ended_ms <= call.ended_ms:
                    dismissed_ms.setdefault(work_of(attempt), call.at_ms)
    return dismissed_ms
