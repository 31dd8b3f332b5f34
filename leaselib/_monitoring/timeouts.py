"""Derive from a run's times which of its attempts exceeded `max_runtime`. A hung handler stores no error."""

from datetime import datetime, timedelta

from leaselib._leases.views import Attempt, Run
from leaselib._monitoring.outcomes import Outcome, ending_of
from leaselib._monitoring.views import JobView
from leaselib._util.formatting import format_duration


def describe_timeouts(job: JobView, run: Run, now: datetime) -> list[str]:
    """Return a sentence for each attempt that is known to have run longer than the job's `max_runtime`."""
    sentences = []
    for attempt in run.attempts:
        limit_ms = _max_runtime_ms(job, attempt.runner)
        if limit_ms is None:
            continue
        alive_until, has_ended = _last_known_state(run, attempt, now)
        if (alive_until - attempt.started_at).total_seconds() * 1000 > limit_ms:
            sentence = f"Timeout: attempt {attempt.number} exceeded max_runtime ({format_duration(limit_ms / 1000)})."
            if not has_ended and _may_still_run(job, run, attempt):
                sentence += f" Its handler may still be running on {attempt.runner}, until that process restarts."
            sentences.append(sentence)
    return sentences


def _may_still_run(job: JobView, run: Run, attempt: Attempt) -> bool:
    """Return whether an attempt's process may be alive.

    Assume a restart if a later attempt has the same runner name, because a configured name survives a restart.
    """
    if any(later.number > attempt.number and later.runner == attempt.runner for later in run.attempts):
        return False
    return any(attempt.runner in definition.running_instances for definition in job.versions)


def _max_runtime_ms(job: JobView, runner: str) -> int | None:
    """Return the limit in the runner's own definition, or else in the one that is in effect."""
    if not job.versions:
        return None
    own = [definition for definition in job.versions if runner in definition.instances]
    definition = own[0] if own else job.versions[0]
    limit_ms = definition.options.get("max_runtime_ms")
    return limit_ms if isinstance(limit_ms, int) else None


def _last_known_state(run: Run, attempt: Attempt, now: datetime) -> tuple[datetime, bool]:
    """Return until when an attempt's handler ran, and whether it ended then.

    An attempt whose lease expired counts only until its last heartbeat, so that a crash does not pass for a timeout.
    """
    end = attempt.ended_at or now
    lease = timedelta(seconds=run.lease)
    if attempt.outcome == "expired":
        return end - lease, False  # The attempt counts as ended one lease after its last heartbeat.
    was_cancelled = attempt.outcome == "failed" and ending_of(run) is Outcome.CANCELLED
    may_not_have_returned = was_cancelled or attempt.outcome in (None, "interrupted")
    # In these cases, `end` is the present, or the time at which the store ended the run. If the lease was over by then,
    # the call may have stopped long before `end`, so judge by the lease.
    if may_not_have_returned and end >= run.lease_end:
        if run.released:
            return run.lease_end, True  # The runner ended the lease itself, to hand the run over.
        return run.lease_end - lease, False  # This is the time of the last heartbeat.
    return end, attempt.outcome is not None  # The runner has reported the outcome, or still holds the lease.
