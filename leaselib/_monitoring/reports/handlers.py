"""Summarize stored jobs by handler, at a cost that does not depend on their number."""

from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime

from leaselib._jobs.definitions.registry import DEFAULT_QUEUE
from leaselib._leases.formats.limits import HandlerLimits
from leaselib._leases.formats.presence import HANDLER_PREFIX
from leaselib._leases.records import pause_view
from leaselib._leases.requests import FindJobs
from leaselib._leases.views import Override
from leaselib._monitoring.conditions import missed_slots
from leaselib._monitoring.listing import COUNT_LIMIT, JobCount, JobListing
from leaselib._monitoring.reports.handler_counts import ExceptionalJobs

MIN_COUNT_LIMIT = 1_000


@dataclass(frozen=True, slots=True)
class HandlerSummary:
    """The stored jobs of one handler.

    Attributes:
        name: The handler's name.
        waiting: The jobs that are neither running, failed nor finished. That includes the paused and the held ones.
        due: The jobs whose time has come, except those that are paused one by one or held.
        oldest_due: The time of the job that has been due longest.
        is_overdue: Whether that job is overdue.
        running: The jobs that an instance is running.
        failed: The jobs whose last run did not succeed or was missed, unless they are running again.
        failed_or_running_again: The same with those jobs. A metric needs this, so that a run does not end its alert.
        in_doubt: The jobs with work that awaits the review of a restore.
        paused: The handler's own pause or that of all jobs, whichever ends last.
        own_pause: The handler's own pause.
        all_jobs_paused: The pause of all jobs, unless the handler is exempt from it.
        instances: The number of running instances that have the handler.
        hung_on: The instances that start none of its jobs, because too many of its calls are hung.
        keeps_failing: Whether its jobs keep failing while they wait for later tries.
        limits: Its `concurrency` and `rate`, if it has any.
        queue: The name of its queue.
    """

    name: str
    waiting: JobCount
    due: JobCount
    oldest_due: datetime | None
    is_overdue: bool
    running: JobCount
    failed: JobCount
    failed_or_running_again: JobCount
    in_doubt: JobCount
    paused: Override | None
    own_pause: Override | None
    all_jobs_paused: Override | None
    instances: int
    hung_on: tuple[str, ...]
    keeps_failing: bool = False
    limits: HandlerLimits | None = None
    queue: str = DEFAULT_QUEUE

    @property
    def waits_for_limit(self) -> bool:
        """Whether due jobs are waiting for the handler's limits."""
        return self.limits is not None and self.limits.is_throttling and self.due.value > 0 and self.paused is None


def handler_summaries(
    listing: JobListing, *, count_limit: int | None = None, also: Collection[str] = ()
) -> list[HandlerSummary]:
    """Return a summary of each handler that has an instance, a pause or jobs, sorted by name.

    Args:
        listing: The store and its instances.
        count_limit: Where each count of waiting or due jobs stops. By default, the handlers of a large store share
            `COUNT_LIMIT`.
        also: Further handlers to include in any case.
    """
    fleet = listing.fleet
    exceptional = ExceptionalJobs(listing)
    pauses = fleet.paused_handlers(listing.now_ms)
    always_shown = {*pauses, *exceptional.handlers, *also}
    names = sorted(always_shown | listing.known_handlers)

    limit = count_limit or _shared_count_limit(listing, len(names))
    waiting_by_handler = listing.find_by_handler(names, FindJobs("due", limit=1, count_limit=limit + 1))
    due_query = FindJobs("due", max_ms=listing.now_ms, limit=1, count_limit=limit + 1)
    due_by_handler = listing.find_by_handler(names, due_query)
    oldest_names = [found.jobs[0].job for found in due_by_handler.values() if found.jobs]
    oldest_jobs = {job.handler: job for job in listing.read(oldest_names)}

    summaries = []
    for name in names:
        waiting, due = waiting_by_handler[name], due_by_handler[name]
        instances = [instance for instance in fleet.with_handler(name) if instance.alive]
        if not (instances or waiting.total or name in always_shown):
            continue  # Only former instances had this handler, and it has no work left.
        hung_on = [instance.name for instance in instances if HANDLER_PREFIX + name in instance.hung]
        global_pause = fleet.handler_pauses.global_pause_of(name, "")
        oldest = oldest_jobs.get(name)
        counts = exceptional.count(name, waiting, due, oldest and oldest.state, limit)
        summary = HandlerSummary(
            name=name,
            **counts._asdict(),
            is_overdue=oldest is not None and missed_slots(oldest, listing.now_ms) is not None,
            paused=pause_view(pauses.get(name)),
            own_pause=pause_view(fleet.handler_pauses.active_pause(name, listing.now_ms)),
            all_jobs_paused=pause_view(
                global_pause if global_pause and global_pause.is_active(listing.now_ms) else None
            ),
            instances=len(instances),
            hung_on=tuple(sorted(hung_on)),
            keeps_failing=any(failing.name == name for failing in listing.failing_handlers),
            limits=fleet.limits_of_handler(name),
            queue=fleet.queue_of_handler(name),
        )
        summaries.append(summary)
    return summaries


def _shared_count_limit(listing: JobListing, handler_count: int) -> int:
    """Return where each handler's counts stop. In a large store, that is a round number, shown as in `3,000+`."""
    if handler_count > 1 and listing.count("all").capped:
        return max(MIN_COUNT_LIMIT, round(COUNT_LIMIT // handler_count, -3))
    return COUNT_LIMIT
