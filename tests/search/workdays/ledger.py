"""Follow each slot through the writes to its job's record, and check the promise about slots that did not run.

A slot is promised if it belongs to the schedule that is in force at its time. It must run, or be skipped because of
another run, the job's own pause or its handler's. Any other slot is lost, even in a pause of all jobs. It stays listed
until its rerun succeeds or an operator dismisses it.

The exemptions are:

- A deletion, which ends the promise. That includes the expiry of a stored job and the removal of a job in code.
- A slot that came due while a new schedule was on its way to the store.
- A one-off that gets a new time. It is promised at that time instead.
- A slot that was within its jitter when the job or its handler was paused.
- A claim that a pause of all jobs refuses may pass its slot, but the slot must be accounted for by the end.
- A slot that overlapped an attempt of an earlier run. That attempt had a live lease at the slot's time, or started
  while the slot was waiting. Renewing an expired lease excuses no earlier slot, nor does a label such as `superseded`.
  A slot that the run has displaced is listed by a later write, which `list_checks` requires.
- While running instances disagree, one with another schedule may pass the slots that only the newest schedule has,
  or supersede them with a manual run.
  If no instance with the newest one is running, a claim may pass them too, but they must be accounted for by the end.
- The ranges that a warning names as dropped from a full list.
- The failed slots that a warning names at a purge, or when a recurring job becomes a one-off.
"""

from itertools import pairwise
from types import SimpleNamespace

from tests.search.workdays.day import TRIED, work_of
from tests.search.workdays.overlaps import blocking_attempts, is_skipped_by_pause
from tests.search.workdays.plan import DEFAULT_MAX_LATE_MS, RECORDING_MS, Definition
from tests.support.history import Violation

WRITE_DELAY_MS = 1_000
"""The time from reading the store's clock to writing a new schedule."""
MAX_IMPORTED_RANGES = 100


def check_ledger(day, job):
    """Yield the violations of S42 and S43 by each write, and those of L22 by the last record."""
    records = day.entries("record", job)
    if not records:
        return
    ledger = _Ledger(day, job)
    for before, after in pairwise([*records, SimpleNamespace(**{**vars(records[-1]), "at_ms": day.end_ms})]):
        yield from ledger.check_write(before, after)
    yield from ledger.check_end(records[-1])


def listed_slots(record, *, without=()):
    """Return the slots in a record's ranges, except for some reasons. Inner slots follow from a range's schedule."""
    slots_ms = set()
    for first_ms, last_ms, _, schedule in (lost for lost in record.lost if lost[2] not in without):
        slots_ms |= {first_ms, last_ms}
        definition = Definition(*(schedule or record.schedule or [0]))
        if definition.interval_ms and definition.has_slot(first_ms) and definition.has_slot(last_ms):
            slots_ms.update(definition.slots(first_ms, last_ms))
    return slots_ms


class _Ledger:
    def __init__(self, day, job):
        self._day = day
        self._job = job
        self._open = set()  # Promised slots without a run, a reason or an exemption.
        self._lost = set()  # Slots that have been listed, and have been neither repaired nor dismissed.

    def check_write(self, before, after):
        if after.schedule is None:  # A deletion.
            if before.schedule and after.sender == "import":
                yield Violation("S42", f"the import at {after.at_ms} left out {self._job}")
            self._open.clear()
            self._lost.clear()
            return
        if before.schedule is None:
            return
        writer = f"the {after.request} of {after.sender} at {after.at_ms}"
        listed = listed_slots(after)
        self._open |= self._promised(before, after)
        self._open -= {slot_ms for slot_ms in self._open if self._is_accounted_for(slot_ms, before, after)} | listed
        passed = {slot_ms for slot_ms in self._open if _is_due(slot_ms, before) and not _is_due(slot_ms, after)}
        if after.request == "ClaimRequest" and after.pause != getattr(after, "own_pause", None):
            passed = {slot_ms for slot_ms in passed if not self._was_refused_as_paused(slot_ms, after.at_ms)}
        if passed and after.claimed_under in (None, before.schedule):
            reason = f" as {after.skipped[1]}" if after.skipped not in (None, before.skipped) else ""
            subject = f"{writer} passed {self._describe(passed)}{reason}"
            yield Violation("S42", f"{subject} without a run, a true skip or a loss")

        unlisted = listed_slots(before) - listed
        released = {slot_ms for slot_ms in unlisted if self._may_be_unlisted(slot_ms, before, after)}
        self._lost = (self._lost | listed) - released
        if unlisted - released:
            subject = f"{writer} took {self._describe(unlisted - released)} off a list of {len(before.lost)} ranges"
            yield Violation("S43", f"{subject} without a successful rerun or a dismissal")

    def check_end(self, record):
        end_ms = self._day.end_ms
        listed = listed_slots(record)
        interval_ms = record.schedule[0] if record.schedule else 0
        decided_ms = end_ms - interval_ms - DEFAULT_MAX_LATE_MS - RECORDING_MS
        if gone := {slot_ms for slot_ms in self._open if slot_ms < decided_ms and not _is_due(slot_ms, record)}:
            yield Violation("L22", f"{self._describe(gone)} neither ran nor was skipped, and was never listed")
        if gone := {slot_ms for slot_ms in self._lost - listed if not self._was_repaired(slot_ms, end_ms)}:
            yield Violation("L22", f"{self._describe(gone)} was lost and not repaired, but is not listed at the end")
        has_instance = any(last_ms == end_ms for _, _, last_ms in self._day.attendances(self._job))
        stale = {slot_ms for slot_ms in listed if self._was_repaired(slot_ms, end_ms - RECORDING_MS)}
        if stale and record.schedule and has_instance:
            yield Violation("L22", f"{self._describe(stale)} was rerun successfully, but is listed at the end")

    def _was_refused_as_paused(self, slot_ms, at_ms):
        claims = self._day.entries("claim", self._job)
        return any(one.outcome == "paused" and one.slot_ms == slot_ms and one.at_ms <= at_ms for one in claims)

    def _promised(self, before, after):
        definition = Definition(*before.schedule)
        if definition.interval_ms:
            return set(definition.slots(before.at_ms + 1, after.at_ms))
        return {before.due_ms} if before.due_ms is not None and before.due_ms <= after.at_ms else set()

    def _is_accounted_for(self, slot_ms, before, after):
        day, job = self._day, self._job
        win = day.first_win(job, slot_ms)
        if win is not None and win.at_ms <= after.at_ms:
            return True
        if not before.schedule[0] and slot_ms == before.due_ms:  # A one-off waits for pauses and other runs.
            return after.schedule != before.schedule or after.due_ms not in (None, slot_ms)
        if after.schedule != before.schedule and after.at_ms - slot_ms <= WRITE_DELAY_MS:
            return True
        if self._is_passed_by_rival(slot_ms, before, after):
            return True
        if is_skipped_by_pause(day, job, slot_ms, after.at_ms):
            return True
        return bool(blocking_attempts(day, job, slot_ms, slot_ms + before.schedule[0], after.at_ms))

    def _is_passed_by_rival(self, slot_ms, before, after):
        """Return whether an instance whose schedule lacks the slot has started or recorded a later one of its own."""
        day, job = self._day, self._job
        if _is_due(slot_ms, after) or any(one.began_ms <= after.at_ms <= one.ended_ms for one in day.overrides[job]):
            return False
        if after.request != "ClaimRequest" and (after.lost, after.skipped) == (before.lost, before.skipped):
            return False
        running = [one for one in day.holdings.get(job, ()) if one.since_ms <= after.at_ms and slot_ms <= one.until_ms]
        passers = {after.sender, self._starter_of_superseding_run(slot_ms, after)}
        is_rival = any(one.instance.name in passers and not one.definition.has_slot(slot_ms) for one in running)
        return is_rival and any(one.definition.has_slot(slot_ms) for one in running)

    def _starter_of_superseding_run(self, slot_ms, after):
        """Return the instance whose manual run has made the store refuse a slot as superseded, or None."""
        if not after.skipped or after.skipped[:2] != [slot_ms, "superseded"]:
            return None
        for claim in self._day.entries("claim", self._job):
            if claim.outcome == "won" and slot_ms < claim.slot_ms <= after.at_ms:
                return claim.instance if claim.reason == "manual" else None
        return None

    def _may_be_unlisted(self, slot_ms, before, after):
        if not before.schedule[0] and after.schedule != before.schedule:  # A one-off has got a new time.
            return True
        was_named = self._day.was_dropped(self._job, slot_ms, after.at_ms + RECORDING_MS)
        has_become_one_off = before.schedule[0] and not after.schedule[0]
        if has_become_one_off and _has_failed(slot_ms, before) and was_named:
            return True
        for call in self._day.entries("client", self._job):
            if call.name == after.sender and call.method == "dismiss" and call.slot_ms in (None, slot_ms):
                return True
            if call.name == after.sender and call.method == "dismiss_failures" and _has_failed(slot_ms, before):
                return True
            if call.name == after.sender and call.method == "purge" and _has_failed(slot_ms, before) and was_named:
                return True
        is_full = len(after.lost) >= MAX_IMPORTED_RANGES
        if is_full and was_named:
            return True
        tries = [one for one in self._day.entries("attempt", self._job) if work_of(one) == slot_ms]
        return any(self._day.work_done_ms(attempt) <= after.at_ms for attempt in tries)

    def _was_repaired(self, slot_ms, by_ms):
        reruns = [attempt for attempt in self._day.entries("attempt", self._job) if attempt.rerun_of_ms == slot_ms]
        return any(rerun.status == "success" and rerun.ended_ms <= by_ms for rerun in reruns)

    def _describe(self, slots_ms):
        others = f" (and {len(slots_ms) - 1} more, up to {max(slots_ms)})" if len(slots_ms) > 1 else ""
        return f"slot {min(slots_ms)}{others} of {self._job}"


def _has_failed(slot_ms, record):
    return any(first_ms <= slot_ms <= last_ms and reason in TRIED for first_ms, last_ms, reason, _ in record.lost)


def _is_due(slot_ms, record):
    """Return whether an instance that loads this record would still deal with the slot."""
    if record.due_ms is None or slot_ms < record.due_ms:
        return False
    return slot_ms == record.due_ms or Definition(*record.schedule).has_slot(slot_ms)
