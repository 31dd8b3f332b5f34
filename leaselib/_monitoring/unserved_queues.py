"""Find the queues that have work, but no instance.

A worker that runs only some queues reports the jobs and handlers that it leaves to others. This module looks for those
names, and not for the queue's, because another program on the store may run a queue of the same name.
"""

from typing import NamedTuple

from leaselib._jobs.fleet.members import Fleet, queues_of
from leaselib._leases.requests import FindJobs
from leaselib._monitoring.conditions import is_paused
from leaselib._monitoring.definitions import DefinedJob, define
from leaselib._operations.storage import BoundStore
from leaselib._util.clock import to_ms

GRACE_MS = 60_000
"""How long a queue may be without an instance, as during a deploy, before that is a problem."""
MAX_READ_JOBS = 20
"""How many of a handler's due jobs, and of all jobs with a dead run, are read to find one that waits."""


class UnservedQueue(NamedTuple):
    """A queue without an instance, and the name of one of its handlers or jobs in code that has work."""

    name: str
    example: str


def find_unserved_queues(store: BoundStore, fleet: Fleet, now_ms: int) -> list[UnservedQueue]:
    """Return the queues with a job in code, a due job or a dead run that no instance has been able to run of late."""
    since_ms = now_ms - GRACE_MS
    settled = [one for one in fleet.running if to_ms(one.since) <= since_ms]
    left = [queue for one in settled for queue in queues_of(one).values() if not queue.is_served]
    recent = [one for one in fleet.instances if one.alive or to_ms(one.seen) > since_ms]
    served = [queue for one in recent for queue in queues_of(one).values() if queue.is_served]
    jobs = {job for queue in left for job in queue.jobs} - {job for queue in served for job in queue.jobs}
    handlers = {name for queue in left for name in queue.handlers} - {name for one in recent for name in one.handlers}
    names = set(jobs)
    due_by_queue: dict[str | None, list[str]] = {}
    if handlers:
        due = [FindJobs("due", handler, max_ms=now_ms, limit=MAX_READ_JOBS) for handler in sorted(handlers)]
        *pages, abandoned = store.send_requests([*due, FindJobs("abandoned", limit=MAX_READ_JOBS)])
        names |= {entry.job for entry in abandoned.jobs}
        for handler, page in zip(sorted(handlers), pages, strict=True):
            for entry in page.jobs:
                due_by_queue.setdefault(fleet.queue_left_to_others(entry.job, handler), []).append(entry.job)
    # One waiting job shows that a queue has work, so read a queue's other due jobs only if its first does not wait.
    names |= {due_jobs[0] for due_jobs in due_by_queue.values()}
    examples = _find_examples(store, fleet, now_ms, names, jobs, handlers)
    others = {name for queue, due_jobs in due_by_queue.items() if queue not in examples for name in due_jobs[1:]}
    examples = _find_examples(store, fleet, now_ms, others, jobs, handlers) | examples
    return [UnservedQueue(name, examples[name]) for name in sorted(examples)]


def _find_examples(
    store: BoundStore, fleet: Fleet, now_ms: int, names: set[str], jobs: set[str], handlers: set[str]
) -> dict[str, str]:
    """Read the named jobs. For each queue in which one waits, return which of `jobs` or `handlers` has the work."""
    if not names:
        return {}
    since_ms = now_ms - GRACE_MS
    examples: dict[str, str] = {}
    for state in store.job_states(sorted(names), 1).values():
        job = define(state, fleet)
        if not isinstance(job, DefinedJob) or job.unserved_queue is None or is_paused(job, now_ms):
            continue
        if fleet.handler_pauses.stopping_global_pause(job.handler or "", job.state.job, now_ms):
            continue
        is_left = job.handler in handlers if job.handler else job.state.job in jobs
        has_ended = job.state.facts.is_defined and job.state.facts.due_ms is None and not job.state.unfinished
        if is_left and not has_ended and all(to_ms(instance.seen) <= since_ms for instance in job.instances):
            examples.setdefault(job.unserved_queue, job.handler or job.state.job)
    return examples
