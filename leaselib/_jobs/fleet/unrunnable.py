"""Decide whether to show the note that an instance cannot run a stored job. It is the metadata key `unrunnable`.

An instance that can run the job removes the note. But the note has no time, and during a deploy an old instance can
write it again after a new one has started the job. So once a job has run, the note counts only while work is waiting.
"""

from leaselib._jobs.one_offs import run_requests
from leaselib._leases.records import JobState
from leaselib._leases.rules import MIN_TIME_MS

PICKUP_MS = 10_000
"""How long the instances get to notice a new run request."""


def current_unrunnable_cause(state: JobState, now_ms: int, requested_ms: int = MIN_TIME_MS) -> str | None:
    """Return why an instance cannot start a job's waiting work, or None.

    `requested_ms` is when the job's run requests were first queued, if known. They count as waiting after `PICKUP_MS`.
    """
    facts = state.facts
    cause = facts.unrunnable_cause
    if cause is None or state.newest is None:
        return cause
    if any(run.live(now_ms) for run in state.unfinished):
        return None
    slot_waits = facts.due_ms is not None and facts.due_ms <= now_ms
    request_waits = bool(run_requests.pending(state, now_ms)) and now_ms > requested_ms + PICKUP_MS
    return cause if slot_waits or request_waits or state.unfinished else None
