"""The life of a run request. Callers, instances, monitoring and exports all use this reading.

| stage | meaning | what ends it |
| --- | --- | --- |
| pending | It can start a run. | A claim writes the run's slot into it, or its deadline passes. |
| started | Its run is unfinished. | The run ends. |
| ended | The lost list may not reflect the outcome yet. | An instance updates the list and deletes the request. |

A caller who waits for the start deletes its own request, or leaves it to the instances with `followed`.
"""

from __future__ import annotations

from leaselib._model import lost_slots
from leaselib._model.metadata import QUEUED_DEADLINE_MS, REQUEST_KEY_PREFIX, RunRequest
from leaselib._model.records import JobState


def pending(state: JobState, now_ms: int) -> dict[str, RunRequest]:
    """Return the requests that can still start a run, by ID, in the order in which they start."""
    requests = sorted(state.facts.run_requests.items(), key=lambda item: item[1].deadline_ms)
    return {request_id: request for request_id, request in requests if request.is_pending(now_ms)}


def ended(state: JobState) -> dict[str, RunRequest]:
    """Return the requests whose runs have ended, by metadata key."""
    return {
        REQUEST_KEY_PREFIX + request_id: request
        for request_id, request in state.facts.run_requests.items()
        if request.slot_ms is not None and all(run.slot_ms != request.slot_ms for run in state.unfinished)
    }


def has_pending_rerun(state: JobState, slot_ms: int, now_ms: int) -> bool:
    """Return whether a rerun of a slot is queued, or a caller is waiting for its start."""
    return any(request.rerun_of_ms == slot_ms for request in pending(state, now_ms).values())


def repeats_lost_slot(state: JobState, request: RunRequest) -> bool:
    """Return whether the success of a request's run takes a slot off the lost list."""
    return request.rerun_of_ms is not None and lost_slots.is_lost(state, request.rerun_of_ms)


def followed(slot_ms: int, rerun_of_ms: int | None) -> list[int | None]:
    """Return the stored form of a started request whose outcome the instances will read."""
    return RunRequest(QUEUED_DEADLINE_MS, slot_ms, rerun_of_ms).to_json()
