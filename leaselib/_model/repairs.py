"""Which slots of a job need a rerun, and how the outcome of a rerun changes the job's record.

A slot *needs a rerun* if it is lost or one of the job's kept failures, and no run for it has succeeded. The record
lists exactly those slots, except between the end of a rerun and the update that records it. `review` computes that
update. An instance stores it, and whoever starts reruns or exports the job applies it to their own copy.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

from leaselib._model import lost_slots, rules, run_requests
from leaselib._model.metadata import LAST_REQUEST_KEY, REPAIRED
from leaselib._model.records import JobRecord, JobState, Record
from leaselib._model.requests import GetRun, ListRuns, Request
from leaselib._model.slots import schedule_of
from leaselib.schedules import At, Schedule

RunsResponse = Record | Sequence[Record] | None
"""The response to one of the requests from `reads`."""


class Review(NamedTuple):
    """A job with the outcomes of all its ended reruns recorded.

    Attributes:
        state: The job after `changes`. Each of its lost slots needs a rerun.
        failures: The kept failures, oldest run first.
        changes: What the stored record lacks.
    """

    state: JobState
    failures: list[Record]
    changes: dict[str, object]

    def failed_slots_ms(self, now_ms: int) -> list[int]:
        """Return the failed slots that need a rerun. The one that failed last comes last."""
        failures, missed_ms = self.failures, missed_last_slot_ms(self.state, now_ms)
        if isinstance(schedule_of(self.state), At):  # A one-off is one piece of work, so only its last try counts.
            failures = [run for run in failures if run == self.state.newest and missed_ms is None]
        slots_ms = [*(run.original_ms for run in failures), missed_ms]
        return [slot_ms for slot_ms in dict.fromkeys(reversed(slots_ms)) if slot_ms is not None][::-1]

    def needs(self, slot_ms: int, now_ms: int) -> bool:
        """Return whether a slot needs a rerun."""
        return lost_slots.is_lost(self.state, slot_ms) or slot_ms in self.failed_slots_ms(now_ms)

    def latest_slot_ms(self, now_ms: int) -> int | None:
        """Return the latest slot that needs a rerun, whether it failed or was lost."""
        return max([*self.failed_slots_ms(now_ms), *lost_slots.removable_ends_ms(self.state)], default=None)


def reads(state: JobState, searched_runs: int) -> list[Request[Any]]:
    """Return the requests for the runs that `review` needs: those of ended reruns, and the kept failures.

    A kept failure may belong to a slot that has succeeded: release 0.4 keeps repaired failures, and an operator can
    name any slot for a rerun, which may then fail. Only the history shows this, so `searched_runs` of it are read too.
    """
    slots_ms = {*dict(_ended_reruns_ms(state)), *state.facts.failure_slots}
    if state.newest is not None:
        slots_ms.discard(state.newest.slot_ms)
    requests: list[Request[Any]] = [GetRun(state.job, slot_ms) for slot_ms in sorted(slots_ms)]
    if state.facts.failure_slots and LAST_REQUEST_KEY in state.metadata:
        requests.append(ListRuns(state.job, searched_runs))
    return requests


def review(state: JobState, responses: Iterable[RunsResponse], custom: Schedule | None = None) -> Review:
    """Apply the outcomes of a job's ended reruns, given the responses to `reads`. An instance passes its schedule."""
    runs: dict[int, Record] = {}
    for response in (state.newest, *responses):
        runs.update((run.slot_ms, run) for run in ([response] if isinstance(response, Record) else response or ()))
    succeeded_ms = {run.original_ms for run in runs.values() if run.status == "success"}
    # If a rerun has been deleted, its outcome is unknown, so its slot stays listed.
    repaired_ms = {slot_ms for run_ms, slot_ms in _ended_reruns_ms(state) if {run_ms, slot_ms} & succeeded_ms}

    changes = lost_slots.remove(state, repaired_ms, custom)
    if (skip := state.facts.last_skip) is not None and skip.slot_ms in repaired_ms and skip.reason != REPAIRED:
        changes["skipped"] = list(skip._replace(reason=REPAIRED))
    changes |= _drop_failures(state, runs, succeeded_ms | repaired_ms)
    changes |= {key: None for key, request in run_requests.ended(state).items() if request.is_queued}

    after = state._replace(metadata=rules.update_metadata(JobRecord(metadata=state.metadata), changes).metadata)
    failures = [runs[slot_ms] for slot_ms in kept_failures_ms(after) if slot_ms in runs]
    return Review(after, failures, changes)


def cover(state: JobState, slot_ms: int) -> dict[str, object]:
    """Return the changes by which a success does the work of all earlier lost slots and queued reruns."""
    changes = lost_slots.remove_before(state.facts, slot_ms)
    for key, request in run_requests.queued(state, slot_ms).items():
        if (request.rerun_of_ms or 0) < slot_ms:
            changes[key] = request._replace(slot_ms=slot_ms).to_json()  # `review` records the repair.
    return changes


def _ended_reruns_ms(state: JobState) -> list[tuple[int, int]]:
    """Return the slot of each ended request's run, with the slot that it was to repair."""
    ended = run_requests.ended(state).values()
    return [(one.slot_ms, one.rerun_of_ms) for one in ended if one.slot_ms is not None and one.rerun_of_ms is not None]


def _drop_failures(state: JobState, runs: dict[int, Record], succeeded_ms: set[int]) -> dict[str, object]:
    """Return the changes that stop keeping the failures of slots that have succeeded, and redundant failed reruns."""
    listed_ms = state.facts.failure_slots
    originals_ms = {slot_ms: runs[slot_ms].original_ms if slot_ms in runs else slot_ms for slot_ms in listed_ms}
    open_ms = [slot_ms for slot_ms in listed_ms if originals_ms[slot_ms] not in succeeded_ms]

    # The list is short, so failed reruns of listed slots make room on it. The last one stays: it explains the
    # failed state, and shows where a bulk rerun continues.
    last_rerun_ms = max((slot_ms for slot_ms in open_ms if originals_ms[slot_ms] != slot_ms), default=None)
    kept_ms: list[int] = []
    for slot_ms in open_ms:
        original_ms = originals_ms[slot_ms]
        is_listed = any(originals_ms[other_ms] == original_ms for other_ms in kept_ms if other_ms in runs)
        is_redundant = original_ms != slot_ms and (is_listed or lost_slots.is_lost(state, original_ms))
        if slot_ms == last_rerun_ms or not is_redundant:
            kept_ms.append(slot_ms)
    if kept_ms == listed_ms:
        return {}

    changes: dict[str, object] = {"failures": kept_ms or None}
    last_original_ms = originals_ms[listed_ms[-1]]
    if last_original_ms in succeeded_ms and all(originals_ms[slot_ms] < last_original_ms for slot_ms in kept_ms):
        changes["failed"] = None  # The last failure's slot has succeeded, and no later slot is still failed.
    return changes


def kept_failures_ms(state: JobState) -> list[int]:
    """Return the slots of the unsuccessful runs that the record keeps, oldest first."""
    if state.newest is not None and has_unrecorded_failure(state):
        return [*state.facts.failure_slots, state.newest.slot_ms]
    return state.facts.failure_slots


def has_unrecorded_failure(state: JobState) -> bool:
    """Return whether the newest run failed under a release that did not record outcomes. Registration adds it."""
    newest = state.newest
    if newest is None or state.facts.is_defined or newest.rerun_of_ms is not None:
        return False
    return newest.status in ("failed", "interrupted") and newest.slot_ms not in state.facts.failure_slots


def missed_last_slot_ms(state: JobState, now_ms: int) -> int | None:
    """Return the last slot of a schedule, such as a one-off, if it can no longer start and no run has followed it."""
    facts = state.facts
    skip, schedule = facts.last_skip, schedule_of(state)
    if skip is not None and skip.reason == "missed" and facts.due_ms is None:
        slot_ms = skip.slot_ms
    elif facts.is_stored or facts.has_deleted_runs:  # Its run may have been deleted.
        return None
    elif isinstance(schedule, At) and now_ms > schedule.slot_ms + (facts.overdue_after_ms or 0):
        slot_ms = schedule.slot_ms  # It was in the past when the job was first registered, so it is not listed as lost.
    else:
        return None
    return slot_ms if state.newest is None or state.newest.slot_ms < slot_ms else None
