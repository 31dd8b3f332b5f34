"""Explain why an overdue slot has not started."""

from datetime import datetime
from typing import NamedTuple

from leaselib._jobs.fleet.members import count_workers
from leaselib._jobs.wording import remedies
from leaselib._monitoring import conditions
from leaselib._monitoring.conditions import MissedSlots
from leaselib._monitoring.definitions import DefinedJob
from leaselib._util.clock import to_ms


class Cause(NamedTuple):
    """The likely cause of an overdue slot, and whether the job may need nothing but a free thread."""

    text: str
    waits_for_worker: bool = False


def overdue_cause(job: DefinedJob, missed: MissedSlots) -> Cause:
    """Return the likely cause, judging by the job's record and the last presence reports of its instances."""
    subject = "this job" if job.handler is None else f"the handler {job.handler!r}"
    if job.unserved_queue:
        return Cause(remedies.explain_unserved(job.unserved_queue))
    if not job.instances:
        return Cause(f"No running instance has {subject}.")
    last = max(job.instances, key=lambda instance: instance.seen)
    running = job.running_instances
    if not running:
        ending = "shut down" if last.stopped else "was last seen"
        return Cause(f"No running instance has {subject}; {last.name} {ending} at {format_utc(last.seen)}.")
    if unrunnable := job.state.facts.unrunnable_cause:
        return Cause(f"An instance with {subject} cannot run this job: {unrunnable}")
    if len(job.hung_instances) == len(running):
        restart = remedies.advise_ending_hung_calls(instance.name for instance in running)
        return Cause(f"Too many calls of {subject} are hung. {restart}")
    if (limits := job.limits) is not None and limits.falls_behind:
        growth = f"The backlog of {subject} does not drain under its limit of {limits.describe()}."
        return Cause(f"{growth} Raise the limit, enqueue fewer jobs, or look for a stuck run.", waits_for_worker=True)
    first_start = min(instance.since for instance in running)
    if missed.latest_ms < to_ms(first_start) and not conditions.waits_for_last_slot(job):
        return Cause(f"No instance with {subject} was running at the time. One started at {format_utc(first_start)}.")
    busy, total = count_workers(running)
    load = f"The instances with {subject} last reported using {busy} of their {total} threads."
    if busy >= total:
        return Cause(f"It is waiting for a thread. {load} {remedies.BACKLOG}", waits_for_worker=True)
    unavailable = f"unable to reach the store; {last.name} was last seen at {format_utc(last.seen)}"
    if job.handler is None:
        cause = f"The instances with {subject} ({len(running)}) may be busy or {unavailable}."
    else:
        # Stored jobs can pile up. If they are short, a presence report rarely catches every thread busy, so free
        # threads do not rule out a backlog.
        other = "check the store's speed" if busy else f"the instances may be {unavailable}"
        cause = f"If many jobs are due, it is behind a backlog. {load} {remedies.BACKLOG} If few jobs are due, {other}."
    return Cause(f"No instance started this run. {cause}", waits_for_worker=busy > 0)


def format_utc(time: datetime) -> str:
    """Format a time for an explanation, which may be read long afterwards."""
    return f"{time:%Y-%m-%d %H:%M:%S} UTC"
