"""Find the gaps in a job's history: the slots for which it has no run to show.

The job's record has the ranges that are listed as missing. Skipped slots are not stored one by one, so they are derived
by comparing the schedule with the runs. That is valid only where no run has been deleted. Trimming deletes old runs,
but spares some, such as the last success and the failures that the record names. The deleted runs after such a *spared*
run must not be mistaken for gaps.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence

from leaselib._jobs.definitions import registry
from leaselib._jobs.definitions.slots import schedule_of
from leaselib._jobs.missing import doubt
from leaselib._jobs.missing.settling import Skipped, give_reasons
from leaselib._jobs.missing.unsettled import first_unsettled_ms
from leaselib._leases.enums import SkipReason
from leaselib._leases.metadata import MissingRange
from leaselib._leases.records import IMPORT_RUNNER, JobState
from leaselib._leases.rules import MAX_KEPT_FAILURES
from leaselib._leases.views import Attempt, Run
from leaselib._monitoring.outcomes import Gap, GapKind
from leaselib._util.clock import from_ms, to_ms
from leaselib.schedules import At, Schedule

_NOT_A_GAP = None
"""`give_reasons` gives each slot the reason of a period that contains it, and omits the slots that get this value."""
_UNLISTED_SPARED_RUNS = 2
"""How many spared runs to allow for, besides those that the job's record names.

One is the last success. The other is a failed run that has just dropped out of the record's `failures`, and has not
been trimmed yet.
"""
CONTEXT_RUNS = MAX_KEPT_FAILURES + _UNLISTED_SPARED_RUNS + 1
"""How many more runs than it shows a caller reads, so that `find_gaps` covers all those shown.

The first two terms count the runs that may have been spared, which `_complete_since_ms` disregards. One more run is
needed to mark the start of the complete history.
"""


def find_gaps(state: JobState, runs: Sequence[Run], now_ms: int) -> list[Gap]:
    """Return all ranges that are missing or in doubt, and the other gaps after the oldest of `runs`, newest first.

    `runs` must be the job's most recent runs. The other gaps are derived from the current schedule, so none are found
    before a schedule change, or if the schedule is custom. They omit slots that were rerun successfully.
    """
    gaps = []
    for missing in state.facts.missing_ranges:
        if state.facts.is_copy(missing):
            continue  # The history still has its runs.
        kind: GapKind = "failed" if missing.has_run else "lost"
        gaps.append(_gap(missing, kind, missing.reason))
    run_slots = {to_ms(run.slot) for run in runs}
    for span in doubt.past_slots(state, now_ms):
        if span.slot_count > 1 or span.first_ms not in run_slots:
            gaps.append(_gap(span, "doubt"))
    schedule = schedule_of(state)
    if schedule is not None:
        gaps += _unlisted_gaps(state, schedule, sorted(runs, key=lambda run: run.slot), now_ms)
    return sorted(gaps, reverse=True)


def _unlisted_gaps(state: JobState, schedule: Schedule, runs: list[Run], now_ms: int) -> Iterator[Gap]:
    """Yield the slots after each of the runs, given oldest first, that have no run and are not listed as missing."""
    since_ms = _derivable_since_ms(state, runs)
    if since_ms is None:
        return
    end_ms = _settled_before_ms(state, schedule, now_ms)

    listed = [range(missing.first_ms, missing.last_ms + 1) for missing in state.facts.missing_ranges]
    listed += doubt.times_in_doubt(state)
    repaired_slots = _repaired_slots(runs)
    is_exclusive = registry.overlap_of(state.metadata) != "allow"
    following_slots = [to_ms(run.slot) for run in runs[1:]] + [end_ms]
    for run, following_ms in zip(runs, following_slots, strict=True):
        first_ms = schedule.next_ms(max(to_ms(run.slot), since_ms - 1))
        before_ms = min(following_ms, end_ms)
        if first_ms is None or first_ms >= before_ms:
            continue  # No slot lies between this run and the next.

        # The first period that contains a slot gives it its reason. `find_gaps` adds the missing ranges itself.
        periods: list[tuple[range, SkipReason | None]] = [(times, _NOT_A_GAP) for times in listed]
        start, stop = bisect_left(repaired_slots, first_ms), bisect_left(repaired_slots, before_ms)
        for slot_ms in repaired_slots[start:stop]:
            periods.append((range(slot_ms, slot_ms + 1), _NOT_A_GAP))
        if is_exclusive:
            for attempt in run.attempts:
                periods.append((_times_of(attempt, now_ms), "overlap"))

        for span in give_reasons(schedule, first_ms, before_ms - 1, periods):
            yield _gap(span, "overlap", "overlap") if span.reason == "overlap" else _gap(span, "skipped")


def _derivable_since_ms(state: JobState, runs: list[Run]) -> int | None:
    """Return the time from which the history is complete and the current schedule applies, or None if it is unknown."""
    since_ms = _complete_since_ms(state, runs)
    if since_ms is None:
        return None
    for run in runs:
        if run.runner == IMPORT_RUNNER:  # An export omits most runs.
            since_ms = max(since_ms, to_ms(run.slot))

    # Before each of these times, the job may have had another schedule.
    facts = state.facts
    since_ms = max(since_ms, facts.changed_ms or 0)
    if facts.is_stored:
        since_ms = max(since_ms, facts.since_ms or 0)
    if facts.override is not None:
        since_ms = max(since_ms, facts.override.since_ms)
    return since_ms


def _settled_before_ms(state: JobState, schedule: Schedule, now_ms: int) -> int:
    """Return the time before which a slot without a run is a gap. A slot that is not settled may still run."""
    end_ms = now_ms + 1
    if state.facts.own_pause(now_ms) is not None and not isinstance(schedule, At):
        return end_ms  # The job's own pause skips each slot as it passes. A one-off instead waits for the pause's end.
    return min(end_ms, first_unsettled_ms(state, schedule, now_ms) or end_ms)


def _repaired_slots(runs: list[Run]) -> list[int]:
    """Return the slots that these runs have rerun successfully, in ascending order."""
    slots = []
    for run in runs:
        if run.rerun_of is not None and run.status == "success":
            slots.append(to_ms(run.rerun_of))
    return sorted(slots)


def _gap(span: MissingRange | Skipped, kind: GapKind, reason: str = "") -> Gap:
    return Gap(from_ms(span.first_ms), from_ms(span.last_ms), span.slot_count, kind, reason)


def _times_of(attempt: Attempt, now_ms: int) -> range:
    end_ms = now_ms if attempt.ended_at is None else to_ms(attempt.ended_at)
    return range(to_ms(attempt.started_at), end_ms + 1)


def _complete_since_ms(state: JobState, runs: list[Run]) -> int | None:
    """Return the slot after which no run has been deleted, or None if that is not known of any of these runs."""
    slots = [to_ms(run.slot) for run in runs]
    if state.facts.has_deleted_runs:
        # Disregard each run that trimming may have spared, because the runs after it may have been deleted.
        spared_slots = set(state.facts.failure_slots)
        spared_slots.update(run.slot_ms for run in state.unfinished)
        # A repair or dismissal removes failures from the record, but their runs stay until they are trimmed.
        spared_slots.update(to_ms(run.slot) for run in runs if run.status != "success")
        slots = [slot_ms for slot_ms in slots if slot_ms not in spared_slots]
        slots = slots[_UNLISTED_SPARED_RUNS:]  # Allow for spared runs that the record does not name.
    return min(slots, default=None)
