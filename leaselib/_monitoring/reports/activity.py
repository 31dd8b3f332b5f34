"""Add up the instances' tallies, to show how each handler's work has gone in the last hour and the last day.

A *period* ends now, and consists of *steps* of equal length. Its last step is the current one, so the last hour is
really 55 to 60 minutes long. A running instance can be a minute behind with its tallies.

A job was part of the *backlog* from its due time until its start. The tallies describe the jobs that have started, and
the handler's index of due jobs has the rest. A job that was deleted before its start is in neither.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property, partial
from itertools import accumulate, pairwise, zip_longest
from typing import Any, NamedTuple

from leaselib._jobs.pauses.entries import PausesByHandler
from leaselib._leases.formats.decoding import skip_invalid
from leaselib._leases.formats.entries import Entry, EntryKind
from leaselib._leases.formats.presence import Instance
from leaselib._leases.formats.tallies import (
    BIN_DURATIONS_MS,
    BUCKET_MS,
    BUCKETS_PER_DAY,
    BUCKETS_PER_HOUR,
    RETENTION_MS,
    TICK_MS,
    Tally,
    decode_tally,
    handlers_in,
)
from leaselib._leases.requests import FindJobs, ListEntries, Request
from leaselib._leases.rules import MIN_TIME_MS
from leaselib._monitoring.causes import format_utc
from leaselib._monitoring.fleet_problems import is_late
from leaselib._monitoring.listing import COUNT_LIMIT, SAMPLE_LIMIT, JobCount
from leaselib._operations.storage import BoundStore
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.formatting import format_duration

MAX_COMMIT_DELAY_MS = 2_000
"""An entry can become visible this long after the time that it bears."""
COUNTS_NOTE = (
    "The figures for the last hour and the last day count runs, and can be a minute behind. A failed run still counts "
    "after its job has succeeded."
)


class Period(NamedTuple):
    """A span of time that ends now. Both lengths are in buckets."""

    label: str
    length: int
    step_length: int

    def steps(self, now_ms: int) -> range:
        """Return the first bucket of each step."""
        end = (now_ms // BUCKET_MS // self.step_length + 1) * self.step_length
        return range(end - self.length, end, self.step_length)


HOUR = Period("last hour", BUCKETS_PER_HOUR, step_length=1)
DAY = Period("last day", BUCKETS_PER_DAY, step_length=BUCKETS_PER_HOUR // 2)


class Step(NamedTuple):
    """The runs that ended in one step of a period."""

    start: datetime
    succeeded: int
    failed: int


@dataclass(frozen=True, slots=True)
class Activity:
    """The runs of one handler that ended in a period.

    Attributes:
        period: The period.
        steps: Its steps, oldest first.
        typical_duration_s: The median duration of the successful runs, to within about 10%.
    """

    period: Period
    steps: tuple[Step, ...]
    typical_duration_s: float | None

    @property
    def succeeded(self) -> int:
        """The number of runs that succeeded."""
        return sum(step.succeeded for step in self.steps)

    @property
    def failed(self) -> int:
        """The number of runs that failed or were interrupted, even if a later try has succeeded."""
        return sum(step.failed for step in self.steps)

    @property
    def has_runs(self) -> bool:
        """Whether any run succeeded or failed."""
        return bool(self.succeeded or self.failed)

    @property
    def success_rate(self) -> float | None:
        """The fraction of these runs that succeeded, or None if there were none."""
        return self.succeeded / (self.succeeded + self.failed) if self.has_runs else None

    def format_counts(self) -> str:
        """Return a text such as `1,200 succeeded, 3 failed`. A count of 0 is omitted."""
        counts = {"succeeded": self.succeeded, "failed": self.failed}
        return ", ".join(f"{count:,} {verb}" for verb, count in counts.items() if count)

    def format_success_rate(self) -> str:
        """Return a text such as `99.9%`. It is rounded to `100%` or `0%` only if that is exact."""
        rate = self.success_rate
        if rate is None:
            return ""
        return f"{rate:.0%}" if rate in (0, 1) else f"{min(max(rate, 0.001), 0.999):.1%}"

    def format_typical_duration(self) -> str:
        """Return a text such as `250 ms`, or an empty one if no run has succeeded."""
        seconds = self.typical_duration_s
        if seconds is None:
            return ""
        if seconds >= 1:
            return format_duration(seconds)
        return f"{seconds * 1000:.0f} ms" if seconds else "under 1 ms"

    def describe(self) -> str:
        """Return a text such as `1,200 succeeded, 3 failed (99.8% success), typically 250 ms`."""
        if not self.has_runs:
            return "no runs"
        text = f"{self.format_counts()} ({self.format_success_rate()} success)"
        return f"{text}, typically {self.format_typical_duration()}" if self.succeeded else text


class HandlerActivity(NamedTuple):
    """The activity of one handler in both periods."""

    hour: Activity
    day: Activity


class RecentActivity:
    """The activity of all handlers at one point in time. A handler's tallies are parsed when it is first asked for."""

    def __init__(self, entries: Iterable[Entry], now_ms: int) -> None:
        self.entries = list(entries)
        self.now_ms = now_ms
        self._by_handler: dict[str, HandlerActivity] = {}

    @cached_property
    def handlers(self) -> set[str]:
        """The handlers that have had a run in the last day. This parses all tallies."""
        names = {name for names in skip_invalid(handlers_in, self.entries) for name in names}
        return {name for name in names if self.of(name).day.has_runs}

    def of(self, handler: str) -> HandlerActivity:
        """Return the activity of any handler."""
        if handler not in self._by_handler:
            self._by_handler[handler] = _handler_activity(self.tallies_of(handler), self.now_ms)
        return self._by_handler[handler]

    def tallies_of(self, handler: str) -> list[Tally]:
        """Return a handler's valid tallies."""
        return list(skip_invalid(partial(decode_tally, handler=handler), self.entries))


class HandlerHistory(NamedTuple):
    """A handler's activity, and for each period its backlog at the end of each step, and its peak in each step."""

    activity: HandlerActivity
    backlogs: dict[Period, list[JobCount]]
    peaks: dict[Period, list[JobCount]]


def describe_lost_counts(instances: Iterable[Instance], now_ms: int) -> str | None:
    """Return a warning if an instance with handlers has stopped reporting in the last day without a clean shutdown."""
    silent = [one for one in instances if one.handlers and not one.stopped and (is_late(one) or not one.alive)]
    last = max(silent, key=lambda one: one.seen, default=None)
    periods = [one.label for one in (HOUR, DAY) if last and to_ms(last.seen) >= one.steps(now_ms)[0] * BUCKET_MS]
    if last is None or not periods:
        return None
    return (
        f"The figures for the {' and the '.join(periods)} may be too low, because instance {last.name} stopped "
        f"reporting at {format_utc(last.seen)}. A crash loses up to a minute of counted runs. The numbers of waiting, "
        "running and failed jobs are not affected."
    )


def read_activity(store: BoundStore, now_ms: int, earlier: RecentActivity | None = None) -> RecentActivity:
    """Read the activity of all handlers, in one round trip.

    Given an `earlier` result of the same bucket, read only the entries that have been written since. So an entry that
    the store has lost remains for at most five minutes.
    """
    since_ms = now_ms - RETENTION_MS
    entries = {}
    if earlier is not None and earlier.now_ms <= now_ms and earlier.now_ms // BUCKET_MS == now_ms // BUCKET_MS:
        since_ms = earlier.now_ms - MAX_COMMIT_DELAY_MS
        entries = {entry.name: entry for entry in earlier.entries}
    entries |= {entry.name: entry for entry in store.send_request(ListEntries(EntryKind.TALLIES, max(0, since_ms)))}
    return RecentActivity(entries.values(), now_ms)


def read_handler_history(
    store: BoundStore, handler: str, now_ms: int, activity: RecentActivity | None = None
) -> HandlerHistory:
    """Read the backlog of one handler in one round trip, and the activity too unless it is given."""
    tallies = (activity or read_activity(store, now_ms)).tallies_of(handler)
    ends_ms = sorted({*_step_ends_ms(HOUR, now_ms), *_step_ends_ms(DAY, now_ms)})
    due_queries = [
        FindJobs("due", handler, min_ms=start_ms, max_ms=end_ms - 1, limit=0, count_limit=COUNT_LIMIT + 1)
        for start_ms, end_ms in pairwise([MIN_TIME_MS, *ends_ms])
    ]
    oldest_query = FindJobs("due", handler, max_ms=now_ms, limit=SAMPLE_LIMIT)
    requests: list[Request[Any]] = [ListEntries(EntryKind.HANDLER_PAUSES), oldest_query, *due_queries]
    pauses, oldest, *found = store.send_requests(requests)
    still_due = [JobCount.up_to(jobs.total, COUNT_LIMIT) for jobs in found]
    if PausesByHandler(pauses).active_global_pause(now_ms):  # A pause of all jobs takes jobs out of the index.
        still_due = [count._replace(capped=True) for count in still_due]
    backlog_at = dict(zip(ends_ms, _backlog(tallies, still_due, ends_ms), strict=True))
    backlogs = {period: [backlog_at[end_ms] for end_ms in _step_ends_ms(period, now_ms)] for period in (HOUR, DAY)}
    levels = _levels(tallies, [job.time_ms for job in oldest.jobs])
    peaks = {period: _peaks(levels, backlogs[period], period, now_ms) for period in (HOUR, DAY)}
    return HandlerHistory(_handler_activity(tallies, now_ms), backlogs, peaks)


def _handler_activity(tallies: Sequence[Tally], now_ms: int) -> HandlerActivity:
    histograms: dict[int, list[list[int]]] = defaultdict(list)
    failures: dict[int, int] = defaultdict(int)
    for tally in tallies:
        for bucket, histogram in tally.successes.items():
            histograms[bucket].append(histogram)
        for bucket, count in tally.failures.items():
            failures[bucket] += count

    def activity_in(period: Period) -> Activity:
        steps, step_histograms = [], []
        for first in period.steps(now_ms):
            buckets = range(first, first + period.step_length)
            successes = _add_histograms(one for bucket in buckets for one in histograms[bucket])
            steps.append(Step(from_ms(first * BUCKET_MS), sum(successes), sum(failures[one] for one in buckets)))
            step_histograms.append(successes)
        return Activity(period, tuple(steps), _median_s(_add_histograms(step_histograms)))

    return HandlerActivity(activity_in(HOUR), activity_in(DAY))


def _add_histograms(histograms: Iterable[list[int]]) -> list[int]:
    return [sum(counts) for counts in zip_longest(*histograms, fillvalue=0)]


def _median_s(histogram: list[int]) -> float | None:
    """Return the median duration in a histogram. It has two significant digits, as the bins allow no more."""
    total = sum(histogram)
    if not total:
        return None
    median_bin = bisect_left(list(accumulate(histogram)), (total + 1) // 2)
    return float(f"{round(BIN_DURATIONS_MS[median_bin]) / 1000:.2g}")


def _step_ends_ms(period: Period, now_ms: int) -> list[int]:
    """Return the first millisecond after each step. The last step includes `now_ms`."""
    return [first * BUCKET_MS for first in period.steps(now_ms)[1:]] + [now_ms + 1]


def _backlog(tallies: Sequence[Tally], still_due: Sequence[JobCount], ends_ms: Sequence[int]) -> list[JobCount]:
    """Return the backlog just before each of the times in `ends_ms`.

    For each of these times, `still_due` has the waiting jobs that became due since the previous one.
    """
    changes = [count.value for count in still_due]
    for tally in tallies:
        for bucket, change in tally.backlog_changes.items():
            index = bisect_left(ends_ms, bucket * BUCKET_MS + 1)
            if index < len(changes):  # A bucket is in the future if the store's clock was set back.
                changes[index] += change
    is_capped = accumulate((count.capped for count in still_due), max)
    return [JobCount(max(0, value), capped) for value, capped in zip(accumulate(changes), is_capped, strict=True)]


def _levels(tallies: Sequence[Tally], still_due_ms: Iterable[int]) -> dict[int, int]:
    """Return the backlog after each tick in which it has changed, given the times of the jobs that are still due."""
    changes = Counter(due_ms // TICK_MS for due_ms in still_due_ms)
    for tally in tallies:
        at_bucket_ends = {(bucket + 1) * BUCKET_MS // TICK_MS - 1: n for bucket, n in tally.backlog_changes.items()}
        changes.update(tally.tick_changes or at_bucket_ends)
    ticks = sorted(changes)
    return dict(zip(ticks, accumulate(changes[tick] for tick in ticks), strict=True))


def _peaks(levels: dict[int, int], at_ends: list[JobCount], period: Period, now_ms: int) -> list[JobCount]:
    """Return the largest backlog of each step, given that at its end."""
    peaks = list(at_ends)
    starts_ms = [first * BUCKET_MS for first in period.steps(now_ms)]
    for tick, level in levels.items():
        if starts_ms[0] <= tick * TICK_MS <= now_ms:
            index = bisect_right(starts_ms, tick * TICK_MS) - 1
            peaks[index] = max(peaks[index], peaks[index]._replace(value=level))
    return peaks
