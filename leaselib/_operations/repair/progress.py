"""Read how far the queued reruns have got, for a client that cannot follow its repair."""

from __future__ import annotations

from dataclasses import dataclass, field

from leaselib._model import run_requests
from leaselib._operations.repair.job_plan import Wait
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.results import JobErrors
from leaselib._operations.selection import Selection
from leaselib._operations.storage import Storage
from leaselib._util.clock import to_ms


@dataclass
class RepairProgress:
    """What is left of the selected jobs' missing work.

    Attributes:
        queued: The number of reruns that wait for their turn.
        running: The number of reruns that have started.
        unqueued: The number of calls that another repair would add, because they have failed or did not fit.
        waiting: By job, what its queued reruns wait for.
    """

    queued: int = 0
    running: int = 0
    unqueued: int = 0
    waiting: dict[str, Wait] = field(default_factory=dict)
    errors: JobErrors = field(default_factory=JobErrors)

    @property
    def is_finished(self) -> bool:
        """Whether no rerun is queued or running."""
        return not self.queued and not self.running


def read_progress(store: Storage, selection: Selection, timeout: float) -> RepairProgress:
    """Return the progress of the selected jobs' reruns, whoever has queued them. This costs as much as a plan."""
    plan = plan_repair(store, selection, timeout)
    now_ms = to_ms(store.now(timeout=timeout))
    progress = RepairProgress(errors=plan.errors)
    for job in plan.jobs:
        state = job.state
        queued = len(run_requests.queued(state, now_ms))
        active = len(run_requests.slots_being_rerun(state, now_ms))
        progress.queued += queued
        progress.running += max(0, active - queued)
        if job.needs_rerun(now_ms):
            progress.unqueued += max(1, job.calls - active)
        if queued and job.waits_for:
            progress.waiting[state.job] = job.waits_for
        elif queued and queued == active and state.unfinished:
            progress.waiting[state.job] = "run"
    return progress
