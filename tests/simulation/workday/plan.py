"""Derive a day from a seed. Times are milliseconds since its start. This module does not import leaselib."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random

LEASE_MS = 9_000
HEARTBEAT_MS = 2_000
ACTIONS_END_MS = 240_000
LONG_OUTAGE_MS = 400_000
"""Longer than the default `catch_up`."""
HOUR_MS = 3_600_000
PROGRAM_CHANGES = (
    *("crash", "crash_program", "crash_program", "restart", "stop_program", "reboot", "reboot"),
    *("deploy", "replace", "remove"),
)
DOWNTIMES_MS = (500, 5_000, LEASE_MS + 1_000, LEASE_MS + 3_000, 20_000, 60_000)
CODE = "code"
"""The source to which all jobs in code belong. Each handler of stored jobs is another source."""


@dataclass(frozen=True)
class Definition:
    """What a job does and when.

    Attributes:
        interval_ms: The time between slots, or 0 for a one-off.
        start_ms: The first slot.
        work_ms: How long the handler runs.
        limit_ms: The value of `max_late` and `catch_up`, or None to leave them unset.
    """

    interval_ms: int
    start_ms: int = 0
    work_ms: int = 0
    limit_ms: int | None = None

    def has_slot(self, time_ms: int) -> bool:
        if not self.interval_ms:
            return time_ms == self.start_ms
        return time_ms >= self.start_ms and (time_ms - self.start_ms) % self.interval_ms == 0

    def slots(self, first_ms: int, last_ms: int) -> range:
        """Return the slots of a recurring job between two times, inclusive."""
        first_ms = max(first_ms, self.start_ms)
        return range(first_ms + (self.start_ms - first_ms) % self.interval_ms, last_ms + 1, self.interval_ms)


@dataclass(frozen=True)
class Program:
    """An application. `handlers` maps the name of each handler to its `max_workers`."""

    name: str
    hosts: int
    workers: int
    jobs: dict[str, Definition]
    handlers: dict[str, int | None]


@dataclass(frozen=True)
class Action:
    """Something that happens during the day. Each kind is a method of `program.Actions`.

    Attributes:
        job: A job in code, or a stored job named `<handler>:<name>`.
        definition: The job's new definition. For a stored job, `start_ms` counts from the call.
        duration_ms: The length of an outage, a downtime, a removal or a pause.
        count: The number of jobs in a batch.
    """

    kind: str
    at_ms: int
    program: str | None = None
    job: str | None = None
    definition: Definition | None = None
    duration_ms: int = 0
    count: int = 0

    def __str__(self) -> str:
        return " ".join(
            [self.kind, *(f"{key}={value}" for key, value in vars(self).items() if value and key != "kind")]
        )


@dataclass(frozen=True)
class Plan:
    seed: int
    programs: tuple[Program, ...]
    actions: tuple[Action, ...] = field(default=())

    def keeping(self, indexes) -> Plan:
        """Return a copy with only the actions at these indexes."""
        return replace(self, actions=tuple(self.actions[index] for index in indexes))


def make_plan(seed: int) -> Plan:
    rng = Random(f"workday-{seed}")
    shared = {"shared": _code_job(rng)}
    web_jobs = {"tick": Definition(rng.choice((5_000, 10_000)), work_ms=200), "report": _long_job(rng), **shared}
    batch_jobs = {"export": _code_job(rng), "cleanup": _code_job(rng), **shared}
    web_handlers = {"mail": rng.choice((None, None, None, 2)), "sync": None, "digest": None}
    programs = (
        Program("web", rng.choice((1, 2, 2)), rng.choice((2, 3, 4)), web_jobs, web_handlers),
        Program("batch", 1, rng.choice((1, 2)), batch_jobs, rng.choice(({}, {}, {"sync": None}))),
    )
    actions = [*_backlogs(rng, programs[0]), *_outages(rng)]
    for number in range(6):
        actions += _life_of_stored_job(rng, f"{rng.choice(('sync', 'sync', 'mail'))}:edited-{number}")
    for _ in range(rng.choice((4, 8, 12))):
        actions += _change_of_program(rng, programs)
    actions += [_operator_action(rng, programs) for _ in range(rng.choice((0, 1, 3)))]
    return Plan(seed, programs, tuple(sorted(actions, key=lambda action: action.at_ms)))


def _time(rng: Random) -> int:
    return rng.randrange(3_000, ACTIONS_END_MS)


def _code_job(rng: Random) -> Definition:
    interval_ms = rng.choice((20_000, 40_000, 60_000, 120_000))
    return Definition(interval_ms, work_ms=rng.choice((100, 3_000)), limit_ms=rng.choice((None, None, None, 15_000)))


def _long_job(rng: Random) -> Definition:
    """Return a job that is usually running, and often still is when its next slot is due."""
    interval_ms = rng.choice((20_000, 40_000))
    return Definition(interval_ms, work_ms=round(interval_ms * rng.choice((0.7, 1.3, 1.7))))


def _backlogs(rng: Random, program: Program) -> list[Action]:
    """Return batches of one-offs and of per-user jobs that keep every worker busy for up to several minutes."""
    actions = []
    for name, interval_ms in rng.sample(
        [("mail:a", 0), ("mail:b", 0), ("digest:a", HOUR_MS)], rng.choice((0, 0, 1, 2))
    ):
        count = rng.choice((40, 120))
        work_ms = rng.choice((30_000, 100_000, 100_000, 330_000)) * program.hosts * program.workers // count
        limit_ms = rng.choice((None, None, None, 20_000))
        definition = Definition(interval_ms, rng.choice((0, 10_000)) if not interval_ms else 20_000, work_ms, limit_ms)
        actions.append(Action("put_batch", _time(rng) // 2, job=name, definition=definition, count=count))
    return actions


def _outages(rng: Random) -> list[Action]:
    short = [Action("outage", _time(rng), duration_ms=rng.choice((1_000, 15_000, 50_000))) for _ in range(2)]
    long = Action("outage", rng.randrange(ACTIONS_END_MS - 40_000, ACTIONS_END_MS), duration_ms=LONG_OUTAGE_MS)
    return short[: rng.choice((0, 0, 1, 2))] + [long] * (rng.random() < 1 / 5)


def _life_of_stored_job(rng: Random, name: str) -> list[Action]:
    """Return the calls for one name. Many coincide with the slot or the run of the previous definition."""
    at_ms = _time(rng) // 2
    actions = []
    for _ in range(rng.choice((1, 3, 6, 12))):
        work_ms = rng.choice((50, 2_000, 15_000))
        kind = rng.choice(("one-off", "one-off", "one-off", "one-off", "recurring", "delete"))
        if kind == "one-off":
            definition = Definition(0, rng.choice((-5_000, -1_000, 0, 0, 2_000, 6_000)), work_ms)
        else:
            definition = Definition(rng.choice((5_000, 10_000, 30_000)), 0, min(work_ms, 2_000))
        actions.append(Action("delete_job" if kind == "delete" else "put_job", at_ms, job=name, definition=definition))
        at_ms += rng.choice((max(0, definition.start_ms) + rng.randrange(1_200), rng.randrange(30_000)))
    return actions


def _change_of_program(rng: Random, programs: tuple[Program, ...]) -> list[Action]:
    program = rng.choice(programs)
    job = rng.choice(sorted(program.jobs))
    kind = rng.choice(PROGRAM_CHANGES)
    action = Action(kind, _time(rng), program.name, duration_ms=rng.choice(DOWNTIMES_MS))
    if kind == "reboot":  # The programs stop together, and start one after the other.
        downtimes = rng.sample((1_000, action.duration_ms + 10_000), 2)
        return [Action("stop_program", action.at_ms, one.name, duration_ms=downtimes.pop()) for one in programs]
    if kind in ("deploy", "replace"):
        changed = replace(program.jobs[job], interval_ms=rng.choice((10_000, 20_000, 60_000)))
        is_dropped = kind == "deploy" and rng.random() < 1 / 4
        return [replace(action, job=job, definition=None if is_dropped else changed, duration_ms=0)]
    return [replace(action, job=job if kind == "remove" else None)]


def _operator_action(rng: Random, programs: tuple[Program, ...]) -> Action:
    job = rng.choice(sorted(rng.choice(programs).jobs))
    kind = rng.choice(("pause", "pause_until_bulk_resume", "run_now"))
    return Action(kind, _time(rng), job=job, duration_ms=0 if kind == "run_now" else rng.choice((8_000, 70_000)))
