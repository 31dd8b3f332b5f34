"""The stages of a run request. Callers, instances, monitoring and exports all use this reading.

| stage | meaning | what ends it |
| --- | --- | --- |
| pending | It can start a run. | A claim writes the run's slot into it, or its deadline passes. |
| started | Its run is unfinished. | The run ends. |
| ended | The record may not reflect the outcome yet. | An instance stores `repairs.review`, which deletes it. |

A request whose caller waits for the start belongs to that caller, who then replaces it with `after_caller_left`.
"""

from __future__ import annotations

from leaselib._model.metadata import QUEUED_DEADLINE_MS, REQUEST_KEY_PREFIX, RunRequest
from leaselib._model.records import JobState


def pending(state: JobState, now_ms: int) -> dict[str, RunRequest]:
    """Return the requests that can still start a run, by ID: those of waiting callers, then the oldest slot first."""
    requests = [item for item in state.facts.run_requests.items() if item[1].is_pending(now_ms)]
    return dict(sorted(requests, key=lambda item: _rank(item[1])))


def _rank(request: RunRequest) -> tuple[bool, int]:
    return request.is_queued, (request.rerun_of_ms or 0) if request.is_queued else request.deadline_ms


def queued(state: JobState, now_ms: int) -> dict[str, RunRequest]:
    """Return the pending requests for which no caller waits, by metadata key, in the order in which they start."""
    return {REQUEST_KEY_PREFIX + key: request for key, request in pending(state, now_ms).items() if request.is_queued}


def ended(state: JobState) -> dict[str, RunRequest]:
    """Return the requests whose runs have ended, by metadata key."""
    return {
        REQUEST_KEY_PREFIX + request_id: request
        for request_id, request in state.facts.run_requests.items()
        if request.slot_ms is not None and all(run.slot_ms != request.slot_ms for run in state.unfinished)
    }


def slots_being_rerun(state: JobState, now_ms: int) -> set[int]:
    """Return the slots that have a pending or a started rerun."""
    slots_ms = [request.rerun_of_ms for request in pending(state, now_ms).values()]
    for run in state.unfinished:  # An extra run that serves a request does not name the slot itself.
        served = (request for request in state.facts.run_requests.values() if request.slot_ms == run.slot_ms)
        slots_ms += [run.rerun_of_ms, *(request.rerun_of_ms for request in served)]
    return {slot_ms for slot_ms in slots_ms if slot_ms is not None}


def after_caller_left(slot_ms: int | None, rerun_of_ms: int | None) -> list[int | None] | None:
    """Return what replaces a request that its caller no longer needs. Only a rerun that has started must stay."""
    if slot_ms is None or rerun_of_ms is None:
        return None
    return RunRequest(QUEUED_DEADLINE_MS, slot_ms, rerun_of_ms).to_json()
