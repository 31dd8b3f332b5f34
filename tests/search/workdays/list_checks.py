"""Check that no work vanishes from the list of missing work, and what bulk repairs may do to that list.

Each slot that the due time has passed must be in one of these states at each census:

- Its work is done.
- It is listed: as lost, as failed, as an unfinished run or as a queued rerun.
- An operator has dismissed it.
- It was skipped by a pause, or by a run that has not displaced it. `overlaps` decides that.
- A warning has named it as dropped.

This covers the jobs that keep one schedule all day. `ledger` follows the others through their changes.
"""

import math
from collections import defaultdict
from itertools import pairwise

from tests.search.workdays.day import TRIED, is_cancelled, work_of
from tests.search.workdays.overlaps import (
    blocking_attempts,
    is_skipped_by_pause,
    is_skipped_by_run,
    queue_refused_ms,
    was_queued_behind,
)
from tests.search.workdays.plan import LEASE_MS, RECORDING_MS
from tests.search.workdays.work_checks import client_of, dismissed_slots
from tests.support.history import Violation

MAX_STALL_MS = 55_000
"""A hung call counts for a minute after its instance's last report, which precedes a stall by a few seconds."""


def check_list(day, job):
    if _keeps_one_schedule(day, job):
        yield from _check_censuses(day, job)
        yield from _check_skips(day, job)
    yield from _check_excluded_work(day, job)
    yield from _check_growth(day, job)


def _keeps_one_schedule(day, job):
    schedules = {tuple(record.schedule) for record in day.entries("record", job) if record.schedule}
    edits = [call for call in day.entries("client", job) if call.method in ("put_job", "delete_job")]
    is_unlisted = any(holding.removed for holding in day.holdings.get(job, ()))
    return len(schedules) == 1 and len(day.definitions(job)) == 1 and len(edits) <= 1 and not is_unlisted


def _check_censuses(day, job):
    """Report the slots that two consecutive censuses lack. One census can fall between two writes.

    A job that a deploy or a purge has hidden shows nothing. Its slots must be listed when it comes back.
    """
    first = next(record for record in day.entries("record", job) if record.schedule)
    account = _Account(day, job, first)
    reported_ms = set()
    censuses = [census for census in day.entries("census", job) if not census.is_hidden]
    for (census, before), (_, after) in pairwise((one, account.vanished(one)) for one in censuses):
        by_fate = defaultdict(list)
        for slot_ms in sorted(before & after - reported_ms):
            by_fate[_fate(day, job, slot_ms)].append(slot_ms)
            reported_ms.add(slot_ms)
        previous_ms = max((one.at_ms for one in censuses if one.at_ms < census.at_ms), default=0)
        purges = [call for call in day.entries("client", job) if call.method == "purge"]
        cause = " in a purge" * any(previous_ms <= call.ended_ms and call.at_ms <= census.at_ms for call in purges)
        for fate, slots_ms in by_fate.items():
            yield Violation("S45", f"the {fate} slots {slots_ms[:5]} of {job} vanished{cause} before {census.at_ms}")


def _check_skips(day, job):
    """Check that a slot is not listed if it came due, and was refused, during the first lease of a scheduled run.

    A busy instance can still start an earlier slot after that run. The slot is then queued behind a late run, and may
    be listed as "busy" once the store has refused it, or an earlier queued slot, because of that run.
    """
    (definition,) = day.definitions(job)
    if not definition.interval_ms:
        return
    for claim in day.entries("claim", job):
        if claim.outcome != "overlap" or claim.reason == "manual" or not day.is_recorded_as_lost(job, claim.slot_ms):
            continue
        refused_ms = queue_refused_ms(day, job, claim.slot_ms)
        if all(reason == "busy" and refused_ms <= at_ms for at_ms, reason in _listings(day, job, claim.slot_ms)):
            continue
        for attempt in blocking_attempts(day, job, claim.slot_ms, claim.slot_ms, claim.at_ms):
            win = day.first_win(job, attempt.slot_ms)
            since_ms, until_ms = attempt.leases[0]
            if win.reason != "manual" and win.at_ms == since_ms < claim.slot_ms <= claim.at_ms <= until_ms:
                subject = f"slot {claim.slot_ms} of {job} is listed as lost"
                yield Violation("L1", f"{subject}, although it came due during the run of slot {attempt.slot_ms}")


def _listings(day, job, slot_ms):
    """Yield the time and the reason of each record that lists a slot as lost."""
    for record in day.entries("record", job):
        for first_ms, last_ms, reason, *_ in record.lost:
            if first_ms <= slot_ms <= last_ms and reason not in TRIED:
                yield record.at_ms, reason


def _fate(day, job, slot_ms):
    """Return a word for what had become of a vanished slot."""
    if day.first_win(job, slot_ms) is None:
        attempts = blocking_attempts(day, job, slot_ms, slot_ms, day.end_ms)
        if any(was_queued_behind(day, attempt, slot_ms) for attempt in attempts):
            return "queued"
        return "displaced" if attempts else "lost"
    return (
        "cancelled"
        if any(run.slot_ms == slot_ms and is_cancelled(run) for run in day.entries("run", job))
        else "failed"
    )


class _Account:
    """The slots of a job, from its `first` record on."""

    def __init__(self, day, job, first):
        self._day = day
        self._job = job
        (self._definition,) = day.definitions(job)
        self._first = first
        self._closed_ms = {}
        for attempt in day.entries("attempt", job):
            self._close(work_of(attempt), day.work_done_ms(attempt))
        for slot_ms, at_ms in dismissed_slots(day, job).items():
            self._close(slot_ms, at_ms)

    def _close(self, slot_ms, at_ms):
        self._closed_ms[slot_ms] = min(at_ms, self._closed_ms.get(slot_ms, math.inf))

    def vanished(self, census):
        if not self._definition.interval_ms:
            return self._vanished_one_off(census)
        passed = self._definition.slots(self._first.at_ms + 1, min(census.at_ms, (census.due_ms or math.inf) - 1))
        missing = {slot_ms for slot_ms in passed if self._closed_ms.get(slot_ms, math.inf) > census.at_ms}
        return {
            slot_ms
            for slot_ms in missing - listed_in(census, self._definition)
            if not self._was_skipped(slot_ms, census.at_ms)
            and not self._day.was_dropped(self._job, slot_ms, census.at_ms)
        }

    def _vanished_one_off(self, census):
        """Any run after a one-off's time does its work, and any entry stands for it."""
        slot_ms = self._first.due_ms
        if slot_ms is None or census.due_ms is not None or listed_in(census, self._definition):
            return set()
        tries_ms = {slot_ms, *(other_ms for other_ms in self._closed_ms if other_ms >= slot_ms)}
        if any(
            self._closed_ms.get(ms, math.inf) <= census.at_ms or self._day.was_dropped(self._job, ms, census.at_ms)
            for ms in tries_ms
        ):
            return set()
        return {slot_ms}

    def _was_skipped(self, slot_ms, now_ms):
        day, job = self._day, self._job
        if day.first_win(job, slot_ms) is not None:
            return False
        if is_skipped_by_pause(day, job, slot_ms, now_ms):
            return True
        return is_skipped_by_run(day, job, self._definition, slot_ms, now_ms)


def listed_in(census, definition):
    """Return the slots that a census shows, of a job with this definition."""
    slots_ms = {*census.failed_ms, *census.running_ms, *census.queued_ms}
    for first_ms, last_ms in census.lost:
        slots_ms.update(definition.slots(first_ms, last_ms) if definition.interval_ms else [first_ms])
    return slots_ms


def _check_excluded_work(day, job):
    """Check that a bulk command reruns no slot that was cancelled or hung when the command began.

    A rerun without a slot may choose a cancelled one, but not a hung one.
    """
    attempts = day.entries("attempt", job)
    runs = {run.slot_ms: run for run in day.entries("run", job)}
    for rerun in (attempt for attempt in attempts if attempt.rerun_of_ms is not None):
        client = client_of(day, rerun)
        if client is None or client.method not in ("command", "rerun_latest"):
            continue
        is_bulk = client.method == "command"
        command = " ".join(client.arguments) if is_bulk else f"rerun {job}"
        subject = f"`{command}` reran slot {rerun.rerun_of_ms} of {job} at {rerun.at_ms}"
        tries = [one for one in attempts if work_of(one) == rerun.rerun_of_ms and one.slot_ms < rerun.slot_ms]
        last = runs.get(tries[-1].slot_ms) if tries else None
        if is_bulk and last and is_cancelled(last) and (last.ended_ms or math.inf) < client.at_ms:
            yield Violation("S46", f"{subject}, although its last try was cancelled")
        for call in day.entries("call", job):
            if call.seen_slot_ms == rerun.rerun_of_ms and _was_known_as_hung(day, call, client.at_ms, rerun.at_ms):
                yield Violation("S46", f"{subject}, although its call from {call.at_ms} still hung")


def _was_known_as_hung(day, call, since_ms, until_ms):
    """Return whether a call hung throughout a period, and its instance had had the time to report that."""
    instance = day.instances[call.instance]
    hung_ms = call.at_ms + (call.definition.max_runtime_ms or math.inf) + LEASE_MS
    is_hung = hung_ms + RECORDING_MS <= since_ms and until_ms < min(call.ended_ms, instance.until_ms)
    return is_hung and _has_kept_reporting(day, instance, hung_ms, until_ms)


def _has_kept_reporting(day, instance, since_ms, until_ms):
    """Return whether an instance could report at the start of a period, and never looked dead after that.

    It looks dead after a long stall, or if another instance starts during a stall, as its own restart would.
    """
    reported_ms = since_ms + RECORDING_MS
    if day.healthy_parts(since_ms, reported_ms, instance) != [(since_ms, reported_ms)]:
        return False
    healthy = [*day.healthy_parts(since_ms, until_ms, instance), (until_ms, until_ms)]
    for (_, stalled_ms), (resumed_ms, _) in pairwise(healthy):
        if stalled_ms == resumed_ms:
            continue
        looks_replaced = any(stalled_ms - RECORDING_MS <= one.since_ms <= resumed_ms for one in day.instances.values())
        if looks_replaced or resumed_ms - stalled_ms > MAX_STALL_MS:
            return False
    return True


def _check_growth(day, job):
    """Check that the list does not grow from one repair to the next, while every call succeeds."""
    for before, after in pairwise(day.entries("repair_round", job)):
        (definition,) = day.definitions(job)
        censuses = {census.at_ms: census for census in day.entries("census", job)}
        old, new = (_missing_in(censuses[one.at_ms], definition) for one in (before, after))
        if len(new) > len(old) and day.is_calm(job, before.at_ms, after.at_ms):
            subject = f"the repair of {job} at {before.at_ms}"
            yield Violation("S47", f"{subject} made its list grow from {len(old)} to {len(new)} slots")


def _missing_in(census, definition):
    return listed_in(census, definition) - set(census.running_ms)
