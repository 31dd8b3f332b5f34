"""Read the run requests in a job's record.

A *manual run* is a rerun or an extra run. A *run request* asks the instances to start one, because the caller may not
have the job's code. There are two kinds of request:

- The caller of `run_now` or `rerun` waits for the start. Its request has a deadline, and the caller normally
  removes it.
- A *queued* request is a rerun for which nobody waits, as in a repair. It has no deadline, and an instance removes it.

A request passes through three stages:

| stage | meaning | what ends it |
| --- | --- | --- |
| pending | No run has started for it. | A claim writes the slot of the new run into it, or its deadline passes. |
| started | Its run is unfinished. | The run ends. |
| ended | Its run has ended. | The outcome is recorded, and the request is removed. |

Until that last step, the original slot of a successful rerun may still be listed as missing.

A caller can also force the takeover of a dead run. Instances sometimes leave such a run for a future slot to replace,
but not while a request is waiting (see `has_waiting_request`). So the caller adds a request. To keep that request from
starting a new run as well, the caller writes the dead run's slot into it, which makes it count as started.
"""

from leaselib._leases.metadata import (
    QUEUED_DEADLINE_MS,
    REPETITION_ID_PREFIX,
    REQUEST_KEY_PREFIX,
    SINGLE_CALL_ID_PREFIX,
    RunRequest,
)
from leaselib._leases.records import JobState


def pending(state: JobState, now_ms: int) -> dict[str, RunRequest]:
    """Return the pending requests by ID, in the order in which they start."""
    requests = [(key, request) for key, request in state.facts.run_requests.items() if request.is_pending(now_ms)]
    return dict(sorted(requests, key=lambda item: _start_order(item[1])))


def _start_order(request: RunRequest) -> tuple[int, int]:
    """Put the requests of waiting callers first, by deadline, and then the queued ones, oldest slot first."""
    if request.is_queued:
        return 1, request.rerun_of_ms or 0
    return 0, request.deadline_ms


def queued(state: JobState, now_ms: int) -> dict[str, RunRequest]:
    """Return the pending requests of the queued kind by metadata key, in the order in which they start."""
    return {REQUEST_KEY_PREFIX + key: request for key, request in pending(state, now_ms).items() if request.is_queued}


def has_waiting_request(state: JobState, now_ms: int, *, is_paused: bool) -> bool:
    """Return whether a request waits. If so, the planner takes a dead run over instead of leaving it to a future slot.

    - A queued rerun counts if it is pending and the job is not paused.
    - A caller's request counts until its deadline. It counts even if it has started, because a started request is how a
      caller asks for a takeover without a new run.
    """
    for request in state.facts.run_requests.values():
        if request.is_queued:
            if request.is_pending(now_ms) and not is_paused:
                return True
        elif now_ms <= request.deadline_ms:
            return True
    return False


def ended(state: JobState) -> dict[str, RunRequest]:
    """Return the requests whose runs have ended, by metadata key."""
    found = {}
    for request_id, request in state.facts.run_requests.items():
        if request.slot_ms is None:
            continue  # It has not started.
        if all(run.slot_ms != request.slot_ms for run in state.unfinished):
            found[REQUEST_KEY_PREFIX + request_id] = request
    return found


def slots_being_rerun(state: JobState, now_ms: int) -> set[int]:
    """Return the slots that have a pending or a started rerun."""
    slots = [request.rerun_of_ms for request in pending(state, now_ms).values()]
    for run in state.unfinished:
        slots.append(run.rerun_of_ms)
        # A job with `covers_missed` is repaired by an extra run. Only its request says which slot that is for.
        for request in state.facts.run_requests.values():
            if request.slot_ms == run.slot_ms:
                slots.append(request.rerun_of_ms)
    return {slot_ms for slot_ms in slots if slot_ms is not None}


def single_call_slots(state: JobState) -> list[int]:
    """Return the original slot of each request for a *single call*.

    All calls of a function without `ctx` are alike, so a repair requests a single rerun for all its missing slots. The
    prefix of its ID is all that distinguishes such a request from that of an ordinary rerun.
    """
    slots = []
    for request_id, request in state.facts.run_requests.items():
        if request_id.startswith(SINGLE_CALL_ID_PREFIX) and request.rerun_of_ms:
            slots.append(request.rerun_of_ms)
    return slots


def after_caller_left(slot_ms: int | None, rerun_of_ms: int | None) -> RunRequest | None:
    """Return what replaces a request once its caller has stopped waiting, or None to remove it.

    The request of a rerun that has started becomes a queued one, so that an instance records its outcome.
    """
    if slot_ms is None or rerun_of_ms is None:
        return None
    return RunRequest(QUEUED_DEADLINE_MS, slot_ms, rerun_of_ms)


def as_served(request_id: str, request: RunRequest, *, covers_missed: bool) -> RunRequest:
    """Return a request in the form in which an instance runs it.

    For a job with `covers_missed`, a rerun becomes an extra run, because any new success makes up for the missing work.

    A *repetition* is a request to rerun a slot that has already succeeded. It repairs nothing, so it keeps its slot.
    """
    is_repetition = request_id.startswith(REPETITION_ID_PREFIX)
    if covers_missed and not is_repetition:
        return request._replace(rerun_of_ms=None)
    return request
