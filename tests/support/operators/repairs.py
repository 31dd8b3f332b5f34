"""Queue the reruns of a repair without waiting for them."""

from leaselib._leases.metadata import run_requests_of
from leaselib._leases.rules.limits import MAX_TIME_MS
from leaselib._operations.repair.execution import queue_repair
from leaselib._operations.repair.plan import plan_repair
from leaselib._operations.repair.progress import read_progress
from leaselib._operations.repair.record import Repair, Share


def queue_missing(store, selection, *, actor="ann", timeout=10):
    """Return the number of new reruns."""
    plan = plan_repair(store._bind(timeout), selection)

    def requests():
        states = store.job_states([job.state.job for job in plan.jobs], 0, timeout)
        return {(job, key) for job, state in states.items() for key in run_requests_of(state.metadata)}

    before = requests()
    queue_repair(store._bind(timeout), plan, actor=actor, reason="")
    return len(requests() - before)


def progress_of(store, job="job"):
    """Read the progress of a job's reruns without a stored repair."""
    return read_progress(store._bind(10), Repair("", {}, "", {job: Share(0, MAX_TIME_MS)}))
