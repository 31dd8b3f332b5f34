"""Estimate when a handler's due jobs will be done, if no further ones arrive.

The estimate is the longest of these times:

- The time that the handler's `rate` needs. If its queue has the limit, the due jobs of the whole queue count.
- The time that their typical durations need under the `concurrency`, which a queue's handlers also share.
- The time at the handler's recent pace.
"""

from collections import Counter
from collections.abc import Collection
from typing import NamedTuple

from leaselib._jobs.config.rates import start_gap_ms
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.tallies import BUCKET_MS
from leaselib._leases.requests import FindJobs, FoundJobs
from leaselib._monitoring.listing import COUNT_LIMIT, JobListing
from leaselib._monitoring.reports.activity import Activity, RecentActivity
from leaselib._util.clock import to_ms
from leaselib._util.formatting import format_duration

MIN_BACKLOG = 10
"""Fewer due jobs get no estimate unless they wait for a limit, because they are normally about to start."""


class Estimate(NamedTuple):
    """The time that a backlog still needs. It is a lower bound if not all due jobs were counted."""

    seconds: float
    is_lower_bound: bool

    def describe(self) -> str:
        """Return a text such as `done in about 4 min`."""
        unit_s = 10 if self.seconds < 90 else 60 if self.seconds < 5_400 else 3_600
        duration = format_duration(max(1, round(self.seconds / unit_s)) * unit_s)
        return f"done in {duration} or more" if self.is_lower_bound else f"done in about {duration}"


def estimate_backlogs(listing: JobListing, handlers: Collection[str], activity: RecentActivity) -> dict[str, Estimate]:
    """Return an estimate for those of the handlers whose backlog is draining."""
    fleet = listing.fleet
    paused = fleet.paused_handlers(listing.now_ms)

    def is_active(handler: str) -> bool:
        return handler not in paused and any(instance.alive for instance in fleet.with_handler(handler))

    sharing = {name: list(filter(is_active, _sharing_limits(listing, name))) for name in filter(is_active, handlers)}
    if not sharing:
        return {}
    query = FindJobs("due", max_ms=listing.now_ms, limit=1, count_limit=COUNT_LIMIT + 1)
    due = listing.find_by_handler(sorted(set().union(*sharing.values())), query)
    running = Counter(job.handler for job in listing.sample("running").jobs)
    estimates = {}
    for name, group in sharing.items():
        limits = fleet.limits_of_handler(name)
        is_throttled = limits is not None and limits.is_throttling
        if due[name].total < (1 if is_throttled else MIN_BACKLOG) or (limits and limits.falls_behind):
            continue
        seconds = _at_recent_pace_s(due[name], activity.of(name).hour, running[name])
        if limits is not None:
            seconds = max(seconds, _at_rate_s(sum(due[one].total for one in group), limits.rate))
        if limits is not None and limits.concurrency:
            work_s = sum(due[one].total * (activity.of(one).day.typical_duration_s or 0) for one in group)
            seconds = max(seconds, work_s / limits.concurrency)
        if seconds:
            estimates[name] = Estimate(seconds, any(due[one].total > COUNT_LIMIT for one in group))
    return estimates


def _sharing_limits(listing: JobListing, handler: str) -> list[str]:
    """Return a handler, and the others of its queue if that has the limits."""
    fleet = listing.fleet
    limits = fleet.limits_of_handler(handler)
    if limits is None or limits.queue is None:
        return [handler]
    reports = (instance.report for instance in fleet.running if instance.report is not None)
    return list({name for report in reports for name, other in report.limits.items() if other.queue == limits.queue})


def _at_rate_s(count: int, rate: str | None) -> float:
    return count * next(skip_invalid(start_gap_ms, [rate]), 0) / 1000


def _at_recent_pace_s(due: FoundJobs, hour: Activity, running: int) -> float:
    """Extrapolate the last whole bucket if the backlog has lasted through it, and else the jobs that run now."""
    previous = hour.steps[-2]
    ended = previous.succeeded + previous.failed
    has_lasted = bool(due.jobs) and due.jobs[0].time_ms <= to_ms(previous.start)
    # A bucket in which the work began or paused understates the pace, so take it only after another with runs.
    if has_lasted and ended and hour.steps[-3].succeeded:
        return due.total / ended * BUCKET_MS / 1000
    return due.total * (hour.typical_duration_s or 0) / running if running else 0
