"""Overview: what people are shown of a store's jobs, put together from what runs, instances and people left there.

The command line, the dashboard and programs that ask for JSON all show this. No instance has to run.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import takewhile
from typing import Any, NamedTuple

from leaselib._model.records import JobMetadata, JobState
from leaselib._model.requests import ListEntries, ListRuns
from leaselib._model.views import JobStatus, Override, Run, Skip
from leaselib._util import clock
from leaselib._util.clock import from_ms, to_ms
from leaselib._util.formatting import SECOND
from leaselib.errors import ConfigurationError, StoreError
from leaselib.schedules import Schedule, schedule_of
from leaselib.stores import Store
from leaselib.stores._admin import Instance
from leaselib.stores._base import COUNTED
from leaselib.stores._validation import skip_invalid

GRACE_MS = 15_000
"""A slot is overdue once nothing has become of it for so long, and for as long as its claim may be late."""
DEFAULT_LATE_MS = 60_000
REMOVED = timedelta(days=1)
"""A job is taken for removed if all instances that had it were stopped in order so long ago."""


@dataclass(frozen=True, slots=True)
class Progress:
    """How far a handler is, in its own words."""

    done: float
    total: float | None  # how much there is to do, if it told
    text: str
    at: datetime  # when the store was told so
    left: timedelta | None = None  # how long the rest takes if it goes on as before; None once that is over

    @property
    def part(self) -> float | None:
        """How much of it is done, from 0 to 1, if that can be said."""
        return min(1.0, max(0.0, self.done / self.total)) if self.total else None


@dataclass(frozen=True, slots=True)
class Version:
    """A job as some instances have it."""

    schedule: str  # as `Schedule.describe` has it
    options: dict[str, Any]  # those that aren't as by default; durations in milliseconds
    instances: tuple[str, ...]  # the living first
    alive: int  # how many of them live
    since: datetime  # when the first of them started
    until: datetime  # when the last of them was seen
    stopped: bool = False  # all of them, and in order


@dataclass(frozen=True, slots=True)
class JobView:
    """A job at a glance. What isn't told here is as in JobStatus."""

    name: str
    schedule: str | None  # what somebody has set, or what the newest instance says
    next: datetime | None  # None also while it is paused for good, or if no living instance has it
    overdue: datetime | None  # the slot that was due last, if it neither ran nor was skipped, and is too late now
    overdue_since: datetime | None  # the first slot of which nothing became since something did
    versions: tuple[Version, ...]  # how instances have it, the newest first
    last: Run | None
    unfinished: tuple[Run, ...]
    progress: dict[datetime, Progress]  # of the unfinished runs that tell, by slot
    counts: dict[str, int]
    skipped: Skip | None
    paused: Override | None
    rescheduled: Override | None
    error: str | None
    steered_ms: int  # when its last pause ends or ended, or a schedule was set or taken back; 0 if never


class Clock(NamedTuple):
    """A store's clock, the seconds that it is ahead of this machine's, and by how many that may be wrong. With another
    `epoch` the store was emptied or replaced; with none nobody has used it.
    """

    now: datetime
    epoch: str
    offset: float
    error: float

    def __str__(self) -> str:
        return f"{self.offset:+.3f} s to this machine's (± {self.error:.3f})"


def clock_of(store: Store, timeout: float) -> Clock:
    """Reads the clock, over a connection that is there already: only the way is to be measured."""
    before_ms = clock.SYSTEM.wall_ms()
    pong = store.ping(timeout=timeout)
    after_ms = clock.SYSTEM.wall_ms()
    offset_s = (pong.now - from_ms((before_ms + after_ms) // 2)) / SECOND
    return Clock(pong.now, pong.epoch, offset_s, max(1, after_ms - before_ms) / 2000)


def job_names(store: Store, instances: Iterable[Instance], *, timeout: float = 10.0) -> list[str]:
    """The names of all jobs that ran here, or that an instance has or had lately, sorted."""
    return sorted({*store.jobs(timeout=timeout), *(job for instance in instances for job in instance.jobs)})


def overview(
    store: Store,
    names: list[str] | None = None,
    instances: list[Instance] | None = None,
    now: datetime | None = None,
    *,
    timeout: float = 10.0,
) -> list[JobView]:
    """How these jobs are, or all: what `leaselib status` shows. The store's instances and time are read unless given.

    It costs what is asked for, however many others there are.
    """
    instances = store.instances(timeout=timeout) if instances is None else instances
    names = job_names(store, instances, timeout=timeout) if names is None else names
    now = now or store.now(timeout=timeout)
    (told,) = store.send_requests([ListEntries("progress")], timeout) if names else ([],)
    progress, programs = {name: (at_ms, text) for name, at_ms, text in told}, programs_of(instances)
    states = store.job_states(names, COUNTED, timeout)
    read_ms = to_ms(store.now(timeout=timeout)) if states else 0  # a pause may have ended since `now`
    return [
        _view(state.to_status(read_ms), state.notes, programs, progress, now)
        if isinstance(state, JobState)
        else _view(JobStatus(job, error=str(state)), {}, programs, progress, now)
        for job, state in states.items()
    ]


def _view(
    status: JobStatus,
    notes: JobMetadata,
    programs: list[list[Instance]],
    progress: dict[str, tuple[int, str]],
    now: datetime,
) -> JobView:
    versions = _versions(status.job, programs)
    steered_ms = max(notes.get("paused", [0])[0] or 0, notes.get("schedule", [0, 0])[1])
    text = status.rescheduled.schedule if status.rescheduled else versions[0].schedule if versions else None
    schedule, next_slot, overdue, since = read_schedule(text), None, None, None
    if schedule is not None and not (status.paused and status.paused.until is None):
        if any(version.alive for version in versions):
            until = status.paused.until if status.paused else None
            next_ms = schedule.next_ms(to_ms(now) if until is None else to_ms(until) - 1)
            next_slot = None if next_ms is None else from_ms(next_ms)
        if versions and not status.paused:
            overdue, since = _overdue(status, steered_ms, schedule, versions, now)
    told = skip_invalid(lambda run: (run.slot, _progress(run, progress, now)), status.unfinished)
    return JobView(
        status.job,
        text,
        next_slot,
        overdue,
        since,
        versions,
        status.last,
        status.unfinished,
        dict(told),
        dict(status.counts),
        status.skipped,
        status.paused,
        status.rescheduled,
        status.error,
        steered_ms,
    )


def programs_of(instances: list[Instance]) -> list[list[Instance]]:
    """The instances that have the same jobs together, the living first. There are few programs, whatever runs them."""
    found: dict[int, list[Instance]] = {}
    for instance in sorted(instances, key=lambda instance: (not instance.alive, instance.name)):
        found.setdefault(id(instance.jobs), []).append(instance)  # which they share
    return list(found.values())


def _versions(job: str, programs: list[list[Instance]]) -> tuple[Version, ...]:
    """How instances have a job; the newest first, and before all others those that live."""
    found: dict[str, list[Instance]] = {}
    for instances in programs:
        if (card := instances[0].jobs.get(job)) is not None:
            found.setdefault(json.dumps(card, sort_keys=True), []).extend(instances)
    versions = []
    for text, having in found.items():
        card = json.loads(text)
        having.sort(key=lambda one: not one.alive)
        versions.append(
            Version(
                card.pop("schedule"),
                card,
                tuple(one.name for one in having),
                sum(one.alive for one in having),
                min(one.since for one in having),
                max(one.seen for one in having),
                all(one.stopped for one in having),
            )
        )
    return tuple(sorted(versions, key=lambda version: (version.alive > 0, version.since), reverse=True))


def read_schedule(text: str | None) -> Schedule | None:
    """The schedule, if it is one of an interval or a cron expression: programs may have others."""
    try:
        return None if text is None else schedule_of(text)
    except ConfigurationError:
        return None


def _overdue(
    status: JobStatus, steered_ms: int, schedule: Schedule, versions: tuple[Version, ...], now: datetime
) -> tuple[datetime, datetime] | tuple[None, None]:
    """The latest slot whose time is over, and the first, if nothing became of them though instances had the job."""
    late_ms = max(version.options.get("max_late_ms", DEFAULT_LATE_MS) for version in versions)
    slot_ms = schedule.latest_ms(to_ms(now) - late_ms - GRACE_MS)
    newest = versions[0]  # which may have moved the schedule
    if slot_ms is None or (newest.stopped and now - newest.until > REMOVED):
        return None, None
    since = min(version.since for version in takewhile(lambda version: version.schedule == newest.schedule, versions))
    # Nothing is due from before a pause ended, or a schedule was set or taken back.
    known_ms = max(to_ms(since), steered_ms)
    skipped = status.skipped if status.skipped and status.skipped.reason != "late" else None  # no reason of the job's
    dealt_with = [to_ms(other.slot) for other in (skipped, status.last, *status.unfinished) if other]
    if slot_ms < known_ms or any(other >= slot_ms for other in dealt_with):
        return None, None
    first_ms = schedule.next_ms(max([known_ms - 1, *dealt_with]))
    return from_ms(slot_ms), from_ms(slot_ms if first_ms is None else first_ms)


def _progress(run: Run, told: dict[str, tuple[int, str]], now: datetime) -> Progress:
    at_ms, words = told[f"{to_ms(run.slot)} {run.job}"]
    done, total, text, _ = json.loads(words)  # and when, on a clock that may not be the store's
    part = done / (total or math.inf)
    at, left, begun = from_ms(at_ms), None, run.attempts[0].started_at  # what earlier attempts did counts
    with suppress(OverflowError):  # it takes for ever
        left = (at - begun) * (1 / part - 1) - (now - at) if 0 < part <= 1 else None
    return Progress(done, total, text[:200], at, left if left and left > timedelta() else None)


def recent(store: Store, names: list[str], limit: int, *, timeout: float = 10.0) -> dict[str, tuple[Run, ...]]:
    """The newest runs of each of these jobs, newest slot first, in one trip. Of a job at fault there are none."""
    found: dict[str, tuple[Run, ...]] = {}
    for name, answer in zip(names, store.send_batch([ListRuns(name, limit) for name in names], timeout), strict=True):
        if isinstance(answer, StoreError) and answer.job is None:
            raise answer
        found[name] = () if isinstance(answer, StoreError) else tuple(record.to_run() for record in answer)
    return found
