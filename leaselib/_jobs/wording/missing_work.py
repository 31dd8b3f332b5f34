"""How warnings, events and screens name skipped slots and missing work."""

from collections.abc import Iterable, Mapping, Sequence

from leaselib._leases.metadata import FAILED, MAX_MISSING_RANGES, MissingRange, format_skip_count
from leaselib._leases.records import JobState
from leaselib._util.clock import from_ms
from leaselib._util.formatting import format_iso
from leaselib._util.suggestions import suggest_command

SKIP_REASONS = {
    "overlap": "the previous run was still running",
    "late": "the claim reached the store too late",
    "superseded": "this slot or a newer one had already started",
    "paused": "the job was paused",
    "failed": "the run failed, and its error may have left the history",
    "cancelled": "the run was cancelled, so it is rerun only by name",
    "missed": "no instance started it in time",
    "busy": "no thread was free in time, or a late run, a rerun or an extra run was in the way",
    "repeated": "an instance with different time zone data had already run it",
}
NOTHING_TO_REPAIR = "a repair has nothing to rerun"
"""Shown if `needs_rerun` is False. Work may still be missing, such as cancelled work, which a repair omits."""
NEEDS_NO_RERUN = "The job's next success does this work, so it needs no rerun."
"""The explanation in the `skip` event when a job with `covers_missed` loses slots."""
LOST_IN_PAUSE = "All jobs were paused."
"""The explanation in the `skip` event for the slots that a pause of all jobs has lost. They cause no alert."""
NOT_A_SLOT = "No thread was free for this manual run. Request it again."
"""The explanation in the `skip` event of a refused `run_now()`. That run is no scheduled slot, so no slot is lost."""
NOT_A_SLOT_HUNG = (
    "Too many handlers of this job are hung, so this instance did not start the manual run. Request it again once one "
    "of them has returned, or the process has restarted."
)
"""Like `NOT_A_SLOT`, for a job that has too many hung calls."""
MANUAL_RUN_REFUSALS = (NOT_A_SLOT, NOT_A_SLOT_HUNG)


def describe(ranges: Iterable[MissingRange], failed_slots: Iterable[int] = ()) -> str:
    """Name slots in a warning, with times that `leaselib rerun` accepts."""
    spans = [(entry.first_ms, entry.last_ms, entry.kind) for entry in ranges]
    spans += [(slot_ms, slot_ms, FAILED) for slot_ms in failed_slots]
    texts = []
    for first_ms, last_ms, kind in sorted(spans):
        times = format_iso(from_ms(first_ms))
        if last_ms != first_ms:
            times += f" to {format_iso(from_ms(last_ms))}"
        texts.append(f"{times} ({kind})")
    return ", ".join(texts)


def describe_dropped(dropped: Sequence[MissingRange]) -> str:
    """Return the warning about the ranges that were pushed off a job's list."""
    return (
        f"Its list of missing work keeps {MAX_MISSING_RANGES} ranges, so these slots were dropped: "
        f"{describe(dropped)}. You can still rerun each of them by its time. Rerun or dismiss the others to make room."
    )


def describe_losses_of_pause(counts_by_job: Mapping[str, int]) -> str:
    """Say how many slots a pause of all jobs has lost, and how to rerun or dismiss them."""
    slot_count = sum(counts_by_job.values())
    slots = "1 slot" if slot_count == 1 else f"{format_skip_count(slot_count)} slots"
    if len(counts_by_job) == 1:
        (job,) = counts_by_job
        jobs, rerun, dismiss = f"job {job!r}", suggest_command("rerun --missing", job), suggest_command("dismiss", job)
    else:
        jobs = f"{len(counts_by_job):,} jobs"
        rerun, dismiss = suggest_command("rerun --missing"), suggest_command("dismiss --all")
    return (
        f"The pause has left {slots} of {jobs} without a run. Rerun them with {rerun}, or dismiss them with {dismiss}. "
        f"Both commands also apply to slots that were lost earlier, so check {suggest_command('status --lost')} first."
    )


def describe_change_to_one_off(job: str, failed_slots: Sequence[int]) -> str | None:
    """Return a warning if a recurring job with failed slots has become a one-off, whose success may drop them."""
    if not failed_slots:
        return None
    example = suggest_command("rerun", job, format_iso(from_ms(failed_slots[0])))
    return (
        f"It is now a one-off, so these slots may be dropped from its missing work: {describe([], failed_slots)}. If "
        f"you need their work, rerun each after the one-off has run, as in {example}. Ignore the warning that the slot "
        "has already succeeded."
    )


def describe_change_to_recurring(state: JobState) -> str | None:
    """Return a warning if a job that was a one-off has earlier failures. Each now counts as a slot.

    The record does not show whether they were its tries, or are from a time when it recurred. So none is dropped.
    """
    facts = state.facts
    # If the one-off counts as failed, its last failure was already missing work, and so needs no warning.
    earlier_failures = facts.failure_slots[:-1] if facts.has_failed else facts.failure_slots
    if not earlier_failures:
        return None
    return (
        "It is no longer a one-off, so each of its failed tries now counts as missing work. Check the plan before a "
        "repair, and dismiss the tries that would repeat work."
    )
