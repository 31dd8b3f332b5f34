"""Decide whether all jobs are paused, or only some of them, for `status` and the dashboard.

A pause of all jobs and its resume both write to each live job, so either can stop halfway, as when a web server ends
the request. The action's mark shows that (see `_jobs.pauses.entries`). An import writes no mark, nor did
release 2.0.0, so the jobs that have been read are examined too.
"""

from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple

from leaselib._jobs.pauses.entries import Exemption, PausesByHandler
from leaselib._leases.records import pause_view
from leaselib._leases.views import Override
from leaselib._monitoring.views import JobView
from leaselib._util.clock import to_ms
from leaselib._util.formatting import format_iso
from leaselib._util.suggestions import suggest_command

MAX_NAMED_EXEMPTIONS = 10


class PauseOfAllJobs(NamedTuple):
    """How far a pause of all jobs applies. `pause` is None if it has ended, or if the jobs were imported with it."""

    state: Literal["paused", "partly paused", "partly resumed"]
    pause: Override | None
    exemptions: Sequence[Exemption] = ()

    @property
    def summary(self) -> str:
        if self.state == "partly paused":
            return "The pause of all jobs is unfinished, so some jobs may still run"
        if self.state == "partly resumed":
            return "Some jobs still wait for a pause of all jobs to end"
        return "All jobs are paused, including new ones"

    def describe_exemptions(self) -> str:
        """Return a sentence that names the jobs which were resumed during the pause, or an empty string."""
        names = sorted(map(_describe_exemption, self.exemptions))
        if len(names) > MAX_NAMED_EXEMPTIONS:
            names[MAX_NAMED_EXEMPTIONS:] = [f"and {len(names) - MAX_NAMED_EXEMPTIONS:,} more"]
        return f"Exempt from this pause: {', '.join(names)}." if names else ""

    def advise(self) -> str:
        """Return the command that finishes an unfinished pause, or else the one that ends the pause."""
        if self.state == "partly paused" and self.pause is not None:
            until = None if self.pause.until is None else format_iso(self.pause.until)
            return f"To finish it, use {suggest_command('pause --yes', until=until)}."
        return f"To end that pause, use {suggest_command('resume')}."


def find_pause_of_all_jobs(pauses: PausesByHandler, now_ms: int, jobs: Iterable[JobView] = ()) -> PauseOfAllJobs | None:
    """Return the state of the pause of all jobs, or None if no job is known to be in one."""
    global_pause = pauses.active_global_pause(now_ms)
    if global_pause is None:
        has_paused_jobs = pauses.unfinished == "resume" or any(job.all_jobs_paused for job in jobs)
        return PauseOfAllJobs("partly resumed", None) if has_paused_jobs else None
    has_missed_jobs = pauses.unfinished == "pause" or any(_was_missed(job, pauses, now_ms) for job in jobs)
    return PauseOfAllJobs("partly paused" if has_missed_jobs else "paused", pause_view(global_pause), pauses.exemptions)


def _describe_exemption(exemption: Exemption) -> str:
    if exemption.job is not None:
        return exemption.job
    handler = "" if exemption.handler is None else f" of handler {exemption.handler}"
    prefix = f" whose names begin with {exemption.prefix!r}" if exemption.prefix else ""
    return f"the jobs{handler}{prefix}"


def _was_missed(job: JobView, pauses: PausesByHandler, now_ms: int) -> bool:
    """Return whether a job still runs during the global pause, although it was not exempted.

    The global pause stops a stored job by itself.
    """
    if job.handler is not None or job.paused or job.next is None:
        return False
    global_pause = pauses.global_pause_of("", job.name)
    if global_pause is None or not global_pause.is_active(now_ms):
        return False
    # Release 2.0.0 exempted a job in code only through its record, whose pause then ended during the global one.
    return job.override_changed_at is None or to_ms(job.override_changed_at) < global_pause.since_ms
