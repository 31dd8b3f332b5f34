"""What many instances ask of the store that they share: counts, which are the same on any machine.

    python benchmarks/bench_instances.py [--times 10]

The instances are real cores on virtual time, with a MemoryStore that answers within two milliseconds. `--times` makes
all of them so much busier: more jobs, more runs, more idle instances.
"""

from __future__ import annotations

import argparse
import heapq
import itertools
import random
from collections import Counter
from collections.abc import Callable
from typing import Any, NamedTuple

from leaselib._config.options import job_options
from leaselib._core import Ask, Attempt, Core, Crew, Job, Lane, Want
from leaselib._core.contact import LONG_MS
from leaselib._model.records import Record
from leaselib._model.requests import ClaimRequest, Request
from leaselib._runtime.engine import NEWS_MS
from leaselib._util.randomness import RandomSource
from leaselib.errors import StoreError
from leaselib.schedules import Every
from leaselib.stores import MemoryStore
from leaselib.testing._instance import Clock

DUE_MS = 1_800_000_000_000
"""All jobs are due at this full hour, and not again before the next."""
EARLY_MS = 5_000
"""Instances start so long before, each at its own moment."""
WAY_MS = 1


class Scene(NamedTuple):
    """Instances with the same jobs, and from when until when their calls are counted, in seconds after `DUE_MS`."""

    instances: int
    jobs: int
    workers: int
    run_s: float
    from_s: int
    until_s: int


class Dice(RandomSource):
    """Chance that a seed decides."""

    def __init__(self, seed: int) -> None:
        self._random = random.Random(seed)  # type: ignore[assignment]

    def token(self) -> str:
        return f"{self._random.getrandbits(128):032x}"


class World:
    """The time, the store, and what it was asked."""

    def __init__(self) -> None:
        self.clock = Clock(DUE_MS - EARLY_MS)
        self.store = MemoryStore(clock=self.clock)
        self.asked: Counter[str] = Counter()  # calls by kind, `trips`, and `won`: the claims that did
        self._events: list[tuple[int, int, Callable[[], None]]] = []
        self._tie = itertools.count()

    def at(self, due_ms: int, what: Callable[[], None]) -> None:
        """Has that happen then."""
        heapq.heappush(self._events, (due_ms, next(self._tie), what))

    def advance(self, until_ms: int) -> None:
        """Lets all happen that is due before that time."""
        while self._events[0][0] < until_ms:
            self.clock.now_ms, _, happen = heapq.heappop(self._events)
            happen()

    def execute(self, calls: list[Request]) -> list[Any]:
        """Asks the store, and counts."""
        answers = self.store.execute(calls, 1)
        self.asked["trips"] += 1
        self.asked.update(type(call).__name__ for call in calls)
        self.asked["won"] += sum(
            isinstance(call, ClaimRequest) and answer.outcome == "won"
            for call, answer in zip(calls, answers, strict=True)
        )
        return answers


class Instance:
    """A core and its port. Handlers do nothing but last."""

    def __init__(self, world: World, number: int, scene: Scene) -> None:
        self.world, self.run_ms = world, round(scene.run_s * 1000)
        self.core = Core(f"instance-{number}", Crew(scene.workers, card={}, news_ms=NEWS_MS), self, Dice(number))
        hourly, options = Every(hours=1), job_options({})
        for job in range(scene.jobs):
            self.core.add(Job(f"job{job}", hourly, options))
        self._alarm_ms = LONG_MS * 10
        world.at(world.clock.now_ms + number % 1_000, self.turn)

    # ---- the port ----------------------------------------------------------------------------------------------------

    def begin(self, attempt: Attempt) -> None:
        """See Port."""
        now = self.world.clock.now_ms
        assert self.core.attempts.started(attempt, now)
        self.world.at(now + self.run_ms, lambda: self._end(attempt))

    def abort(self, attempt: Attempt) -> None:
        """See Port."""
        raise AssertionError(f"{attempt} was aborted: {attempt.abort_reason}")

    def outcome(self, want: Want, answer: str | StoreError) -> None:
        """See Port. Nobody claims by hand here."""

    def tell(self, name: str, record: Record | None = None, **about: Any) -> None:
        """See Port. Nothing else happens here."""
        assert name in ("start", "success"), (name, about)

    # ---- what the threads of an instance do --------------------------------------------------------------------------

    def _end(self, attempt: Attempt) -> None:
        self.core.attempts.ended(attempt, None, None, self.world.clock.now_ms)
        self.turn()

    def turn(self) -> None:
        """Sends what is to be sent, and sees to it that this is called again when there is more."""
        now, core = self.world.clock.now_ms, self.core
        for lane in (core.contact.runs, core.contact.beats):
            sent = core.trip(lane, now, now)
            if sent:
                self.world.at(now + WAY_MS, lambda lane=lane, sent=sent: self._arrive(lane, sent, now))  # type: ignore[misc]
        due_ms = core.beats_due(now)
        if not core.contact.runs.travelling:  # else its answer makes the next turn
            due_ms = min(due_ms, core.due(now, LONG_MS))
        due_ms = max(due_ms, now + 1)
        if not now < self._alarm_ms <= due_ms:
            self._alarm_ms = due_ms
            self.world.at(due_ms, self._wake)

    def _wake(self) -> None:
        if self.world.clock.now_ms == self._alarm_ms:  # else an earlier one was set since
            self.turn()

    def _arrive(self, lane: Lane, sent: list[tuple[Ask, Request]], sent_ms: int) -> None:
        answers = self.world.execute([call for _, call in sent])

        def back() -> None:
            self.core.answered(lane, sent, answers, sent_ms, self.world.clock.now_ms)
            self.turn()

        self.world.at(self.world.clock.now_ms + WAY_MS, back)


def count(scene: Scene) -> Counter[str]:
    """What the store was asked in that scene."""
    world = World()
    for number in range(scene.instances):
        Instance(world, number, scene)
    world.advance(DUE_MS + scene.from_s * 1000)
    world.asked.clear()
    world.advance(DUE_MS + scene.until_s * 1000)
    return world.asked


def main() -> None:
    """Prints a line for each scene."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--times", type=int, default=1)
    times = parser.parse_args().times

    due = Scene(instances=20, jobs=1_000 * times, workers=10, run_s=0.01, from_s=-1, until_s=60)
    asked = count(due)
    claims, ends, trips = (asked[kind] / asked["won"] for kind in ("ClaimRequest", "Finish", "trips"))
    print(f"{due.jobs:,} jobs due at once, {due.instances} instances: {asked['won']:,} runs")
    print(f"  for each run {claims:.1f} claims and {ends:.1f} ends, in {trips:.1f} trips", flush=True)

    long = Scene(instances=20, jobs=600 * times, workers=36 * times, run_s=600, from_s=60, until_s=120)
    asked, seconds = count(long), long.until_s - long.from_s
    beats, looks, trips = (asked[kind] / seconds for kind in ("Heartbeat", "Look", "trips"))
    print(f"{long.jobs:,} runs that go on, {long.instances} instances")
    print(f"  {beats:,.1f} heartbeats and {looks:.1f} questions a second, in {trips:.1f} trips", flush=True)

    idle = Scene(instances=100 * times, jobs=10, workers=10, run_s=0.01, from_s=60, until_s=660)
    asked, seconds = count(idle), idle.until_s - idle.from_s
    look, news, told, trips = (asked[kind] / seconds for kind in ("Look", "Board", "Post", "trips"))
    print(f"{idle.instances:,} idle instances: {trips:.1f} trips a second")
    print(f"  a second {look:.1f} questions for dead runs, {news:.1f} for news, {told:.1f} signs of life", flush=True)


if __name__ == "__main__":
    main()
