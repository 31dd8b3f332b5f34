"""Alarms: once a minute one of all instances looks whether jobs are overdue, and tells of each such slot once.

`Watch` is asked by the core, and costs each instance one small call a minute: whoever's notice of that minute comes
first on the store's board looks. `find_overdue` does so, on a thread of its own; it alone talks to the store.

A job that no living instance has is told once, for the first slot that it misses, and not again until an instance has
it. If its last instance was stopped in order, and others of that program (which have another of its jobs) go on, it was
removed, and isn't told at all.

Jobs that only wait cost next to nothing: each search leaves a notice, and the next looks at what was due since.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from operator import itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from leaselib._model.records import JobState
from leaselib._model.requests import ListEntries, PutEntry
from leaselib._model.rules import MIN_TIME_MS
from leaselib._monitoring.overview import DEFAULT_LATE_MS, GRACE_MS, JobView, overview, programs_of, read_schedule
from leaselib._util.clock import from_ms, to_ms
from leaselib.stores._validation import skip_invalid

if TYPE_CHECKING:
    from leaselib.errors import StoreError
    from leaselib.stores import Store
    from leaselib.stores._admin import Instance

Notice = tuple[str, int, str]
LATE_MS = 5_000
"""An instance that looks so much later than it was to has slept."""
TIMEOUT_S = 10.0
AT_ONCE = 500
"""So many jobs are looked at before the next question whether to go on."""
GIVE_UP_MS, KEPT_MS = 60_000, 600_000
"""So long an instance looks at most; so long the board remembers a slot that was told, and the latest of each job for
ever."""
WHOLE_MS = 3_600_000
"""So often all jobs are looked at, whatever was due."""




class Overdue(NamedTuple):
    """A slot of which nothing became, and why, as far as that is known."""

    job: str
    slot_ms: int
    why: str


class Program:
    """The instances that have the same jobs. There are few, however many instances there are.

    `added`: by when an instance started, when it got its last job.
    """

    def __init__(self, instances: list[Instance], added: dict[int, int]) -> None:
        self.jobs, self.living = instances[0].jobs, sum(instance.alive for instance in instances)
        self.last = max(instances, key=lambda instance: instance.seen)
        self.since_ms = min(to_ms(instance.since) for instance in instances)
        self.newest_ms = max(to_ms(instance.since) for instance in instances)
        self.living_ms = min((to_ms(one.since) for one in instances if one.alive), default=-MIN_TIME_MS)
        self.added_ms = min(added.get(to_ms(one.since), to_ms(one.since)) for one in instances)
        self.as_one = replace(self.last, since=from_ms(self.since_ms), alive=self.living > 0)


def find_overdue(store: Store, go_on: Callable[[], bool]) -> Iterator[Overdue]:
    """Those that nobody has told yet. From then on they count as told."""
    spare = len(store._spare)
    try:
        boards = [ListEntries(kind) for kind in ("instances", "overdue", "searched", "acts")]
        cards, told, searched, acts = store.send_requests(boards, TIMEOUT_S)
        added = dict(skip_invalid(lambda card: itemgetter("since", "added")(json.loads(card[2])), cards))
        programs = [Program(together, added) for together in programs_of(store.instances(timeout=TIMEOUT_S))]
        slots = skip_invalid(lambda notice: (notice[0].split(" ", 1)[1], int(notice[0].split(" ")[0])), told)
        latest = dict(sorted(slots))  # that was told, by job
        names = sorted({job for program in programs for job in program.jobs})
        now_ms, again = to_ms(store.now(timeout=TIMEOUT_S)), list[str]()
        unsure = _unsure(searched, acts, programs, now_ms)
        unsure = names if unsure is None else unsure
        for start in range(0, len(unsure), AT_ONCE):
            if not go_on():
                return
            states = store.job_states(unsure[start : start + AT_ONCE], 1, TIMEOUT_S)
            again += [job for job, its in states.items() if not isinstance(its, JobState) or "schedule" in its.notes]
            found = _look_at(store, states, programs, latest, now_ms)
            posts = [PutEntry("overdue", f"{each.slot_ms} {each.job}", "-") for each in found]
            before = store.send_requests(posts, TIMEOUT_S) if posts and go_on() else [True] * len(posts)
            yield from (each for each, known in zip(found, before, strict=True) if not known)
        old_ms = now_ms - KEPT_MS
        kept = {f"{latest[job]} {job}" for job in names if job in latest}
        gone = [PutEntry("overdue", name, "") for name, at_ms, _ in told if at_ms < old_ms and name not in kept]
        done = [PutEntry("searched", "last", json.dumps([now_ms, again]))] if go_on() else []
        posts = [*gone, *_left_behind(store, old_ms), *done]
        for start in range(0, len(posts), AT_ONCE):
            store.send_requests(posts[start : start + AT_ONCE], TIMEOUT_S)
    finally:
        with contextlib.suppress(IndexError):  # an instance keeps no connection for this
            while len(store._spare) > spare:
                store._spare.pop().close()


def _left_behind(store: Store, old_ms: int) -> list[PutEntry]:
    """What removes the progress of ended runs, whose runners died or lost them before they could."""
    old = {name for name, at_ms, _ in store.send_request(ListEntries("progress"), TIMEOUT_S) if at_ms < old_ms}
    for job, state in store.job_states({name.partition(" ")[2] for name in old}, 0, TIMEOUT_S).items():
        if isinstance(state, JobState):
            old -= {f"{run.slot_ms} {job}" for run in state.unfinished}
    return [PutEntry("progress", name, "") for name in sorted(old)]


@lru_cache(maxsize=1_000)
def _over_ms(text: str, at_ms: int) -> int:
    schedule = read_schedule(text)
    return (schedule and schedule.latest_ms(at_ms)) or MIN_TIME_MS


def _due_ms(card: Mapping[str, Any], now_ms: int) -> int:
    """The job's latest slot whose time is over."""
    return _over_ms(card["schedule"], now_ms - card.get("max_late_ms", DEFAULT_LATE_MS) - GRACE_MS)


def _unsure(searched: list[Notice], acts: list[Notice], programs: list[Program], now_ms: int) -> list[str] | None:
    """The jobs that may have become overdue since the last search; None: any. Its notice names those whose slots their
    cards don't tell, and those that couldn't be read.
    """
    changed_ms = max([0, *(at_ms for _, at_ms, _ in acts), *(program.newest_ms for program in programs)])
    with contextlib.suppress(IndexError, ValueError, TypeError):  # there was none; and anybody may write anything
        then_ms, again = json.loads(searched[0][2])
        if max(changed_ms, now_ms - now_ms % WHOLE_MS) < then_ms <= now_ms:
            named, cards = set(again), (pair for program in programs for pair in program.jobs.items())
            return sorted({job for job, its in cards if job in named or _due_ms(its, now_ms) > _due_ms(its, then_ms)})
    return None


def _look_at(
    store: Store, states: dict[str, JobState | StoreError], programs: list[Program], latest: dict[str, int], now_ms: int
) -> list[Overdue]:
    """Which of these jobs are overdue, and weren't told. Most have run or weren't due, which little work shows."""

    def is_well(state: JobState) -> bool:
        having = [program for program in programs if state.job in program.jobs]
        due_ms = max(_due_ms(program.jobs[state.job], now_ms) for program in having)
        ran = state.newest is not None and state.newest.slot_ms >= due_ms
        return "schedule" not in state.notes and (ran or all(due_ms < program.since_ms for program in having))

    suspects = [job for job, state in states.items() if isinstance(state, JobState) and not is_well(state)]
    views = overview(store, suspects, [program.as_one for program in programs], from_ms(now_ms), timeout=TIMEOUT_S)
    found = []
    for view in views:
        having = [program for program in programs if view.name in program.jobs]
        slot_ms = MIN_TIME_MS if view.overdue is None else to_ms(view.overdue)
        told_ms = latest.get(view.name, MIN_TIME_MS)
        if slot_ms > told_ms and slot_ms >= _known_ms(view, having):
            why = _why(slot_ms, having, programs, told_ms)
            found += [] if why is None else [Overdue(view.name, slot_ms, why)]
    return found


def _known_ms(view: JobView, having: list[Program]) -> int:
    """Since when instances have the job with this schedule. If it never ran, it may have come later than they."""
    same = [program for program in having if program.jobs[view.name]["schedule"] == view.schedule]
    return min((each.added_ms if view.last is None else each.since_ms for each in same), default=MIN_TIME_MS)


def _why(slot_ms: int, having: list[Program], programs: list[Program], told_ms: int) -> str | None:
    """Why nothing became of a slot of a job that these have, as far as is known; None if nobody is to be told."""
    living = sum(program.living for program in having)
    since_ms = min(program.living_ms for program in having)
    if living and slot_ms < since_ms:
        return f"no instance had the job then; one has it since {_when(from_ms(since_ms))}"
    program = max(having, key=lambda program: program.last.seen)
    last = program.last
    if living:  # or just dead
        heard = f"{last.name} was heard of last, at {_when(last.seen)}"
        return f"no instance started it: {living} with the job may be busy, or cut off from the store; {heard}"
    removed = last.stopped and any(o.living and not o.jobs.keys().isdisjoint(program.jobs) for o in programs)
    if removed or told_ms >= to_ms(last.seen):
        return None
    how = "was stopped" if last.stopped else "was heard of last"
    return f"no instance has the job since {_when(last.seen)}, when {last.name} {how}"


def _when(instant: datetime) -> str:
    return f"{instant:%Y-%m-%d %H:%M:%S} UTC"
