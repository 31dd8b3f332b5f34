"""Harness: real cores on virtual time, against a MemoryStore, with a network that does what a test says.

`World` is time itself: whatever happens is an event at a time, carried out in order. An `Instance` does what the engine
does with its threads, without one: two lanes, workers, and a heartbeat thread for each attempt. Trips to the store
travel as `World.fate` says, handlers last as long as `World.work` says. No thread, no sleep; the same seed gives the
same history. Tests of the core use it as it is; `simulation` adds faults, and overrides methods of both classes for
that, also with an underscore.

Clocks: the world's true time, the store's (`store_offset_ms` away from it), and each instance's boot and wall clocks.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

from leaselib._config.options import JobOptions, job_options
from leaselib._core import Ask, Attempt, Core, Crew, Job, Lane, Want
from leaselib._model import requests
from leaselib._model.records import ClaimRequest, Record
from leaselib._model.requests import READ_REQUESTS, GetJobStates, Ping
from leaselib._model.views import Run
from leaselib._util.clock import from_ms
from leaselib.errors import StoreError
from leaselib.schedules import Every, Schedule
from leaselib.stores import MemoryStore

START_MS = 1_699_999_200_000
"""The world begins at a whole hour."""
REQUEST_KINDS = {
    ClaimRequest: "claim",
    requests.Heartbeat: "heartbeat",
    requests.Finish: "finish",
    requests.Release: "release",
    requests.GetRun: "get",
    requests.ListRuns: "runs",
    requests.ListJobs: "jobs",
    requests.Purge: "purge",
    requests.Ping: "ping",
    requests.ScanExpired: "look",
    requests.Cancel: "cancel",
    requests.UpdateJobMetadata: "steer",
    requests.PutEntry: "post",
    requests.ListEntries: "board",
    requests.GetJobStates: "states",
}


class SeededChance:
    """Chance that a seed decides. With `share` set, every draw is that share of its range; tokens are counted."""

    def __init__(self, seed: str, share: float | None = None) -> None:
        self._random, self._name, self._count = random.Random(seed), seed, 0
        self.share = share

    def uniform(self, low: float, high: float) -> float:
        """See Chance."""
        return self._random.uniform(low, high) if self.share is None else low + self.share * (high - low)

    def token(self) -> str:
        """See Chance."""
        self._count += 1
        return f"{self._name}-{self._count}"


class JobSpec(NamedTuple):
    """A job as a program registers it."""

    name: str
    schedule: Schedule
    options: JobOptions


@dataclass(slots=True)  # not frozen, which would make the making of one three times as slow; nobody changes one
class Call:
    """One call of a trip: its `kind` is claim, heartbeat, finish, release, states, ping or probe."""

    instance: str
    kind: str
    job: str
    token: str | None
    sent_ms: int
    body: Any


@dataclass(slots=True)
class Trip:
    """What a lane sends at once."""

    lane: str
    calls: list[Call]
    timeout_ms: int

    @property
    def writes(self) -> bool:
        """Whether a store that takes no writes refuses it."""
        return any(type(call.body) not in READ_REQUESTS and call.kind != "ping" for call in self.calls)


@dataclass(frozen=True)
class Fate:
    """What becomes of a trip: how long it travels, and what is lost.

    `error` comes instead of the answers; with `carried_out` the store did what was asked all the same. With `alone`
    that is so for these calls only, and the others are answered. With `place` it is that of a place of the store: each
    call's error names its job, and what isn't about a job is answered elsewhere.
    """

    out_ms: int = 0
    back_ms: int = 0
    error: StoreError | None = None
    carried_out: bool = False
    alone: Callable[[Call], bool] = lambda call: True
    place: bool = False

    def error_of(self, call: Call) -> StoreError | None:
        """What comes instead of that call's answer, if anything does."""
        if self.error is None or not self.alone(call):
            return None
        if not self.place:
            return self.error
        job = call.body.jobs[0] if call.kind == "states" else call.job
        return StoreError(str(self.error), transient=self.error.transient, job=job) if job else None

    def instead(self, call: Call, error: StoreError, answer: Any) -> Any:
        """A question about several jobs is answered for those that aren't at fault."""
        if type(call.body) is not GetJobStates or error.job is None:
            return error
        return [
            StoreError(str(error), transient=error.transient, job=job) if self.place or job == error.job else state
            for job, state in zip(call.body.jobs, answer, strict=True)
        ]


DELIVERED = Fate()


def away(text: str) -> StoreError:
    """An error that passes."""
    return StoreError(text, transient=True)


def lost_request(after_ms: int = 0) -> Fate:
    """The store never heard of it."""
    return Fate(0, after_ms, away("connection refused"))


def lost_answer(after_ms: int = 0) -> Fate:
    """The store did it, and the answer was lost."""
    return Fate(0, after_ms, away("timed out"), carried_out=True)


@dataclass(frozen=True)
class Work:
    """What a handler does: it ends after `duration_ms`, with an error or without.

    heeds_ms: how long after its signal it raises; None is a handler that doesn't look at it.
    """

    duration_ms: int = 0
    error: str | None = None
    heeds_ms: int | None = None


@dataclass(frozen=True)
class Told:
    """An event, as the core tells it."""

    name: str
    job: str | None = None
    slot_ms: int | None = None
    attempt: int | None = None
    token: str | None = None
    reason: str | None = None
    error: str | None = None
    duration_ms: int | None = None
    handed_over: bool = False
    count: int | None = None
    trace: str | None = None


def spec(name: str = "job", every: float = 60, **options: Any) -> JobSpec:
    """A job that is due every so many seconds; without jitter unless asked for."""
    return JobSpec(name, Every(every), job_options({"jitter": 0, **options}))


class LocalTimes(Every):
    """Due at whole intervals of local time, by time zone data in which that is so much behind."""

    def __init__(self, seconds: float, behind_ms: int) -> None:
        super().__init__(seconds)
        object.__setattr__(self, "behind_ms", behind_ms)

    def next_ms(self, after_ms: int) -> int | None:
        next_ms = super().next_ms(after_ms - self.behind_ms)
        return next_ms and next_ms + self.behind_ms

    def latest_ms(self, at_ms: int) -> int:
        return super().latest_ms(at_ms - self.behind_ms) + self.behind_ms

    def count_ms(self, first_ms: int, last_ms: int, limit: int) -> int:
        return super().count_ms(first_ms - self.behind_ms, last_ms - self.behind_ms, limit)

    def local(self, slot_ms: int) -> str:
        return f"{from_ms(slot_ms - self.behind_ms):%Y-%m-%dT%H:%M:%S} America/Vancouver"


class StoreClock:
    """The clock that the world's MemoryStore reads."""

    def __init__(self, world: World) -> None:
        self._world = world

    def boot_ms(self) -> int:
        """See Clock."""
        return self._world.now_ms

    def wall_ms(self) -> int:
        """See Clock."""
        return self._world.store_ms


class World:
    """See the module's text.

    Attributes:
        calls: every call to the store so far, in the order of sending.
        trips: how many trips there were.
        fate: decides what becomes of a trip; tests replace it.
        work: decides what a handler does; tests replace it.
    """

    def __init__(self, seed: int = 1) -> None:
        self.seed = seed
        self.now_ms = START_MS
        self.store_offset_ms = 0
        self.store = MemoryStore(clock=StoreClock(self))
        self.instances: dict[str, Instance] = {}
        self.calls: list[Call] = []
        self.trips = 0
        self.fate: Callable[[Trip], Fate] = lambda trip: DELIVERED
        self.work: Callable[[Instance, Attempt], Work] = lambda instance, attempt: Work()
        self._heap: list[tuple[int, int, Instance | None, Callable[[], None]]] = []  # when, tie, whose, what
        self._tie = 0

    @property
    def store_ms(self) -> int:
        """What the store's clock shows."""
        return self.now_ms + self.store_offset_ms

    def instance(
        self,
        *specs: JobSpec,
        name: str = "a",
        workers: int | Crew = 4,
        share: float | None = 0.5,
        start: bool = True,
        place: str = "",
    ) -> Instance:
        """A new instance with these jobs. `share` fixes its chance, None seeds it. One whose store has several places
        is made of one for each `place`, with the same Crew.
        """
        made = self.instances[name + place] = Instance(self, name + place, workers, share, place)
        for job in specs:
            made.add(job)
        if start:
            made.start()
        return made

    def at(self, at_ms: int, owner: Instance | None, what: Callable[[], None]) -> None:
        """Has something happen at that true time; in the order of calls among equals."""
        self._tie += 1
        heapq.heappush(self._heap, (at_ms, self._tie, owner, what))

    def advance(self, ms: int) -> None:
        """Lets so much time pass, and everything happen that is due in it."""
        end_ms = self.now_ms + ms
        while self._heap and self._heap[0][0] <= end_ms:
            at_ms, _, owner, what = heapq.heappop(self._heap)
            self.now_ms = max(self.now_ms, at_ms)
            if owner is None:
                what()
            elif owner.dead:
                continue
            elif owner.frozen_until_ms > self.now_ms:
                self.at(self.thawed_ms(owner), owner, what)
            else:
                what()
        self.now_ms = end_ms

    def thawed_ms(self, owner: Instance) -> int:
        """When something that became due while a process was paused happens in it."""
        return owner.frozen_until_ms

    def hit(self, fate: Fate, *kinds: str, of: str | None = None, times: int = 10**9) -> None:
        """So many trips meet that fate: with `kinds`, those that carry one of these, with `of` that instance's. All
        others arrive.
        """
        left = iter(range(times))

        def decide(trip: Trip) -> Fate:
            meant = of in (None, trip.calls[0].instance) and any(not kinds or c.kind in kinds for c in trip.calls)
            return fate if meant and next(left, None) is not None else DELIVERED

        self.fate = decide

    def cut(self, *kinds: str, of: str | None = None) -> None:
        """The store can't be reached; with `kinds`, it only refuses trips that carry one of those."""
        self.hit(lost_request(), *kinds, of=of)

    def mend(self) -> None:
        """Every trip arrives again."""
        self.fate = lambda trip: DELIVERED

    def reset_store(self) -> None:
        """The store is replaced by an empty one."""
        self.store = MemoryStore(clock=StoreClock(self))

    def run(self, slot_ms: int, job: str = "job") -> Run | None:
        """What the store knows of a run."""
        return self.store.get(job, from_ms(slot_ms))

    def sent(self, kind: str, instance: str | None = None) -> list[Call]:
        """The calls of that kind so far."""
        return [c for c in self.calls if c.kind == kind and instance in (None, c.instance)]

    def seeded(self, name: str, share: float | None) -> SeededChance:
        """An instance's chance."""
        return SeededChance(f"{self.seed}-{name}", share)


class Instance:
    """One core, and what carries out its decisions.

    Attributes:
        told: every event so far, with the true time.
        answers: what `run_now` was told.
        frozen_until_ms: nothing of this instance happens before that time; its clocks go on.
    """

    def __init__(self, world: World, name: str, workers: int | Crew, share: float | None, place: str = "") -> None:
        self.world, self.name = world, name
        self.chance = world.seeded(name, share)
        crew = Crew(workers) if isinstance(workers, int) else workers
        self.core = Core(name, crew, self, self.chance, place)
        self.boot_offset_ms = -START_MS + 1_000_000  # boot clocks don't begin with the epoch
        self.wall_offset_ms = 0
        self.dead = self.started = False
        self.frozen_until_ms = 0
        self.told: list[tuple[int, Told]] = []
        self.answers: list[str | StoreError] = []
        self.signals: dict[str, tuple[int, str | None]] = {}  # token: when its signal was set, and why
        self._ends: dict[str, int] = {}  # token: which planned end of its handler counts
        self._works: dict[str, Work] = {}
        self._serial = 0
        self._looks: dict[str, int] = {}  # lane: when it looks again, in true time

    # ---- what tests ask and do -----------------------------------------------------------------------------------

    @property
    def boot_ms(self) -> int:
        """This machine's boot clock."""
        return self.world.now_ms + self.boot_offset_ms

    def true_ms(self, boot_ms: int) -> int:
        """When this machine's boot clock shows that, in the world's time."""
        return boot_ms - self.boot_offset_ms

    def start(self) -> None:
        """Starts it."""
        self.started = True
        self._plan()

    def stop(self) -> None:
        """The decision to stop; nothing waits."""
        self.decide(self.core.stop)

    def abandon(self) -> None:
        """stop() waits no longer."""
        self.decide(lambda _: self.core.abandon())

    def kill(self) -> None:
        """The process is gone."""
        self.dead = True

    def freeze(self, ms: int) -> None:
        """The process is paused for so long, or for longer if it is already; its clocks go on."""
        self.frozen_until_ms = max(self.frozen_until_ms, self.world.now_ms + ms)

    def add(self, job: JobSpec) -> None:
        """Registers a job."""
        self.decide(lambda _: self.core.add(Job(*job)))

    def remove(self, name: str = "job") -> None:
        """Removes a job."""
        self.decide(lambda now_ms: self.core.remove(name, now_ms))

    def manual(self, name: str = "job") -> None:
        """A claim by hand; `answers` gets what becomes of it."""
        self.decide(lambda now_ms: self.core.run_now(name, now_ms))

    def events(self, *names: str) -> list[Told]:
        """The events so far, of these names if any are given."""
        return [event for _, event in self.told if not names or event.name in names]

    def summary(self, *names: str) -> list[tuple[str, str | None]]:
        """The name and reason of each event."""
        return [(event.name, event.reason) for event in self.events(*names)]

    def attempt(self) -> Attempt:
        """The one attempt of this instance."""
        (attempt,) = self.core.attempts.values()
        return attempt

    @property
    def watched(self) -> list[int]:
        """The slots of others' runs that it is a backup of."""
        known = [*self.core.backups.others.values(), *(job.watched for job in self.core.jobs.values())]
        return sorted({slot_ms for slots in known for slot_ms in slots})

    # ---- the port --------------------------------------------------------------------------------------------------

    def begin(self, attempt: Attempt) -> None:
        """See Port."""
        self._later(0, lambda: self._start(attempt))

    def abort(self, attempt: Attempt) -> None:
        """See Port."""
        token = attempt.record.token
        self.signals.setdefault(token, (self.world.now_ms, attempt.abort_reason))
        work = self._works.get(token)
        if work is not None and work.heeds_ms is not None and token in self._ends:
            self._end_handler_in(attempt, work.heeds_ms, "Aborted")

    def tell(self, name: str, record: Record | None = None, **about: Any) -> None:
        """See Port."""
        if record is not None:
            about |= {"job": record.job, "slot_ms": record.slot_ms, "attempt": record.attempt, "token": record.token}
        self.told.append((self.world.now_ms, Told(name, **about)))

    def outcome(self, want: Want, answer: str | StoreError) -> None:
        """See Port."""
        self.answers.append(answer)

    # ---- lanes -----------------------------------------------------------------------------------------------------

    def decide(self, decision: Callable[[int], object]) -> None:
        """Takes a decision, and plans when a thread looks at each lane again."""
        decision(self.boot_ms)
        for core in self.core.crew.cores:
            core.port._plan()  # type: ignore[attr-defined]

    def _later(self, ms: int, what: Callable[[], None]) -> None:
        self.world.at(self.world.now_ms + ms, self, what)

    def _look(self, lane: Lane, in_ms: int) -> None:
        """Has a thread of that lane look again then, unless one does so before."""
        at_ms, planned_ms = self.world.now_ms + max(0, in_ms), self._looks.get(lane.name)
        if planned_ms is not None and planned_ms <= at_ms:
            return
        self._looks[lane.name] = at_ms

        def look() -> None:
            if self._looks.get(lane.name) == at_ms:
                del self._looks[lane.name]
                self._turn(lane)

        self.world.at(at_ms, self, look)

    def _plan(self) -> None:
        """Some thread sleeps until a slot is due, and each attempt has one that looks after it."""
        runs, beats = self.core.contact.runs, self.core.contact.beats
        if not self.started:
            return
        if not runs.travelling and not self.core.quiet(runs):
            self._look(runs, self.true_ms(self.core.due(self.boot_ms)) - self.world.now_ms)
        due_ms = self.core.beats_due(self.boot_ms)
        if due_ms < self.boot_ms + 10**9:
            self._look(beats, self.true_ms(due_ms) - self.world.now_ms)

    def _turn(self, lane: Lane, sent: Any = (), answers: Any = (), sent_ms: int = 0) -> None:
        """What the engine's thread of that lane does each time that it has the lock."""
        core = self.core
        out: list[tuple[Ask, Any]] = []

        def decide(now_ms: int) -> None:
            nonlocal out
            if sent:
                core.answered(lane, sent, answers, sent_ms, now_ms)
            out = core.trip(lane, now_ms, self.world.now_ms + self.wall_offset_ms)

        self.decide(decide)
        if out:
            sent_boot_ms = self.boot_ms
            trip = Trip(lane.name, [self._call(call) for _, call in out], lane.timeout_ms)
            self.world.calls += trip.calls
            self.world.trips += 1
            self._send(trip, lambda found: self._turn(lane, out, found, sent_boot_ms))

    def _call(self, body: Any) -> Call:
        kind = REQUEST_KINDS[type(body)]
        if isinstance(body, Ping) and body.write:
            kind = "probe"
        return Call(self.name, kind, getattr(body, "job", ""), getattr(body, "token", None), self.world.now_ms, body)

    def _send(self, trip: Trip, back: Callable[[list[Any]], None]) -> None:
        """Sends a trip on its way, as the world's `fate` says."""
        world, fate = self.world, self.world.fate(trip)

        def arrive() -> None:
            errors = [fate.error_of(call) for call in trip.calls]
            done = [
                fate.carried_out or error is None or type(call.body) is GetJobStates
                for call, error in zip(trip.calls, errors, strict=True)
            ]
            found = iter(
                world.store.execute([c.body for c, carried in zip(trip.calls, done, strict=True) if carried], 1)
            )
            answers = [next(found) if carried else None for carried in done]
            answers = [
                fate.instead(call, error, answer) if error else answer
                for call, error, answer in zip(trip.calls, errors, answers, strict=True)
            ]
            world.at(world.now_ms + fate.back_ms, self, lambda: back(answers))

        world.at(world.now_ms + fate.out_ms, None, arrive)

    # ---- workers ---------------------------------------------------------------------------------------------------

    def _start(self, attempt: Attempt) -> None:
        started = False

        def decide(now_ms: int) -> None:
            nonlocal started
            started = self.core.attempts.started(attempt, now_ms)

        self.decide(decide)
        if not started:
            self.decide(lambda now_ms: self.core.attempts.ended(attempt, None, None, now_ms))
            return
        token = attempt.record.token
        work = self._works[token] = self.world.work(self, attempt)
        self._end_handler_in(attempt, work.duration_ms, work.error)
        if token in self.signals and work.heeds_ms is not None:
            self._end_handler_in(attempt, work.heeds_ms, "Aborted")

    def _end_handler_in(self, attempt: Attempt, ms: int, error: str | None) -> None:
        token = attempt.record.token
        self._serial += 1
        serial = self._ends[token] = self._serial

        def end() -> None:
            if self._ends.get(token) == serial:
                del self._ends[token]
                self.handler_ended(attempt, error)

        self._later(ms, end)

    def handler_ended(self, attempt: Attempt, error: str | None) -> None:
        """The handler returned, or raised that."""
        self.decide(lambda now_ms: self.core.attempts.ended(attempt, error, error, now_ms))
