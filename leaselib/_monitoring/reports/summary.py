"""Arrange jobs for `status` and the dashboard's first page: a handler with many jobs is one row, and problems lead."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from leaselib._monitoring.failures import common_error, group_keys
from leaselib._monitoring.listing import SAMPLE_LIMIT, Counts, JobCount
from leaselib._monitoring.problems import Status
from leaselib._monitoring.reports.display import describe_next_try
from leaselib._monitoring.reports.status import is_stored_one_off, status_of
from leaselib._monitoring.views import JobView

MAX_ROWS_PER_HANDLER = 10
"""A handler with more jobs than this gets a single row."""
MAX_CAUSES = 4
"""The jobs of a handler in one state form at most this many groups. The last takes all the rarer errors."""
BACKLOG_AGE = timedelta(seconds=5)
"""A handler ranks before the other healthy ones if one of its jobs has been due for this long."""
_UNEVENTFUL = (Status.WAITING, Status.FINISHED, Status.SUCCESS)
_CLOSED = (Status.DISMISSED, Status.DISCARDED, Status.CANCELLED)
"""The outcomes that are no success, but need no attention."""
_GROUP_STATES = {
    Status.NEEDS_A_RERUN: "to rerun",
    Status.NO_INSTANCE: "without an instance",
    Status.MISSING_WORK: "with missing work",
}
"""Replacements for the labels that read badly after a number: "3 to rerun" instead of "3 needs a rerun"."""


@dataclass(frozen=True)
class Survey:
    """The jobs that have been read from the store for the summary. In a large store, they are only a selection.

    Attributes:
        jobs: The jobs, in no particular order.
        is_complete: Whether the store has no other jobs.
        backlogs: The number of waiting jobs, for each handler that has too many to read. Only its next few were read.
        capped_handlers: The handlers that may have more jobs with problems than were read. The value `None` in this
            collection stands for the jobs in code.
        handlers: The handlers that are known, whether or not any of their jobs were read.
        may_hide_problems: Whether a job that was not read may have a problem that the summary does not show.
        may_omit_paused_jobs: Whether any handler may have more waiting jobs than were read or counted, because a pause
            of all jobs has taken them out of its index.
        may_omit_jobs_in_doubt: The same for the jobs that a restore holds.
        unread_handlers: The number of further handlers, which were left out because the screen has no room for them.
    """

    jobs: Sequence[JobView]
    is_complete: bool = True
    backlogs: Mapping[str, JobCount] = field(default_factory=dict)
    capped_handlers: Collection[str | None] = ()
    handlers: Collection[str] = ()
    may_hide_problems: bool = False
    may_omit_paused_jobs: bool = False
    may_omit_jobs_in_doubt: bool = False
    unread_handlers: int = 0

    def verify_failed(self, counts: Counts) -> Counts:
        """Return the counts without those jobs of the index `failed` that turned out not to have failed when read.

        A run that has stored another try puts its job into that index, until the instance's next request.
        """
        indexed = counts["failed"]
        if indexed.capped or indexed.value > SAMPLE_LIMIT:
            return counts
        failed = sum(bool(job.failed or job.error) for job in self.jobs)
        return {**counts, "failed": JobCount(min(indexed.value, failed))}

    def count_waiting(self, handler: str, jobs: Sequence[JobView]) -> JobCount:
        """Count a handler's jobs in the tab `waiting`, given those of its jobs that were read."""
        waiting = sum(job._phase.tab == "waiting" for job in jobs)
        backlog = self.backlogs.get(handler, JobCount(0))
        unread = max(0, backlog.value - sum(job._is_in_due_index for job in jobs))
        may_omit_jobs = self.may_omit_paused_jobs or self.may_omit_jobs_in_doubt
        return JobCount(waiting + unread, capped=backlog.capped or may_omit_jobs)

    def count(self, jobs: Sequence[JobView], status: Status) -> JobCount:
        """Count the jobs in a state, given those among them that were read."""
        if self.is_complete:
            return JobCount(len(jobs))
        by_handler = defaultdict(list)
        for job in jobs:
            by_handler[job.handler].append(job)
        counts = [self._count_of_handler(members, status) for members in by_handler.values()]
        return JobCount(sum(count.value for count in counts), any(count.capped for count in counts))

    def _count_of_handler(self, jobs: Sequence[JobView], status: Status) -> JobCount:
        handler = jobs[0].handler
        # A missing instance or a handler's pause affects all of the handler's waiting jobs, including the unread ones.
        affects_backlog = status is Status.NO_INSTANCE or (status is Status.PAUSED and jobs[0].handler_paused)
        if affects_backlog and handler is not None and handler in self.backlogs:
            return self.backlogs[handler]
        # Retrying jobs count as waiting, so there may be more of them among the handler's unread waiting jobs. So may
        # the jobs that were created during a pause of all jobs.
        is_globally_paused = status is Status.PAUSED and jobs[0].all_jobs_paused is not None
        may_be_in_backlog = (status is Status.RETRYING or is_globally_paused) and handler in self.backlogs
        is_unindexed = status is Status.IN_DOUBT and handler is not None
        return JobCount(len(jobs), capped=may_be_in_backlog or is_unindexed or handler in self.capped_handlers)


@dataclass(frozen=True)
class JobGroup:
    """Jobs of one handler in one state.

    Attributes:
        status: Their state.
        size: Their number.
        jobs: Those that were read.
        cause: The key by which their last errors were grouped, or "" if they share no error.
    """

    status: Status
    size: JobCount
    jobs: Sequence[JobView]
    cause: str = ""

    @property
    def error(self) -> str | None:
        """The error that they share, with a `*` for each value that differs."""
        return common_error(job.last_error or "" for job in self.jobs) if self.cause else None

    def describe(self) -> str:
        """Return their number and state, such as `12 failed` or `3 waiting for try 2 of 5`."""
        state = _GROUP_STATES.get(self.status, self.status.label)
        if self.status is Status.RETRYING:
            state = describe_next_try(*self.jobs)
        elif self.status is Status.FAILED and not self.cause:
            state = "failed with other errors"
        return f"{self.size} {state}"


@dataclass(frozen=True)
class HandlerRow:
    """The stored jobs of a handler that have no row of their own.

    Attributes:
        name: The handler's name.
        groups: The jobs that are not merely waiting or finished, most urgent first.
        waiting: The number of jobs that are in the tab `waiting`, which includes the paused ones.
        total: The number of all jobs, if all were read.
        last_start: When the latest run started, if all jobs were read.
        next: The earliest slot to come.
        may_hide_tries: Whether no group has a waiting try, but the jobs that were not read may have some.
        may_hide_doubt: Whether a restore may hold jobs that were not read.
    """

    name: str
    groups: list[JobGroup]
    waiting: JobCount
    total: JobCount | None
    last_start: datetime | None
    next: datetime | None
    may_hide_tries: bool = False
    may_hide_doubt: bool = False

    @property
    def status(self) -> Status:
        """The most urgent state of the handler's jobs.

        A few paused jobs must not make the whole handler look paused. So if the handler has waiting jobs and is not
        paused itself, `WAITING` replaces any state less urgent than `RUNNING`, such as `PAUSED` or `RETRYING`.
        """
        for group in self.groups:
            has_other_waiting_jobs = self.waiting.value > sum(job._phase.tab == "waiting" for job in group.jobs)
            is_stopped = any(job.handler_paused or job.all_jobs_paused for job in group.jobs)
            is_only_paused = group.status is Status.PAUSED and not has_other_waiting_jobs
            others_will_run = self.waiting.value and not (is_stopped or is_only_paused)
            if group.status <= Status.RUNNING or not (others_will_run or group.status in _CLOSED):
                return group.status
        if self.waiting.value or self.may_hide_doubt:
            return Status.WAITING
        return Status.PAUSED if self.waiting.capped else Status.FINISHED  # See `Survey.may_omit_paused_jobs`.

    def describe_status(self) -> str:
        """Return the label of `status`. If not all jobs were read, a handler without work may have no finished jobs."""
        if self.status is Status.WAITING and not self.waiting.value:
            return "nothing scheduled"  # This is also true of any held jobs that were not read.
        return "idle" if self.status is Status.FINISHED and self.total is None else self.status.label

    def describe_size(self) -> str:
        """Return text such as `304 stored jobs, 290 waiting`."""
        if self.total is None:
            return f"{self.waiting.of('stored job')} waiting"
        return f"{self.total.of('stored job')}, {self.waiting} waiting"


SummaryRow = JobView | HandlerRow


def summarize(survey: Survey, now: datetime, *, folds_one_offs: bool = False) -> list[SummaryRow]:
    """Return the rows, most urgent first. With `folds_one_offs`, even a handler's few one-offs share a row."""
    rows: list[SummaryRow] = []
    by_handler = defaultdict(list)
    for job in sorted(survey.jobs, key=lambda job: job.name):
        if job.handler is None:
            rows.append(job)
        else:
            by_handler[job.handler].append(job)

    for handler, jobs in by_handler.items():
        has_many_jobs = len(jobs) > MAX_ROWS_PER_HANDLER or handler in survey.backlogs
        folded = []
        for job in jobs:
            if has_many_jobs or (folds_one_offs and is_stored_one_off(job)):
                folded.append(job)
            else:
                rows.append(job)
        if folded:
            rows.append(_handler_row(handler, folded, survey, now))
    rows.sort(key=lambda row: _rank(row, now))
    return [*rows, *_idle_handler_rows(survey, now)]


def _idle_handler_rows(survey: Survey, now: datetime) -> list[HandlerRow]:
    """Return a row for each handler that can only have finished jobs, if the store was too large to read those."""
    if survey.is_complete:
        return []
    idle = set(survey.handlers) - {job.handler for job in survey.jobs}
    return [_handler_row(name, [], survey, now) for name in sorted(idle)]


def first_rows(rows: Sequence[SummaryRow], limit: int) -> list[SummaryRow]:
    """Return up to `limit` jobs and as many handlers, so that a long list of jobs does not hide the handlers."""
    kept = []
    counts: dict[type, int] = defaultdict(int)
    for row in rows:
        counts[type(row)] += 1
        if counts[type(row)] <= limit:
            kept.append(row)
    return kept


def _rank(row: SummaryRow, now: datetime) -> tuple[Status, bool, bool, str]:
    status = row.status if isinstance(row, HandlerRow) else status_of(row, now)
    is_stored = isinstance(row, HandlerRow) or row.handler is not None
    has_backlog = isinstance(row, HandlerRow) and row.next is not None and row.next <= now - BACKLOG_AGE
    # All healthy states rank alike, so that a row does not move whenever a run starts or ends.
    return status if status.needs_operator else Status.SUCCESS, is_stored, not has_backlog, row.name


def _handler_row(handler: str, jobs: list[JobView], survey: Survey, now: datetime) -> HandlerRow:
    by_status = defaultdict(list)
    for job in jobs:
        by_status[status_of(job, now)].append(job)
    groups = []
    # A survey of a large store reads finished jobs only by chance, so it cannot count their outcomes.
    omitted = _UNEVENTFUL if survey.is_complete else (*_UNEVENTFUL, *_CLOSED)
    for status in sorted(by_status.keys() - omitted):
        has_errors = status in (Status.FAILED, Status.RETRYING)
        by_cause = _split_by_cause(by_status[status]) if has_errors else {"": by_status[status]}
        groups += [JobGroup(status, survey.count(same, status), same, cause) for cause, same in by_cause.items()]

    last_start = max((job.last.started_at for job in jobs if job.last), default=None)
    is_paused = any(job.handler_paused or job.all_jobs_paused for job in jobs)
    return HandlerRow(
        name=handler,
        groups=groups,
        waiting=survey.count_waiting(handler, jobs),
        total=JobCount(len(jobs)) if survey.is_complete else None,
        last_start=last_start if survey.is_complete else None,
        next=min((job.next for job in jobs if job.next), default=None),
        may_hide_tries=handler in survey.backlogs and Status.RETRYING not in by_status and not is_paused,
        may_hide_doubt=survey.may_omit_jobs_in_doubt,
    )


def _split_by_cause(jobs: list[JobView]) -> dict[str, list[JobView]]:
    """Group jobs by their last error, most common first. The rarest ones share the empty key."""
    by_cause = defaultdict(list)
    for job, key in zip(jobs, group_keys([(job.handler, job.last_error or "") for job in jobs]), strict=True):
        by_cause[key].append(job)
    causes = sorted(by_cause, key=lambda cause: -len(by_cause[cause]))
    named = causes if len(causes) <= MAX_CAUSES else causes[: MAX_CAUSES - 1]
    groups: dict[str, list[JobView]] = defaultdict(list)
    for cause in causes:
        groups[cause if cause in named else ""] += by_cause[cause]
    return groups
