"""Looks: what the pages show of a store, and what it costs to ask for it.

A look writes nothing. What is the same for all who look (names, instances, settings) is asked for once a moment, and a
job's history only once it has changed. Any thread may call any method; the memory is replaced as a whole, so that two
threads at worst ask for the same.
"""

from __future__ import annotations

import copy
import statistics
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, TypeVar, cast

from leaselib._model.views import Run
from leaselib._monitoring.overview import Clock, JobView, clock_of, job_names, overview, recent
from leaselib._process import lifecycle
from leaselib._util import clock as _clock
from leaselib.stores import MemoryStore, Store
from leaselib.stores._admin import AuditEntry, Instance
from leaselib.stores._finding import Finding

T = TypeVar("T")
TIMEOUT_S = 5.0
PAGE, DRAWN, HISTORY = 30, 24, 50
"""So many jobs are on a page, so many runs of each are drawn, and so many are on a job's own page."""
KEPT = 3000
"""So many histories are remembered."""


@dataclass(frozen=True, slots=True)
class Listed:
    """A page of the list of jobs: how many there are, how many were found, on which pages, and those that are shown."""

    total: int
    found: int
    page: int
    last: int
    jobs: list[JobView]
    history: dict[str, tuple[Run, ...]]


def looking(store: Store) -> Store:
    """The store as somebody sees it who creates nothing; a given one stays as it is for its other users."""
    if isinstance(store, MemoryStore):  # a place of its own, in which looks make nothing
        return store
    store = copy.copy(store)
    store._begin()
    lifecycle.track(store)
    store.only_looks = True
    return store


class Looks:
    """What there is to see in a store."""

    def __init__(self, store: Store) -> None:
        self.store = looking(store)
        self._kept: dict[str, tuple[int, int, Any]] = {}
        self._histories: dict[str, tuple[object, tuple[Run, ...]]] = {}

    def now(self) -> datetime:
        return self.store.now(timeout=TIMEOUT_S)

    def instances(self) -> list[Instance]:
        return self._for_a_while("instances", 1, lambda: self.store.instances(timeout=TIMEOUT_S))

    def names(self) -> list[str]:
        """Of all jobs."""
        return self._for_a_while("names", 1, lambda: job_names(self.store, self.instances(), timeout=TIMEOUT_S))

    def acts(self) -> list[AuditEntry]:
        return self.store.acts(timeout=TIMEOUT_S)

    def jobs(self, search: str, page: int, now: datetime) -> Listed:
        """The jobs whose names hold that text, in whatever case: one page of them."""
        names = self.names()
        found = [name for name in names if search.casefold() in name.casefold()] if search else names
        last = max(1, -(-len(found) // PAGE))
        page = min(page, last)
        views = self.views(found[(page - 1) * PAGE : page * PAGE], now)
        return Listed(len(names), len(found), page, last, views, self._history(views))

    def views(self, names: list[str], now: datetime) -> list[JobView]:
        return overview(self.store, names, self.instances(), now, timeout=TIMEOUT_S)

    def runs(self, job: str) -> list[Run]:
        """The job's newest runs, newest slot first; none if they can't be read."""
        return list(recent(self.store, [job], HISTORY, timeout=TIMEOUT_S)[job])

    def clock(self) -> Clock:
        return clock_of(self.store, TIMEOUT_S)

    def answers_ms(self) -> float:
        """How long the store takes to answer, in milliseconds: the median of five questions."""
        took = []
        for _ in range(5):
            before_ns = _clock.SYSTEM.boot_ns()
            self.store.ping(timeout=TIMEOUT_S)
            took.append(_clock.SYSTEM.boot_ns() - before_ns)
        return statistics.median(took) / 1e6

    def findings(self) -> list[Finding]:
        """What `leaselib check` says of the server's settings."""
        return self._for_a_while("findings", 30, lambda: self.store.examine(timeout=TIMEOUT_S))

    def _for_a_while(self, what: str, seconds: float, ask: Callable[[], T]) -> T:
        """The answer, no older than that, or than twenty times what it takes to ask; one slow answer doesn't count."""
        now_ms = _clock.SYSTEM.boot_ms()
        until_ms, before_ms, known = self._kept.get(what, (0, 0, None))
        if now_ms >= until_ms:
            known = ask()
            took_ms = _clock.SYSTEM.boot_ms() - now_ms
            self._kept[what] = now_ms + max(int(seconds * 1000), 20 * min(took_ms, before_ms)), took_ms, known
        return cast("T", known)

    def _history(self, views: Iterable[JobView]) -> dict[str, tuple[Run, ...]]:
        """The newest runs of each, asked for anew if one started or ended since."""
        marks = {view.name: _mark(view) for view in views if view.last}
        stale = [name for name, mark in marks.items() if self._histories.get(name, ((), ()))[0] != mark]
        if stale:
            fresh = recent(self.store, stale, DRAWN, timeout=TIMEOUT_S)
            known = self._histories if len(self._histories) < KEPT else {}
            self._histories = known | {name: (marks[name], runs) for name, runs in fresh.items()}
        return {name: self._histories[name][1] for name in marks if name in self._histories}


def _mark(view: JobView) -> object:
    """What changes whenever a run of the job starts or ends."""
    return [(run.slot, run.status, run.attempt) for run in (view.last, *view.unfinished) if run], view.counts
