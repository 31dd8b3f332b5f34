"""What a history is made of, drawn from one seed: jobs, instances, a list of faults. Pure values.

A plan is all that a history depends on beside the code; leaving faults out of it gives another history that can be
replayed as well, which is how a failing one is shrunk.
"""

from __future__ import annotations

import math
import random
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from tests.support.harness import JobSpec, LocalTimes, spec
from tests.support.values import replace

SLOTS = 200
"""A history has at least so many slots, over all its jobs."""
CROWD = 300
"""So many instances are in the largest clusters."""
INTERVALS_MS = (1_000, 1_000, 1_000, 2_000, 2_000, 2_000, 3_000, 3_000, 5_000, 8_000)
"""The longer ones are rarer: most of such a history is heartbeats, checks and idle looks at clocks."""
CROWD_INTERVAL_MS = 3_000
"""The longest of a crowd's, for the same reason."""
RARE_MS = 3_600_000
"""The interval of a job that is run by hand; no history is as long."""
HEARTBEATS = (6, 4, 3, 2.2)
"""So many of them in a lease: by default, by as many as the margin takes, and nearly by as few as can be."""
STORE_FAULTS = ("outage", "freeze-store", "refuse-writes", "failover", "reset", "store-step", "purge")
INSTANCE_FAULTS = (
    "crash", "pause", "pause-after-win", "stop", "cut", "drop-answers", "delay", "duplicate", "hold", "wall-step",
    "manual", "remove",
)  # fmt: skip
"""`pause-after-win` begins as soon as the instance wins a claim. `remove` takes a job from an instance for a time."""
FAULTS = STORE_FAULTS + INSTANCE_FAULTS
SPLIT = "split"
"""A failover after which some instances stay with the old primary, which takes writes for `amount` ms more. It is drawn
by itself: one more kind in FAULTS would give every seed another history."""
PEOPLE = ("hold-up", "resume", "cancel", "reschedule", "ask")
"""What people do to a job through the store, in one of five histories. These are no faults: nothing is lost by them."""
LAST_FAULTS = ("die", "leave")
"""In the calm time one instance may die or be stopped for good: how soon others go on is judged to the millisecond."""
RUNNER = "runner"
"""Of a fault's `who`: whichever instance runs something when it happens."""
AHEAD_MS = 100_000
"""So long after its start a run may be trimmed that could be claimed for two seconds, and a bit."""
AGES = ("store-step", "failover", "reset", "purge")
"""These change what a store takes for past."""
WINDOWS = ("outage", "freeze-store", "refuse-writes", "cut", "drop-answers", "delay", "duplicate", "hold", SPLIT)
"""These last for a time; the others happen at an instant."""


@dataclass(frozen=True)
class JobPlan:
    """A job as all instances know it; `options` are those of the first version of the program."""

    name: str
    every_ms: int
    options: dict[str, Any]
    longest_ms: int  # how long its handlers take, at most
    fails: float  # the share of them that raises
    heeds: float  # the share of them that look at their signal
    checkpoints: float
    inside: float = 0  # the share of them that call ctx.finish
    flips: bool = False  # whether the program's next version has the other `overlap`
    local: bool = False  # whether its slots stand for local times

    @property
    def catch_up_until_ms(self) -> int:
        """How long after a slot the next one is too near for it to be caught up."""
        return self.every_ms - min(1_000, self.every_ms // 2)


@dataclass(frozen=True)
class Fault:
    """What happens when, to whom (None: the store, or everybody), for how long, and by how much."""

    kind: str
    at_ms: int
    who: str | None = None
    for_ms: int = 0
    amount: int = 0

    def __str__(self) -> str:
        who = f" {self.who}" if self.who else ""
        lasts = f" for {self.for_ms}" if self.for_ms else ""
        return f"{self.at_ms}: {self.kind}{who}{lasts}" + (f" by {self.amount}" if self.amount else "")


@dataclass(frozen=True)
class Plan:
    """One history to be. Times are milliseconds since the world's beginning."""

    seed: int
    jobs: tuple[JobPlan, ...]
    instances: tuple[str, ...]
    workers: int
    stop_ms: int  # stop_timeout
    drift_ppm: dict[str, int]
    wall_offset_ms: dict[str, int]
    behind: dict[str, int]  # by how many intervals a job's local times are behind in an instance's time zone data
    faults: tuple[Fault, ...]
    calm_ms: int  # no faults from here on, but for one of LAST_FAULTS once it has settled
    settled_ms: int  # and from here on the bounds of liveness must hold
    end_ms: int

    @property
    def place(self) -> str:
        """In one of four histories the store is a node of a cluster: its errors name jobs, and each has its epoch."""
        return "node" if self.seed % 4 == 1 else ""

    def keeping(self, indexes: list[int]) -> Plan:
        """The same with only these of its faults."""
        return replace(self, faults=tuple(self.faults[i] for i in indexes))

    def calm_from(self, since_ms: int, until_ms: int, besides: tuple[str, int] | None = None) -> bool:
        """Whether nothing is wrong between these with the store, the network or a clock, and no process is paused.

        besides: kind and amount of one fault that doesn't count.
        """
        there = self._on(since_ms, until_ms, {*FAULTS, SPLIT} - {"crash", "stop", "manual", "purge"})
        return len(there) == 0 if besides is None else [(fault.kind, fault.amount) for fault in there] == [besides]

    @property
    def peopled(self) -> bool:
        """Whether somebody pauses, cancels and reschedules."""
        return any(fault.kind in PEOPLE for fault in self.faults)

    def slow(self, since_ms: int, until_ms: int) -> bool:
        """Whether a process is paused between these, or messages take long; copies of them do. Those that were sent
        before may be under way yet.
        """
        return bool(self._on(since_ms - 10_000, until_ms, {"pause", "pause-after-win", "delay", "duplicate", "hold"}))

    def away(self, since_ms: int, until_ms: int) -> bool:
        """Whether an instance may have been without the store between these."""
        kinds = {"outage", "freeze-store", "refuse-writes", "cut", "drop-answers", SPLIT}
        return bool(self._on(since_ms, until_ms, kinds))

    def _on(self, since_ms: int, until_ms: int, kinds: set[str]) -> list[Fault]:
        faults = [fault for fault in self.faults if fault.kind in kinds]
        return [it for it in faults if since_ms <= it.at_ms <= until_ms or 0 < since_ms - it.at_ms <= it.for_ms]


def crowded(seed: int) -> bool:
    """Whether that seed's cluster is one of the largest."""
    return seed % 1000 == 499


def plan(seed: int) -> Plan:
    """The history of a seed."""
    chance = random.Random(f"plan-{seed}")
    crowd = crowded(seed)
    jobs = tuple(_job(chance, f"job-{n}", crowd) for n in range(1 if crowd else chance.randint(1, 3)))
    count = CROWD if crowd else chance.choice((2, 2, 2, 3, 3, 4, 5))
    names = tuple(f"i{n}" for n in range(count))
    span_ms = math.ceil((SLOTS + len(jobs)) / sum(1 / job.every_ms for job in jobs))  # a job's last slot may be cut off
    settle_ms = max(bound_ms(job) for job in jobs)
    calm_ms = max(span_ms * 4 // 5, 1)
    end_ms = max(span_ms, calm_ms + settle_ms + max(4 * max(job.every_ms for job in jobs), 500 + takeover_ms(jobs)))
    made = Plan(
        seed,
        jobs,
        names,
        workers=chance.choice((1, 2, 4, 4)),
        stop_ms=chance.choice((0, 1_000, 10_000)),
        drift_ppm={name: chance.choice((0, 0, 200, -200, 400, -400)) for name in names},
        wall_offset_ms={name: chance.choice((0, 0, 3_600_000, -3_600_000, 250)) for name in names},
        behind=dict.fromkeys(names, 0),
        faults=_faults(chance, names, jobs, calm_ms),
        calm_ms=calm_ms,
        settled_ms=calm_ms + settle_ms,
        end_ms=end_ms,
    )
    made = _in_zones(replace(made, faults=made.faults + _last_faults(made)))
    if seed % 8 == 2 and not crowd:
        made = _restarted(made)
    elif seed % 8 == 6:
        made = _ran_ahead(made)
    made = _by_hand(made) if seed % 4 == 0 and 2 < count < CROWD else made
    made = _split(made) if seed % 9 == 7 and not crowd else made
    return _with_people(made) if seed % 5 == 3 and not crowd else made


def _in_zones(made: Plan) -> Plan:
    """In one of four histories jobs are due at local times, and instances have different time zone data."""
    chance = random.Random(f"zones-{made.seed}")
    if chance.random() > 1 / 4:
        return made
    jobs = tuple(replace(job, local=True) for job in made.jobs)
    return replace(made, jobs=jobs, behind={name: chance.choice((0, 1)) for name in made.instances})


def _restarted(made: Plan) -> Plan:
    """The same with a job that takes longer than its interval; all that happens is that all instances are restarted."""
    chance = random.Random(f"restarted-{made.seed}")
    long, *jobs = made.jobs
    options = long.options | {"overlap": "skip", "catch_up": 60}
    long = replace(long, options=options, longest_ms=4 * long.every_ms, heeds=1, inside=0, flips=False)
    times = chance.sample(range(3 * long.every_ms, made.calm_ms - long.every_ms), 4)
    faults = [
        Fault(kind, at_ms, name, chance.randrange(1, long.every_ms))
        for at_ms, kind in zip(sorted(times), ("stop", "crash", "stop", "stop"), strict=True)
        for name in made.instances
    ]
    last = [fault for fault in made.faults if fault.at_ms >= made.calm_ms]
    return replace(made, jobs=(long, *jobs), faults=(*faults, *last))


def _ran_ahead(made: Plan) -> Plan:
    """The same with a store whose clock runs ahead until runs are trimmed that started meanwhile, and is set right."""
    chance = random.Random(f"ahead-{made.seed}")
    short, *jobs = made.jobs
    short = replace(short, options=short.options | {"catch_up": 0, "max_late": 2, "history_size": 0})
    at_ms, amount = chance.randrange(2_000, 20_000), chance.choice((600_000, 86_400_000))
    others = [fault for fault in made.faults if fault.kind not in AGES]
    steps = Fault("store-step", at_ms, amount=amount), Fault("store-step", at_ms + AHEAD_MS, amount=-amount)
    later_ms = max(0, at_ms + AHEAD_MS + 1_000 - made.calm_ms)
    return replace(
        made,
        jobs=(short, *jobs),
        faults=tuple(sorted((*(_later(fault, later_ms, made) for fault in others), *steps), key=_at)),
        calm_ms=made.calm_ms + later_ms,
        settled_ms=made.settled_ms + later_ms,
        end_ms=made.end_ms + later_ms,
    )


def _later(fault: Fault, ms: int, made: Plan) -> Fault:
    """The same, but for one of LAST_FAULTS, which comes that much later."""
    return replace(fault, at_ms=fault.at_ms + ms) if fault.at_ms >= made.calm_ms else fault


def _by_hand(made: Plan) -> Plan:
    """The same with a job that is hardly ever due, but run by hand: nobody is told of that run, and its runner dies."""
    chance = random.Random(f"by-hand-{made.seed}")
    rare = _job(chance, "by-hand", crowd=False)
    rare = replace(rare, every_ms=RARE_MS, longest_ms=20_000, options=rare.options | {"catch_up": 0})
    jobs, name = (*made.jobs, rare), chance.choice(made.instances)
    at_ms = chance.randrange(500, 2_000) * len(jobs) - 1  # which job is run by hand follows from the time
    died = Fault("die", at_ms + 1_000, name)
    return replace(made, jobs=jobs, faults=tuple(sorted((*made.faults, Fault("manual", at_ms, name), died), key=_at)))


def _split(made: Plan) -> Plan:
    """The same with three failovers, one after the other, that leave the old primary reachable by some."""
    chance = random.Random(f"split-{made.seed}")
    lease_ms = max(round(job.options["lease"] * 1000) for job in made.jobs)
    splits: list[Fault] = []
    for at_ms, next_ms in pairwise([*sorted(chance.sample(range(500, made.calm_ms - 1, 2), 3)), made.calm_ms]):
        for_ms = min(next_ms - at_ms - 1, chance.choice((lease_ms // 2, lease_ms, 2 * lease_ms, 5 * lease_ms)))
        who = chance.choice((RUNNER, chance.choice(made.instances)))
        splits.append(Fault(SPLIT, at_ms, who, for_ms, chance.choice((0, for_ms // 2, for_ms))))
    return replace(made, faults=tuple(sorted((*made.faults, *splits), key=_at)))


def _with_people(made: Plan) -> Plan:
    """The same with people who pause, resume, cancel, reschedule and ask for runs, also in the calm time. From that on
    nobody reschedules: until when a job goes by which schedule isn't judged.
    """
    chance = random.Random(f"people-{made.seed}")
    acts: list[Fault] = []
    for _ in range(chance.choice((4, 8, 16))):
        kind, at_ms = chance.choice(PEOPLE), chance.randrange(500, made.end_ms - 1_000)
        job = made.jobs[at_ms % len(made.jobs)]
        if kind == "reschedule" and at_ms < made.calm_ms:
            acts.append(Fault(kind, at_ms, amount=chance.choice((0, job.every_ms * 2, 1_000, 7_000))))
        elif kind == "hold-up":
            lasts_ms = chance.choice((1, job.every_ms // 2, 2 * job.every_ms, 4 * job.every_ms))
            acts.append(Fault(kind, at_ms, for_ms=lasts_ms, amount=chance.choice((0, 1))))
        elif kind != "reschedule":
            acts.append(Fault(kind, at_ms))
    return replace(made, faults=tuple(sorted((*made.faults, *acts), key=_at)))


def _at(fault: Fault) -> int:
    return fault.at_ms


def takeover_ms(jobs: tuple[JobPlan, ...]) -> int:
    """How long it takes at most until a run whose instance is lost must have been decided on again, and a bit."""
    return max(round(1_000 * (job.options["lease"] + 2 * job.options["heartbeat"])) for job in jobs) + 500


def bound_ms(job: JobPlan) -> int:
    """Lease + two heartbeats + interval, and what calls that were under way when the faults stopped can still take."""
    lease_ms, heartbeat_ms = round(job.options["lease"] * 1000), round(job.options["heartbeat"] * 1000)
    return lease_ms + 2 * heartbeat_ms + job.every_ms + STORE_BACK_MS + lease_ms // 3


STORE_BACK_MS = 2_500
"""How long an instance may take to notice that the store is back (its longest delay between pings), and a bit."""


def _job(chance: random.Random, name: str, crowd: bool) -> JobPlan:
    every_ms = chance.choice([ms for ms in INTERVALS_MS if ms <= CROWD_INTERVAL_MS or not crowd])
    lease = chance.choice((3, 6, 9))
    options: dict[str, Any] = {
        "lease": lease,
        "heartbeat": lease / chance.choice(HEARTBEATS),
        "max_attempts": chance.choice((1, 2, 3)),
        "overlap": chance.choice(("skip", "skip", "skip", "allow")),
        "jitter": chance.choice((0, 0.1, every_ms / 5_000)),
        "max_late": chance.choice((2, 5, 20)),
        "catch_up": chance.choice((0, 10, 60)),
        "history_size": chance.choice((0, 3, 20)),
        "on_store_loss": chance.choice(("abort", "abort", "abort", "continue")),
    }
    if chance.random() < 0.2:
        options["max_runtime"] = every_ms / 1_000
    longest_ms = chance.choice((50, every_ms // 2, every_ms // 2, every_ms, 3 * every_ms, lease * 2_000))
    if crowd:
        options |= {"jitter": every_ms / 2_000, "history_size": 20}
        longest_ms = min(longest_ms, every_ms // 2)
    fails, heeds = chance.choice((0, 0.1)), chance.choice((0, 0.8, 1))
    inside = chance.choice((0, 0, 0.5))
    return JobPlan(name, every_ms, options, longest_ms, fails, heeds, 0.3, inside, flips=chance.random() < 1 / 3)


def spec_of(job: JobPlan, version: int, behind: int = 0) -> JobSpec:
    """The job as a version of the program has it, with such time zone data."""
    options = dict(job.options)
    if version:
        options |= {"lease": options["lease"] / 2, "heartbeat": options["heartbeat"] / 2, "max_attempts": 2}
        options |= {"history_size": 1, "max_late": 3, "catch_up": 5}
        if job.flips:
            options["overlap"] = "allow" if options["overlap"] == "skip" else "skip"
    made = spec(job.name, job.every_ms / 1000, **options)
    return made._replace(schedule=LocalTimes(job.every_ms / 1000, behind * job.every_ms)) if job.local else made


def _faults(
    chance: random.Random, names: tuple[str, ...], jobs: tuple[JobPlan, ...], calm_ms: int
) -> tuple[Fault, ...]:
    """A random subset of the kinds is switched on; between few and many of them happen."""
    kinds = chance.sample(FAULTS, chance.randint(1, min(7, len(FAULTS))))
    lease_ms = max(round(job.options["lease"] * 1000) for job in jobs)
    count = chance.choice((2, 6, 12, 25))
    made = [one(chance, chance.choice(kinds), names, lease_ms, calm_ms) for _ in range(count)]
    if chance.random() < 0.05:
        made = _late_copies(chance, names, jobs, calm_ms)
    return tuple(sorted(made, key=_at))


def _late_copies(chance: random.Random, names: tuple[str, ...], jobs: tuple[JobPlan, ...], calm_ms: int) -> list[Fault]:
    """Copies of claims arrive when the runner is gone, and so is who took over then, and everybody else."""
    faults: list[Fault] = []
    lease_ms, beat_ms = (max(round(1_000 * job.options[name]) for job in jobs) for name in ("lease", "heartbeat"))
    for at_ms in range(lease_ms, calm_ms - 6 * lease_ms, 7 * lease_ms):
        faults += [Fault("duplicate", at_ms, name, lease_ms, 4 * lease_ms) for name in names]
        first_ms = at_ms + lease_ms
        faults.append(Fault("crash", first_ms, RUNNER, 4 * lease_ms))
        second_ms = first_ms + lease_ms + chance.randrange(beat_ms, 2 * beat_ms)
        faults += [Fault("crash", second_ms, name, 3 * lease_ms) for name in names]
    return faults


def _last_faults(made: Plan) -> tuple[Fault, ...]:
    """In two of three histories an instance is lost for good, while it runs something if possible."""
    chance = random.Random(f"last-{made.seed}")
    if chance.random() < 1 / 3:
        return ()
    at_ms = chance.randrange(made.settled_ms, made.end_ms - takeover_ms(made.jobs))
    return (Fault(chance.choice(LAST_FAULTS), at_ms, RUNNER),)


def one(chance: random.Random, kind: str, names: tuple[str, ...], lease_ms: int, calm_ms: int) -> Fault:
    """A fault of that kind."""
    at_ms = chance.randrange(500, calm_ms)
    who = None if kind in STORE_FAULTS else chance.choice((RUNNER, chance.choice(names)))
    for_ms = amount = 0
    if kind in WINDOWS or kind in ("pause", "pause-after-win", "crash", "stop", "remove"):
        lasts_ms = chance.choice((lease_ms // 8, lease_ms // 2, lease_ms, 2 * lease_ms, 5 * lease_ms))
        for_ms = min(calm_ms - at_ms, lasts_ms)
    if kind == "delay":
        amount = chance.choice((50, lease_ms // 12, lease_ms // 3))
    elif kind == "hold":
        amount = min(calm_ms - at_ms, chance.choice((lease_ms, 4 * lease_ms, 10 * lease_ms)))
    elif kind == "failover":
        amount = chance.choice((100, 1_000, lease_ms))
    elif kind in ("store-step", "wall-step"):
        amount = chance.choice((1, -1)) * chance.choice((300, 1_000, lease_ms, 30_000, 3_600_000))
    elif kind in ("crash", "stop"):
        amount = chance.choice((0, 0, 1))  # the next start is of a version with other options
    return Fault(kind, at_ms, who, for_ms, amount)
