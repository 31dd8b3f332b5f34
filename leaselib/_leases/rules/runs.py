"""The rules for a run that has started: heartbeat, finish, release and cancel, and when it was running.

An unfinished run is *live* until its lease expires or is released, and is then *dead*. A claim can take a dead run
over, or *close* it, which ends the run without another attempt.

Until that happens, the runner can still renew an expired lease, which makes the run live again. A *lapse* is the time
from a lease's expiry until the same attempt renews or releases it. For example, suppose that a lease expires at 09:00
while its runner is frozen. If the store accepts that runner's next heartbeat at 09:02, the lapse is those two minutes.
"""

from typing import NamedTuple

from leaselib._leases.enums import FinishStatus, Status
from leaselib._leases.records import PastAttempt, RunRecord, truncate_error
from leaselib._leases.rules.limits import MAX_PAST_ATTEMPTS, horizon_ms


class RunUpdate(NamedTuple):
    """Whether a request is accepted, and the record to write. A resent request is accepted without a write."""

    accepted: bool
    record: RunRecord | None = None


REFUSED = RunUpdate(accepted=False)


def holds(run: RunRecord, token: str) -> bool:
    """Return whether the attempt with this token holds the run. It does so even if its lease has expired."""
    return run.token == token and run.status == "running" and not run.released


def has_attempts_left(run: RunRecord, max_attempts: int) -> bool:
    """Return whether a dead run may be taken over (rule 3). Hand-overs do not count."""
    return run.released or run.attempt - run.handovers < max_attempts


def note_lapse(run: RunRecord, now_ms: int) -> RunRecord:
    """Return the run with a lapse recorded if its lease has expired. Call this before renewing or releasing it.

    A lapse is recorded by moving `started_ms` to now, so that the run does not seem to have held its lease throughout.
    To preserve the attempt's real start, its first lapse also adds the expired lease to `past`, the earlier leases.
    """
    if run.live(now_ms):
        return run
    return run._replace(started_ms=now_ms, past=run.past if run.has_lapsed else extended_past(run))


def extended_past(run: RunRecord) -> tuple[PastAttempt, ...]:
    """Return the run's `past`, followed by the lease that has just been found expired or released."""
    ended = PastAttempt(
        number=run.attempt,
        runner=run.runner,
        started_ms=run.started_ms,
        ended_ms=run.lease_end_ms,
        outcome="handed-over" if run.released else "expired",
    )
    return (*run.past, ended)[-MAX_PAST_ATTEMPTS:]


def heartbeat(
    run: RunRecord | None, token: str, lease_ms: int, checkpoint: str | None, now_ms: int
) -> RunRecord | None:
    """Return the run with its lease renewed, or None if the heartbeat is refused (rule 2)."""
    if run is None or not holds(run, token):
        return None
    if checkpoint is None:
        checkpoint = run.checkpoint
    return note_lapse(run, now_ms)._replace(lease_ms=lease_ms, lease_end_ms=now_ms + lease_ms, checkpoint=checkpoint)


def finish(
    run: RunRecord | None, token: str, status: FinishStatus, error: str | None, now_ms: int, payload: str | None = None
) -> RunUpdate:
    """End a run with the outcome that its runner reports (rule 4)."""
    if run is None or run.token != token:
        return REFUSED
    if not holds(run, token):
        is_resend = run.status == status
        return RunUpdate(accepted=is_resend)
    if error is not None:
        error = truncate_error(error)
    return RunUpdate(accepted=True, record=end_run(run, status, now_ms, error, payload))


def release(run: RunRecord | None, token: str, checkpoint: str | None, now_ms: int) -> RunUpdate:
    """End the lease now to hand the run over (rule 4). A cancelled run fails instead."""
    if run is None or run.token != token:
        return REFUSED
    if not holds(run, token):
        # A resent release is accepted even if a newer run has interrupted this one in the meantime.
        return RunUpdate(accepted=run.released)
    if run.cancel_request is not None:
        return RunUpdate(accepted=True, record=end_run(run, "failed", now_ms, run.cancel_request))
    if checkpoint is None:
        checkpoint = run.checkpoint
    run = note_lapse(run, now_ms)
    released = run._replace(released=True, lease_end_ms=now_ms, handovers=run.handovers + 1, checkpoint=checkpoint)
    return RunUpdate(accepted=True, record=released)


def cancel(run: RunRecord | None, error: str, now_ms: int) -> RunUpdate:
    """Store a cancel request for the runner's next heartbeat. A run without a live lease fails immediately."""
    if run is None or run.status != "running":
        return REFUSED
    error = truncate_error(error)
    if run.live(now_ms):
        return RunUpdate(accepted=True, record=run._replace(error=error))
    return RunUpdate(accepted=True, record=end_run(run, "failed", now_ms, error))


def end_run(run: RunRecord, status: Status, now_ms: int, error: str | None, payload: str | None = None) -> RunRecord:
    """Return the run in a final status. The payload replaces the checkpoint, which no attempt needs any more."""
    return run._replace(status=status, ended_ms=now_ms, error=error, checkpoint=payload)


def close_dead_run(run: RunRecord, now_ms: int, cause: str) -> RunRecord:
    """End a run without a live lease: as failed if it was cancelled, otherwise as interrupted by `cause`."""
    if run.cancel_request is not None:
        return end_run(run, "failed", now_ms, run.cancel_request)
    return end_run(run, "interrupted", now_ms, cause)


def first_start_ms(run: RunRecord) -> int:
    """Return when the earliest attempt on record started."""
    return run.past[0].started_ms if run.past else run.started_ms


def lapsed_times(run: RunRecord, now_ms: int) -> range:
    """Return the period in which an unsettled slot counts as lost because of this run's lapse, and not as an overlap.

    The period lasts from just after the run's slot until the last lapse of its latest attempt ended. It thus includes
    the time before the lapse, but a slot that was refused as an overlap during that time is already settled.
    """
    # `started_ms` is the end of the lapse. Ignore it if it is in the future, as after the store's clock was set back.
    if run.has_lapsed and run.started_ms <= horizon_ms(now_ms):
        return range(run.slot_ms + 1, run.started_ms + 1)
    return range(0)


def running_times(run: RunRecord, now_ms: int) -> list[range]:
    """Return the periods in which an unfinished run is known to have had a lease. Omit times up to the run's slot."""
    if run.live(now_ms):
        last_alive_ms = now_ms
    elif run.released:
        last_alive_ms = run.lease_end_ms
    else:
        last_alive_ms = run.last_heartbeat_ms
    attempts = [*((past.started_ms, past.ended_ms) for past in run.past), (run.started_ms, last_alive_ms)]
    return [range(max(started_ms, run.slot_ms) + 1, ended_ms + 1) for started_ms, ended_ms in attempts]
