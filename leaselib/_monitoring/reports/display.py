"""Derived states and labels that the CLI and the dashboard share."""

import sys
from collections.abc import Iterable
from datetime import datetime
from typing import Literal

from leaselib._jobs.missing.doubt import RUN_ERROR
from leaselib._jobs.wording.missing_work import NOTHING_TO_REPAIR
from leaselib._leases.metadata import LOST_REASONS, format_skip_count
from leaselib._leases.rules import MAX_KEPT_FAILURES
from leaselib._leases.views import Attempt, Run, Skip
from leaselib._monitoring.failed_slots import MissingSummary
from leaselib._monitoring.failures import INTERRUPTIONS
from leaselib._monitoring.outcomes import Gap, Outcome, ending_of, explain_skip, verdict_on
from leaselib._monitoring.rerun_advice import RerunAdvice, next_success_is_enough
from leaselib._monitoring.views import JobView, LostSlotsView, ProgressView
from leaselib._util.formatting import format_duration, format_time
from leaselib.stores import ERROR, OK, WARNING, WORST_FIRST, Finding

LeaseState = Literal["live", "expired", "released"]

CANCEL_WARNING = (
    "A function that does not call ctx.check() or ctx.sleep() keeps running, and may still do the work. If it hangs, "
    "restart its instance. A repair leaves cancelled work out. If you still need it, rerun it once the call has ended."
)
PURGE_WARNING = (
    "Without its last success, the job's next run finds no ctx.previous, so an incremental job starts as if it were "
    "new, and may repeat or skip work."
)
LEFT_TO_NEXT_SUCCESS = "the next success does this work"
LEFT_OUT = {
    "cancelled": "work whose last run or rerun was cancelled. To run it anyway, name its slot",
    "hung": "work that a hung call may still do. Restart that instance, or name the slot to run it anyway",
    "doubt": "work that is in doubt. Release or drop it in its review",
    "older": f"any failures before the kept ones, of which there are up to {MAX_KEPT_FAILURES}. Rerun those by slot",
    "schedule": (
        "some slots cannot be determined, because the schedule is unknown, custom or has changed. They stay listed as "
        "lost. After an import, start the application and repeat the action"
    ),
}
"""Why a repair leaves out a job, or some of its slots."""
FINDING_LABELS = {ERROR: "error", WARNING: "warning", OK: "ok"}


def last_progress(run: Run) -> ProgressView | None:
    """Return the progress that is stored with a finished run, unless it is missing or malformed."""
    match run.progress:  # The stored form is [done, total, text, time of the report].
        case [int() | float() as done, int() | float() | None as total, str(text), _]:
            if all(abs(amount) <= sys.float_info.max for amount in (done, total or 0)):  # Finite, and fits a float.
                return ProgressView(done=done, total=total, text=text, at=run.ended_at or run.started_at)
    return None


def lease_state(run: Run, now: datetime) -> LeaseState | None:
    """Return the state of the run's lease, or None if the run has finished."""
    if run.status != "running":
        return None
    if run.released:
        return "released"
    return "live" if run.lease_end > now else "expired"


def lease_left_s(run: Run, now: datetime) -> float:
    """Return the seconds until the lease ends, or a negative number if it has ended."""
    return (run.lease_end - now).total_seconds()


def age_s(run: Run, now: datetime) -> float:
    """Return the seconds since the run finished or, if it is unfinished, since its latest attempt started."""
    return (now - (run.ended_at or run.started_at)).total_seconds()


def current_runs(job: JobView) -> dict[datetime, Run]:
    """Return the job's latest run followed by its other unfinished runs, by slot."""
    return {run.slot: run for run in (job.last, *job.unfinished) if run is not None}


def worst_first(findings: Iterable[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda finding: WORST_FIRST.index(finding.level))


def format_state(run: Run, now: datetime) -> str:
    """Describe a run's state. Omit a live lease's remaining time, which users would mistake for the time to finish."""
    lease = lease_state(run, now)
    if lease is None:
        return ending_of(run)
    if lease == "live":
        return f"running for {format_duration(age_s(run, now))}"
    return f"{lease} {format_duration(-lease_left_s(run, now))} ago"


def describe_error(run: Run) -> str:
    """Return a run's error, or an empty string. An interrupted run stores only a code, which this explains."""
    error = run.error or ""
    if error == RUN_ERROR:  # The stored text names a restore, but a loss of data leaves the same text.
        return "interrupted by a loss of data or a restore, so its outcome is unknown"
    return INTERRUPTIONS.get(error, error) if run.status == "interrupted" else error


def is_being_cancelled(run: Run) -> bool:
    """Return whether a cancelled run has yet to stop. Only a cancellation sets `error` on an unfinished run."""
    return run.status == "running" and bool(run.error)


def format_skip(skip: Skip, now: datetime) -> str:
    return f"skipped slot {format_time(skip.slot, now)}: {explain_skip(skip.reason, skip.count)}"


def last_harmless_skip(job: JobView) -> Skip | None:
    """Return `job.skipped`, the latest slot that got no run, unless that slot was lost.

    Lost slots are shown from `job.lost` instead, because `job.skipped` can name a slot that is no longer missing.
    """
    return None if job.skipped is None or job.skipped.reason in LOST_REASONS else job.skipped


def format_lost(lost: LostSlotsView, job: JobView, now: datetime) -> str:
    return format_gap(Gap(lost.first, lost.last, lost.count, "lost", lost.reason), job, now)


def format_gap(gap: Gap, job: JobView, now: datetime) -> str:
    outcome, why, _ = verdict_on(gap, job)
    slots = format_slots(gap.first, gap.last, gap.slot_count, now)
    return f"{slots} {outcome}: {why}" if outcome is Outcome.IN_DOUBT else f"{outcome} {slots}: {why}"


def format_slots(first: datetime, last: datetime, count: int, now: datetime) -> str:
    if count == 1:
        return f"slot {format_time(first, now)}"
    return f"{format_slot_count(count)} from {format_time(first, now)} to {format_time(last, now)}"


def format_slot_count(count: int, noun: str = "slot") -> str:
    """Return a number of slots with its noun, such as `1 slot` or `1,000+ slots`."""
    return f"1 {noun}" if count == 1 else f"{format_skip_count(count)} {noun}s"


def describe_tries(tries: Iterable[tuple[int | None, int | None]]) -> str:
    """Describe jobs that wait for another try, given the `next_try` and `max_tries` of each."""
    (number, limit), *others = set(tries)
    return "waiting for another try" if others else f"waiting for try {number} of {limit}"


def describe_started_tries(started: int, total: int) -> str:
    text = f"Moved the next try of {pluralize(started, 'job')} to now."
    if started:
        text += " If a job is paused, it starts when its pause ends."
    if started < total:
        text += f" {total - started:,} not moved: due already, or paused with a limit such as max_late."
    return text


def describe_deleted_tries(deleted: int, total: int) -> str:
    text = f"Deleted {pluralize(deleted, 'job')}."
    return text if deleted == total else f"{text} {total - deleted:,} not deleted: started or changed meanwhile."


def describe_jobs_with_lost_slots(count: int) -> str:
    """Point from a list of failures to the work that is missing although no run has failed."""
    return f"{pluralize(count, 'job')} {'has' if count == 1 else 'have'} lost slots, which never started."


def describe_next_try(*jobs: JobView) -> str:
    return describe_tries((job.next_try, job.max_tries) for job in jobs)


def has_earlier_failures(job: JobView) -> bool:
    """Return whether a job has more failed slots than its failed state already shows."""
    return len(job.failed_slots) > (1 if job.failed else 0)


def describe_failed_slots(work: JobView | MissingSummary, advice: RerunAdvice = "rerun") -> str:
    """Return text such as `2 failed slots still need a rerun`."""
    slots = format_failed_slots(work)
    if advice == "rerun":
        return f"{slots} still {'needs' if len(work.failed_slots) == 1 else 'need'} a rerun"
    return f"{slots}, but {LEFT_TO_NEXT_SUCCESS if advice == 'next-success' else NOTHING_TO_REPAIR}"


def say_if_no_rerun(slots: str, job: JobView, now: datetime) -> str:
    """Extend a text about a job's missing slots with the reason why no rerun is advised, if there is one."""
    if next_success_is_enough(job, now):
        return f"{slots}, but {LEFT_TO_NEXT_SUCCESS}"
    may_be_done = job.needs_rerun or job.queued_reruns or job.unfinished
    return slots if may_be_done else f"{slots}, but {NOTHING_TO_REPAIR}"


def format_failed_slots(work: JobView | MissingSummary) -> str:
    """Return text such as `2 failed slots`."""
    return "1 failed slot" if len(work.failed_slots) == 1 else f"{format_failed_count(work)} failed slots"


def format_lost_slots(job: JobView) -> str:
    """Return text such as `2 lost slots`."""
    return format_slot_count(sum(lost.count for lost in job.lost), "lost slot")


def format_failed_count(work: JobView | MissingSummary) -> str:
    """Return the number of failed slots, with a plus if more may have failed."""
    count = len(work.failed_slots)
    return f"{count}+" if work.failed_slots_capped else format_skip_count(count)


def format_run_duration(run: Run | Attempt) -> str:
    """Return the duration of an attempt or of a run's latest attempt, or a dash if it has not ended."""
    if run.ended_at is None:
        return "-"
    return format_duration((run.ended_at - run.started_at).total_seconds())


def pluralize(count: int, noun: str) -> str:
    """Return a count with a regular noun, such as `1 run` or `3 runs`."""
    return f"{count} {noun}" if count == 1 else f"{count:,} {noun}s"
