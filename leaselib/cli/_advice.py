"""Say what to do about failed slots."""

from __future__ import annotations

from leaselib._monitoring.display import describe_failed_slots
from leaselib._monitoring.failed_slots import FailedSlots
from leaselib._util.suggestions import suggest_command
from leaselib.cli._output import print_text

MAX_NAMED_JOBS = 20


def advise_on_failed_slots(*job: str, handler: str | None = None) -> str:
    """Return the commands that repair or dismiss the failed slots of one job, of a handler's jobs, or of all jobs."""
    rerun = suggest_command("rerun --all-failures", *job, handler=handler)
    dismiss = suggest_command("dismiss --all-failures", *job, handler=handler)
    return f"Fix the cause, then use {rerun}. If the work is done or no longer needed, use {dismiss}."


def print_failed_slots(failed_slots: FailedSlots, *, has_failed_stored_jobs: bool = False) -> None:
    """Print a line for each job, and what to do. Print nothing if there are none."""
    jobs = sorted(failed_slots)
    for job in jobs[:MAX_NAMED_JOBS]:
        print_text(f"Job {job}: {describe_failed_slots(failed_slots[job])}.")
    if len(jobs) > MAX_NAMED_JOBS:
        print_text(f"Other jobs with failed slots: {len(jobs) - MAX_NAMED_JOBS:,}.")
    if len(jobs) > 1 or has_failed_stored_jobs:
        print_text(advise_on_failed_slots())
    elif jobs:
        print_text(advise_on_failed_slots(*jobs))
