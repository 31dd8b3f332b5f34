"""Explain what will happen to the runs that a shutdown leaves unfinished."""

from leaselib._engine.core import ActiveAttempt
from leaselib._util import clock


def describe_running_handler(attempt: ActiveAttempt) -> str:
    record, max_attempts = attempt.record, attempt.job.options.max_attempts
    if attempt.abort.hung:
        return f"{_subject(attempt)} is hung, so the shutdown did not wait for it."
    attempts_used = record.attempt - record.handovers
    if attempts_used >= max_attempts or attempt.abort.cancel_message is not None:
        outlook = "It will not start again unless you rerun it"
    else:
        outlook = (
            f"It can start again when its lease of {record.lease_ms / 1000:g} s expires, unless the job's next run "
            "starts first"
        )
    return (
        f"{_subject(attempt)} is still running after the stop timeout. If this process exits, the run is cut off, "
        f"and has then used {attempts_used} of its max_attempts={max_attempts}. {outlook}. A web server also "
        "stops its workers routinely, as with --max-requests. Run long jobs in a dedicated worker, raise "
        "stop_timeout, or call ctx.checkpoint() and ctx.check() regularly so that the run is handed over."
    )


def describe_unconfirmed_outcome(attempt: ActiveAttempt) -> str:
    return (
        f"{_subject(attempt)} has ended, but the store did not confirm its outcome before the shutdown, so finished "
        "work may be repeated. If the store was shut down too, make this process stop first, with After= in systemd "
        "or depends_on in Compose."
    )


def _subject(attempt: ActiveAttempt) -> str:
    return f"The handler of job {attempt.record.job!r} (slot {clock.from_ms(attempt.record.slot_ms)})"
