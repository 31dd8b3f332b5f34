"""Check what becomes of a run whose instance was killed, and of the requests that come after it."""

from collections import Counter

from tests.search.workdays import workers
from tests.search.workdays.day import source_of, work_of
from tests.search.workdays.list_checks import listed_in
from tests.search.workdays.plan import HEARTBEAT_MS
from tests.support.history import Violation

DEFAULT_MAX_ATTEMPTS = 3
MIN_CRASH_LOOPS = 8
"""A restart may win a takeover by chance, so fewer runs than this prove nothing."""


def check_crash_loops(day):
    """Check that an instance that keeps crashing uses up all attempts of at most half of its runs."""
    crashes = Counter((crash.job, crash.slot_ms) for crash in day.entries("crash_in_loop"))
    used_up = [run for run, count in crashes.items() if count >= DEFAULT_MAX_ATTEMPTS]
    if len(crashes) >= MIN_CRASH_LOOPS and len(used_up) > len(crashes) / 2:
        job, slot_ms = used_up[0]
        subject = f"a crashing instance used up all attempts of {len(used_up)} of {len(crashes)} runs"
        yield Violation("L24", f"{subject} beside healthy ones, such as slot {slot_ms} of {job}")


def check_recovery(day, job):
    for call in day.entries("client", job):
        if call.method in ("run", "rerun_latest") and call.error and call.refusal in ("overlap", "busy"):
            yield from _check_refused_request(day, call)
    for repair in day.entries("complete_repair", job):
        yield from _check_complete_repair(day, repair)


def _check_refused_request(day, call):
    """Check that a request is not refused while the job has only a dead run, which an idle instance could continue."""
    job = call.job
    since_ms = call.at_ms - 2 * HEARTBEAT_MS  # Until then, a backup may have been about to take over.
    attempts = [attempt for attempt in day.entries("attempt", job) if attempt.at_ms <= call.ended_ms]
    if not attempts or any(attempt.ended_ms >= since_ms for attempt in attempts):
        return
    last = attempts[-1]
    run = next((run for run in day.entries("run", job) if run.slot_ms == last.slot_ms), None)
    if run is None or (run.ended_ms is not None and run.ended_ms <= call.ended_ms):
        return
    if call.method == "run" and call.slot_ms == work_of(last):
        return  # The dead run itself is to do that work.
    for instance, first_ms, last_ms in day.attendances(job):
        is_present = first_ms <= since_ms and call.ended_ms <= last_ms
        if is_present and (chance := workers.idle_worker(instance, source_of(job), since_ms, call.ended_ms)):
            subject = f"the request of {call.name} for {job} at {call.at_ms} was refused behind the dead run"
            yield Violation("L25", f"{subject} {run.slot_ms}, although {chance}: {call.error}")
            return


def _check_complete_repair(day, repair):
    """Check that one repair of a job that works does all the work that was listed, including that of a dead run."""
    job = repair.job
    if not day.is_calm(job, repair.census_ms, repair.at_ms):
        return
    if any(repair.census_ms < instance.until_ms <= repair.at_ms for instance in day.instances.values()):
        return
    (definition,) = day.definitions(job)
    census = next(one for one in day.entries("census", job) if one.at_ms == repair.census_ms)
    done = {work_of(attempt) for attempt in day.entries("attempt", job) if day.work_done_ms(attempt) <= repair.at_ms}
    left = sorted(listed_in(census, definition) - done)
    if left or repair.exit_code:
        subject = f"the repair of {job} at {repair.census_ms} exited with {repair.exit_code}"
        yield Violation("L25", f"{subject}, and left the slots {left} undone")
