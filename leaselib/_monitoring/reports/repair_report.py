"""The texts in which the CLI and the dashboard show a repair's plan and its result."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from datetime import datetime
from typing import NamedTuple

from leaselib._leases.metadata import MAX_SKIP_COUNT
from leaselib._leases.records import optional_time
from leaselib._monitoring.failures import INTERRUPTIONS, cause_key, error_line
from leaselib._monitoring.outcomes import Outcome
from leaselib._monitoring.reports.display import LEFT_OUT, pluralize
from leaselib._operations.repair.execution import RepairResult
from leaselib._operations.repair.job_plan import JobPlan, Rule, Wait
from leaselib._operations.repair.job_repair import MAX_FAILURES_IN_A_ROW
from leaselib._operations.repair.plan import RepairPlan
from leaselib._operations.repair.progress import RepairProgress
from leaselib._operations.repair.queueing import MAX_QUEUED_RERUNS
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_iso
from leaselib._util.suggestions import suggest_command

MAX_NAMED_JOBS = 10
MAX_SHOWN_ERRORS = 5
NOTHING_MISSING = "No failed or lost slots are listed."
AWAITED: dict[Wait, str] = {
    "pause": "the end of a pause",
    "instance": "an instance",
    "takeover": "an unfinished run to be continued or closed",
    "run": "the end of a run that is in progress",
}
_RULES: dict[Rule, str] = {
    "each-slot": "One call for each slot.",
    "one-off": "One call for each one-off.",
    "covers-missed": "It has covers_missed=True, so one call does all missing work.",
    "no-context": "It takes no ctx, so it is called at most once. A success dismisses the other slots.",
    "succeeded-since": "It takes no ctx and has succeeded since, so these slots are dismissed.",
    "not-missing": "Its failed run was an extra run, or is no longer kept. To repeat it, rerun its slot.",
}


class PlanRow(NamedTuple):
    """A row of a repair's plan. The fields are also the keys of the JSON.

    A row has one job in code, or those jobs of one handler that have the same `rule` and `waits_for`. Jobs that are
    left out as a whole (`Exclusions.job`), because of a cancelled or hung call, are still shown, but in separate rows.

    Attributes:
        job: The job's name, if there is only one.
        jobs: The number of jobs.
        calls: How many calls the repair makes.
        failed: The number of failed slots.
        lost: The number of lost slots.
        capped: Whether more slots are lost than were counted.
        failed_capped: Whether more slots may have failed than were counted.
        rule: How the missing slots translate into calls, as a key of `_RULES`.
        waits_for: What the calls have to wait for, as a key of `AWAITED`.
        left_out: Why the repair omits some work, as keys of `LEFT_OUT`.
        may_still_run_on: The running instances that began a missing slot and never reported its end.
    """

    job: str | None
    handler: str | None
    jobs: int
    calls: int
    failed: int
    lost: int
    capped: bool
    failed_capped: bool
    first: datetime | None
    last: datetime | None
    rule: Rule
    waits_for: Wait | None
    left_out: list[str]
    may_still_run_on: list[str]

    @property
    def label(self) -> str:
        return self.job or f"{self.handler} ({pluralize(self.jobs, 'job')})"

    @property
    def calls_text(self) -> str:
        if self.rule != "each-slot":  # Under the other rules, more slots do not mean more calls.
            return _count(self.calls, capped=False)
        # Show a "+" only if counting stopped at its limit. `failed_capped` alone does not prove that. It is also set if
        # the job's record may have forgotten older failures, for which the repair makes no calls.
        stopped_counting_failures = self.failed_capped and self.failed >= MAX_SKIP_COUNT
        return _count(self.calls, self.capped or stopped_counting_failures)

    @property
    def missing_text(self) -> str:
        parts = []
        if self.failed:
            parts.append(f"{_count(self.failed, self.failed_capped)} failed")
        if self.lost:
            parts.append(f"{_count(self.lost, self.capped)} lost")
        return ", ".join(parts) or "-"

    @property
    def period(self) -> list[datetime]:
        """The first missing slot and, if it is another, the last."""
        return sorted({slot for slot in (self.first, self.last) if slot is not None})

    @property
    def notes(self) -> list[str]:
        notes = []
        is_all_left_out = self.left_out and not self.calls
        if not is_all_left_out:  # The rule would describe calls that are not made.
            notes.append(_RULES[self.rule])
        if self.may_still_run_on:
            notes.append(
                f"Warning: an earlier call may still be running on {_names(self.may_still_run_on)}. Restart that "
                "process first, or the work may be done twice."
            )
        if self.waits_for == "takeover":
            notes.append(
                "The repair also asks an instance to continue or close an unfinished run. If that run's call hangs, "
                "restart its instance."
            )
        elif self.waits_for:
            notes.append(f"The calls are queued, and wait for {AWAITED[self.waits_for]}.")
        return [*notes, *(f"Left out: {LEFT_OUT[cause]}." for cause in self.left_out)]


def _count(count: int, capped: bool) -> str:
    return f"{count:,}{'+' if capped else ''}"


def plan_rows(plan: RepairPlan) -> list[PlanRow]:
    """Return the rows of a plan, with the jobs in code first."""
    return [_row(group) for group in plan.groups()]


def _row(jobs: list[JobPlan]) -> PlanRow:
    """Add up the plans of the jobs in one row. They all have the first job's `handler`, `rule` and `waits_for`."""
    end_slots: list[int] = []
    capped_kinds: set[str] = set()
    left_out: set[str] = set()
    may_still_run_on: set[str] = set()
    for job in jobs:
        end_slots += job.work.end_slots
        capped_kinds |= job.work.capped_kinds
        left_out.update(job.left_out)
        may_still_run_on.update(job.may_still_run_on)

    first_job = jobs[0]
    return PlanRow(
        job=first_job.state.job if len(jobs) == 1 else None,
        handler=first_job.state.facts.handler,
        jobs=len(jobs),
        calls=sum(job.calls for job in jobs),
        failed=sum(job.work.failed_count for job in jobs),
        lost=sum(job.work.lost_count for job in jobs),
        capped="lost" in capped_kinds,
        failed_capped="failed" in capped_kinds or any(job.lacks_older_failures for job in jobs),
        first=optional_time(min(end_slots, default=None)),
        last=optional_time(max(end_slots, default=None)),
        rule=first_job.rule,
        waits_for=first_job.waits_for,
        left_out=sorted(left_out),
        may_still_run_on=sorted(may_still_run_on),
    )


def plan_footnotes(rows: list[PlanRow]) -> list[str]:
    """Return what applies to several rows of a plan."""
    rules = {row.rule for row in rows}
    notes = []
    if any(row.rule == "each-slot" and row.calls > row.jobs for row in rows):
        notes.append(
            "If a job is incremental, so that each call does all work since ctx.previous, these calls repeat work. "
            "Only in that case, first set its option covers_missed."
        )
    if rules & {"no-context", "succeeded-since"}:
        notes.append("If a function without ctx needs one call for each slot, set covers_missed=False first.")
    if any(row.waits_for == "instance" for row in rows):
        notes.append("The slots of a current downtime are not listed as lost until an instance starts.")
    return notes


def describe_totals(result: RepairResult) -> str:
    """Return text such as `3 done, 1 failed`."""
    queued = f", {result.queued:,} queued or running" if result.queued else ""
    discarded = f"{result.discarded:,} {Outcome.DISCARDED}, " if result.discarded else ""
    return f"{result.done - result.discarded:,} done, {discarded}{result.failed.total():,} failed{queued}"


def describe_result(result: RepairResult) -> list[str]:
    """Return the sentences that sum up a repair. The caller reports `result.overlapped` and `result.errors`."""
    sentences: dict[str, Collection[str]] = {
        "Dismissed the slots before the last success of {}.": result.dismissed,
        "The work of {} is still missing.": result.failed,
        f"Left {{}} after {MAX_FAILURES_IN_A_ROW} failures in a row. The cause is not fixed.": result.given_up,
        "The queued reruns of {} were dropped, which stopped the repair.": result.stopped,
        f"Only {MAX_QUEUED_RERUNS} reruns of {{}} can wait. Repeat the repair for the rest.": result.unqueued,
    }
    details = [template.format(_names(jobs)) for template, jobs in sentences.items() if jobs]
    return [f"Reruns: {describe_totals(result)}.", *details, *describe_waits(result.waiting)]


def describe_new_errors(result: RepairResult) -> list[str]:
    """Return an example of each common error of a repair's calls.

    An alert may not show these errors, because failure alerts are limited to one an hour per job in code or handler.
    """
    by_cause = defaultdict(list)
    for (job, slot_ms), error in result.failed_calls.items():
        if job in result.failed:
            by_cause[cause_key(None, error)].append((job, slot_ms))
    causes = sorted(by_cause.values(), key=len, reverse=True)
    lines = []
    for calls in causes[:MAX_SHOWN_ERRORS]:
        job, slot_ms = calls[-1]
        error = result.failed_calls[job, slot_ms]
        other_jobs = {name for name, _ in calls} - {job}
        others = f" and {pluralize(len(other_jobs), 'other job')}" if other_jobs else ""
        lines.append(f"Job {job}{others} failed during the repair: {error_line(INTERRUPTIONS.get(error, error))}")
        lines.append(f"For the details, use {suggest_command('runs', job, format_iso(from_ms(slot_ms)))}.")
    if len(causes) > MAX_SHOWN_ERRORS:
        lines.append(f"For the other errors, use {suggest_command('failures')}.")
    return lines


def describe_waits(waiting: Mapping[str, Wait]) -> list[str]:
    """Return a sentence for each thing that the reruns of some jobs wait for."""
    sentences = []
    for cause, awaited in AWAITED.items():
        jobs = [job for job, wait in waiting.items() if wait == cause]
        if jobs:
            sentences.append(f"The reruns of {_names(jobs)} wait for {awaited}.")
    return sentences


def describe_progress(progress: RepairProgress) -> list[str]:
    """Return the sentences that say what is left of a repair."""
    total = progress.total
    counts = f"Reruns: {total.running:,} running, {total.queued:,} queued."
    sentences = [counts if total.running or total.queued else "No rerun is queued or running."]
    if total.unqueued:
        sentences.append(f"Continuing would make {pluralize(total.unqueued, 'call')}.")
    if total.left_out:
        sentences.append(
            f"A repair leaves out {pluralize(total.left_out, 'call')} for work that is cancelled, hung or in doubt."
        )
    return [*sentences, *describe_waits(progress.waiting)]


def _names(jobs: Collection[str]) -> str:
    others = f" and {len(jobs) - MAX_NAMED_JOBS:,} more" if len(jobs) > MAX_NAMED_JOBS else ""
    return ", ".join(sorted(jobs)[:MAX_NAMED_JOBS]) + others
