"""Derive a day from a seed. Times are milliseconds since its start. This module does not import leaselib."""

from dataclasses import dataclass, field, replace
from random import Random

LEASE_MS = 9_000
HEARTBEAT_MS = 2_000
DEFAULT_MAX_LATE_MS = 60_000
DEFAULT_CATCH_UP_MS = 300_000
RECORDING_MS = 10_000
"""The time that an instance gets to record a slot that it has given up."""
JITTER_MS = 1_500
"""The longest default jitter, and the claim's way to the store. A pause covers a slot that is at most this old."""
REQUEST_WAIT_MS = 15_000
"""How long a client waits for a requested run."""
ACTIONS_END_MS = 240_000
LONG_OUTAGE_MS = 400_000
"""Longer than the default `catch_up`."""
HOUR_MS = 3_600_000
PROGRAM_CHANGES = (
    *("crash", "crash_program", "crash_program", "restart", "stop_program", "reboot", "reboot"),
    *("deploy", "replace", "remove"),
)
DEFINING_ACTIONS = ("put_job", "put_expiring_job", "racing_puts", "delete_job", "reschedule")
FIRST_ROUGH_SEED = 1_000
"""From this seed on, days also have `ROUGH_FAULTS`, racing puts and stored jobs whose runs may overlap."""
ROUGH_FAULTS = ("duplicate", "hold", "freeze")
FIRST_SMALL_SEED = 2_000
"""From this seed on, days are small instead: one instance, a short history, and one incident after another."""
FIRST_LIST_SEED = 3_000
"""From this seed on, the incidents of small days put work on the list of missing work, or could take it off."""
FIRST_RECOVERY_SEED = 4_000
"""From this seed on, each day repeats one kind of incident: crash loops, kills, changes after a slot or hung reruns."""
RECOVERY_INTERVAL_MS = 40_000
"""The interval of the jobs on those days, which time their incidents by the slots."""
FIRST_STALL_SEED = 5_000
"""From this seed on, instances are held up: while slots queue up, or while a call hangs."""
REJECTION_SEED_ENDINGS = range(500, 600)
"""On the days whose seeds end like this, the store rejects every request instead of being down."""
CENSUS_INTERVAL_MS = 14_300
"""How often the days from `FIRST_LIST_SEED` on log the list. Other days do so only in the evening."""
FULL_HISTORY = 10_000
MAX_LAG_MS = 12_000
"""A held or duplicated request reaches the store at most this late."""
PAUSES = ("pause", "pause", "pause_with_bulk_resume", "timed_pause")
HANDLER_PAUSES = ("pause_handler", "pause_handler", "timed_pause_of_handler")
REPAIRS = ("rerun_lost", "rerun_lost", "rerun", "rerun", "dismiss")
STEADY_JOBS = ("sync:steady", "mail:steady", "nobody:steady")
"""Recurring stored jobs that last all day. No instance has the handler `nobody`."""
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
        may_overlap: Whether the job has `overlap="allow"`.
        max_runtime_ms: The value of `max_runtime`.
        max_attempts: The value of that option, or None to leave it unset.
    """

    interval_ms: int
    start_ms: int = 0
    work_ms: int = 0
    limit_ms: int | None = None
    may_overlap: bool = False
    max_runtime_ms: int | None = None
    max_attempts: int | None = None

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
    """Something that happens during the day. Each kind is a method of `program.Actions` or `clients.Clients`.

    Attributes:
        job: A job in code, or a stored job named `<handler>:<name>`.
        definition: The job's new definition. For a stored job, `start_ms` counts from the call.
        duration_ms: The length of an outage, a downtime, a removal, a pause or a hang.
        count: The number of jobs in a batch, or of repetitions.
        during: A job. The action waits until its handler is next called.
    """

    kind: str
    at_ms: int
    program: str | None = None
    job: str | None = None
    definition: Definition | None = None
    duration_ms: int = 0
    count: int = 0
    during: str | None = None

    def __str__(self) -> str:
        return " ".join(
            [self.kind, *(f"{key}={value}" for key, value in vars(self).items() if value and key != "kind")]
        )


@dataclass(frozen=True)
class Plan:
    """A day. Each run draws whether it fails, and one of the `styles` of `program.work`."""

    seed: int
    programs: tuple[Program, ...]
    actions: tuple[Action, ...] = field(default=())
    history_size: int = FULL_HISTORY
    failure_rate: float = 0.2
    styles: tuple[str, ...] = ("abortable",)

    def keeping(self, indexes) -> Plan:
        """Return a copy with only the actions at these indexes."""
        return replace(self, actions=tuple(self.actions[index] for index in indexes))


def make_plan(seed: int) -> Plan:
    plan = _day_with_outages(seed)
    if seed % 1_000 not in REJECTION_SEED_ENDINGS:
        return plan
    actions = [replace(action, kind="rejection") if action.kind == "outage" else action for action in plan.actions]
    return replace(plan, actions=tuple(actions))


def _day_with_outages(seed: int) -> Plan:
    if seed >= FIRST_STALL_SEED:
        return _queue_day(seed) if seed % 2 == 0 else _stalled_hang_day(seed)
    if seed >= FIRST_RECOVERY_SEED:
        return _crash_loop_day(seed) if seed % 4 == 0 else _recovery_day(seed)
    if seed >= FIRST_LIST_SEED:
        return _list_day(seed)
    return _small_day(seed) if seed >= FIRST_SMALL_SEED else _busy_day(seed)


def _busy_day(seed: int) -> Plan:
    rng = Random(f"workday-{seed}")
    shared = {"shared": _code_job(rng)}
    limit_ms = 4_000 if seed % 3 == 0 else None  # With a short limit, each lost slot is recorded on its own.
    tick = Definition(rng.choice((5_000, 10_000)), work_ms=200, limit_ms=limit_ms)
    web_jobs = {"tick": tick, "report": _long_job(rng), **shared}
    batch_jobs = {"export": _code_job(rng), "cleanup": _code_job(rng), **shared}
    web_handlers = {"mail": rng.choice((None, None, None, 2)), "sync": None, "digest": None}
    programs = (
        Program("web", rng.choice((1, 2, 2)), rng.choice((2, 3, 4)), web_jobs, web_handlers),
        Program("batch", 1, rng.choice((1, 2)), batch_jobs, rng.choice(({}, {}, {"sync": None}))),
    )
    actions = [*_backlogs(rng, programs[0]), *_outages(rng)]
    for job in STEADY_JOBS:
        definition = Definition(rng.choice((10_000, 20_000, 60_000)), work_ms=rng.choice((100, 100, 8_000)))
        actions.append(Action("put_job", rng.randrange(3_000), job=job, definition=definition))
    for number in range(5):
        handler = rng.choice(("sync", "sync", "mail", "nobody") if number == 0 else ("sync", "sync", "mail"))
        actions += _life_of_stored_job(rng, f"{handler}:edited-{number}")
    for _ in range(rng.choice((0, 4, 8, 12))):
        actions += _change_of_program(rng, programs)
    for _ in range(rng.choice((1, 3, 6))):
        job = rng.choice((*rng.choice(programs).jobs, *STEADY_JOBS))
        actions.append(_change_of_job(rng, job, _time(rng)))
        actions.append(Action(rng.choice(("run_now", "run_now", "rerun", "cancel")), _time(rng), job=job))
    if rng.random() < 3 / 4:
        actions += _incident(rng, programs[0])
    if rng.random() < 1 / 2:
        actions += _delayed_one_offs(rng)
    if seed >= FIRST_ROUGH_SEED:
        actions = _roughened(Random(f"rough-{seed}"), actions)
    return Plan(seed, programs, tuple(sorted(actions, key=lambda action: action.at_ms)))


def _roughened(rng: Random, actions: list[Action]) -> list[Action]:
    """Return the actions of a rough day. Its faults begin shortly before a stored job is changed."""
    edits = [action for action in actions if action.kind in DEFINING_ACTIONS and ":edited-" in action.job]
    overlapping = rng.sample(sorted({edit.job for edit in edits}), 2)
    rough = [
        Action("put_job", _time(rng), job="sync:overlapping", definition=Definition(10_000, 0, 12_000, None, True))
    ]
    for action in actions:
        is_put = action in edits and action.kind != "delete_job"
        kind = "racing_puts" if is_put and rng.random() < 1 / 3 else action.kind
        if is_put and action.job in overlapping:
            rough.append(replace(action, kind=kind, definition=replace(action.definition, may_overlap=True)))
        else:
            rough.append(replace(action, kind=kind))
    for kind in rng.choices(ROUGH_FAULTS, k=6):
        at_ms = max(3_000, rng.choice(edits).at_ms + rng.randrange(-3_000, 1_000))
        duration_ms = rng.choice((3_000, LEASE_MS + 3_000, 30_000))
        rough.append(Action(kind, at_ms, "web" if kind == "freeze" else None, duration_ms=duration_ms))
    return rough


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
    lossy = Action("lose_responses", _time(rng), duration_ms=rng.choice((8_000, 30_000)))
    return short[: rng.choice((0, 0, 1, 2))] + [long] * (rng.random() < 1 / 5) + [lossy] * (rng.random() < 1 / 3)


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
        kind = "delete_job" if kind == "delete" else rng.choice(("put_job", "put_job", "put_expiring_job"))
        actions.append(Action(kind, at_ms, job=name, definition=definition))
        actions += _coincidences(rng, name, at_ms + rng.randrange(3_000))
        at_ms += rng.choice((max(0, definition.start_ms) + rng.randrange(1_200), rng.randrange(30_000)))
    return actions


def _coincidences(rng: Random, job: str, at_ms: int) -> list[Action]:
    """Sometimes return actions that meet a new definition, such as run requests that wait for each other."""
    return rng.choice(
        [
            [Action("run_now", at_ms + number, job=job) for number in range(3)],
            [Action(rng.choice(PAUSES), at_ms, job=job, duration_ms=8_000)],
            [Action(rng.choice(("cancel", "rerun")), at_ms, job=job)],
            [Action("crash", at_ms, "web", duration_ms=rng.choice(DOWNTIMES_MS[:4]))],
            *[[]] * 20,
        ]
    )


def _delayed_one_offs(rng: Random) -> list[Action]:
    """Return a one-off that comes due among several run requests, and one that becomes overdue during a pause."""
    at_ms = rng.randrange(2_000, 10_000)
    return [
        Action("put_job", at_ms, job="sync:requested", definition=Definition(0, 5_000, work_ms=4_000)),
        *(Action("run_now", at_ms + 1_000 + number, job="sync:requested") for number in range(3)),
        Action("put_job", at_ms, job="nobody:paused", definition=Definition(0, limit_ms=4_000)),
        Action("pause", at_ms + 2_000, job="nobody:paused", duration_ms=130_000),
    ]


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


def _change_of_job(rng: Random, job: str, at_ms: int) -> Action:
    """Return a pause of the job, of its handler or of all jobs, or a new schedule."""
    kind = rng.choice((*PAUSES, "reschedule", "reschedule", "reschedule", *(HANDLER_PAUSES if ":" in job else ())))
    action = Action(kind, at_ms, job=job, duration_ms=rng.choice((8_000, 8_000, 25_000, 70_000)))
    if kind == "reschedule":
        return replace(action, definition=Definition(rng.choice((20_000, 30_000, 60_000))))
    return replace(action, job=None) if kind == "pause" and rng.random() < 1 / 4 else action


def _incident(rng: Random, program: Program) -> list[Action]:
    """Keep a program from running for minutes. Operators change two of its jobs meanwhile, and repair them later."""
    at_ms = rng.randrange(10_000, 60_000)
    duration_ms = rng.choice((70_000, 130_000, 220_000))
    kind = rng.choice(("put_batch", "put_batch", "stop_program", "crash_program", "outage"))
    if kind == "put_batch":  # Each worker gets one long run.
        long_run, count = Definition(0, work_ms=duration_ms), program.hosts * program.workers
        actions = [Action(kind, at_ms, job="digest:long", definition=long_run, count=count)]
    else:
        actions = [Action(kind, at_ms, None if kind == "outage" else program.name, duration_ms=duration_ms)]
    stored_job = rng.choice(STEADY_JOBS[:2])
    if rng.random() < 1 / 2:  # The waiting slots are claimed before the instances have seen this pause.
        job = rng.choice((None, None, "report", stored_job))
        actions.append(Action("pause", at_ms + duration_ms - rng.randrange(2_000), job=job, duration_ms=8_000))
    if rng.random() < 1 / 3:  # A schedule changes while the slots on both sides of a pause are waiting.
        pause = Action(rng.choice(HANDLER_PAUSES), at_ms + 20_000, job=stored_job, duration_ms=8_000)
        actions += [pause, Action("reschedule", at_ms + duration_ms - 3_000, None, stored_job, Definition(30_000))]
    for job in (rng.choice(("tick", "tick", "report")), stored_job):
        for _ in range(rng.choice((0, 0, 1, 2, 3))):
            actions.append(_change_of_job(rng, job, at_ms + rng.randrange(15_000, duration_ms)))
        repair_ms = at_ms + duration_ms
        for _ in range(rng.choice((0, 1, 3))):
            repair_ms += rng.randrange(-5_000, 25_000)
            actions.append(Action(rng.choice(REPAIRS), repair_ms, job=job))
            if rng.random() < 1 / 3:
                actions.append(Action(rng.choice(("cancel", "cancel_all")), repair_ms + rng.randrange(4_000), job=job))
    return actions


# Small days


def _small_day(seed: int) -> Plan:
    rng = Random(f"small-{seed}")
    in_code = {"tick": _small_job(rng), "report": replace(_small_job(rng), may_overlap=rng.random() < 1 / 2)}
    stored = {"sync:steady": _small_job(rng), "mail:steady": replace(_small_job(rng), may_overlap=True)}
    program = Program("web", 1, rng.choice((1, 2, 4)), in_code, dict.fromkeys(("sync", "mail", "digest")))
    actions = [Action("put_job", 1_000, job=job, definition=definition) for job, definition in stored.items()]
    for incident in rng.sample((_interrupted_run, _interrupted_run, _failures, _switch, _missed_first_slots), 3):
        at_ms = max(action.at_ms + action.duration_ms for action in actions) + rng.randrange(5_000, 25_000)
        actions += incident(rng, program, rng.choice((*in_code, *stored)), at_ms)
    return Plan(
        seed,
        (program,),
        tuple(sorted(actions, key=lambda action: action.at_ms)),
        history_size=rng.choice((2, 3, 5)),
        failure_rate=rng.choice((0, 0, 0.2)),
        styles=("abortable", "checkpoint", "plain"),
    )


def _small_job(rng: Random) -> Definition:
    """Return a job. A limit also lets the store trim its runs sooner. A long run can lose its lease in an outage."""
    limit_ms = rng.choice((None, 4_000, 15_000))
    work_ms = rng.choice((300, 1_500, 3_000, LEASE_MS + 2_000))
    return Definition(rng.choice((10_000, 20_000)), work_ms=work_ms, limit_ms=limit_ms)


def _small_repairs(rng: Random, job: str, at_ms: int) -> list[Action]:
    kinds = rng.choices((*REPAIRS, "rerun_latest", "rerun_failed", "racing_reruns"), k=rng.choice((0, 1, 3)))
    return [Action(kind, at_ms + rng.randrange(25_000), job=job) for kind in kinds]


def _interrupted_run(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Freeze the instance, disconnect it or kill it while a handler runs."""
    kind = rng.choice(("freeze", "freeze", "outage", "outage_after_claim", "crash"))
    duration_ms = rng.choice((LEASE_MS + 3_000, 45_000, 100_000, 150_000))
    fault = Action(kind, at_ms, program.name, duration_ms=duration_ms, during=job)
    return [fault, *_small_repairs(rng, job, at_ms + duration_ms + 10_000)]


def _failures(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a job fail for a while. An operator repairs it, and asks again when the rerun may have been trimmed."""
    duration_ms = rng.choice((20_000, 45_000))
    fixed_ms = at_ms + duration_ms
    return [
        Action("break_job", at_ms, job=job, duration_ms=duration_ms),
        Action(rng.choice(("rerun_latest", "rerun_failed")), fixed_ms + rng.randrange(-3_000, 8_000), job=job),
        *_small_repairs(rng, job, fixed_ms),
        Action("rerun_latest", fixed_ms + rng.randrange(60_000, 100_000), job=job),
    ]


def _switch(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Lose slots in a downtime, and move to another store while they are being rerun."""
    repair_ms = at_ms + 60_000 + rng.randrange(10_000)
    job = rng.choice((job, job, "mail:once"))
    return [
        Action("put_job", at_ms, job="mail:once", definition=Definition(0, 15_000, 1_500, limit_ms=4_000)),
        Action("stop_program", at_ms, program.name, duration_ms=50_000),
        Action(rng.choice(("rerun_lost", "rerun_lost", "rerun_latest", "racing_reruns")), repair_ms, job=job),
        Action("switch_stores", repair_ms, program.name, duration_ms=rng.choice(DOWNTIMES_MS), during=job),
    ]


def _missed_first_slots(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a new job's first two slots pass in a downtime. One is rerun while the other may still wait for a worker."""
    definition = Definition(60_000, 15_000, rng.choice((300, 3_000)))
    if ":" in job:
        creation = Action("put_job", at_ms, job="sync:new", definition=definition)
    else:
        creation = Action("add", at_ms, program.name, "new", replace(definition, start_ms=at_ms + 15_000))
    long_run = Definition(0, work_ms=20_000)
    return [
        creation,
        Action("stop_program", at_ms + 6_000, program.name, duration_ms=72_000),
        Action("put_batch", at_ms + 20_000, job="digest:long", definition=long_run, count=program.workers),
        Action(rng.choice(("rerun_lost", "rerun_latest")), at_ms + rng.randrange(86_000, 96_000), job=creation.job),
    ]


# Days for the list of missing work


def _list_day(seed: int) -> Plan:
    """Return a day with workers to spare, whose job `slow` outlasts its interval."""
    rng = Random(f"list-{seed}")
    slow = Definition(10_000, work_ms=rng.choice((7_000, 13_000, 26_000)))
    in_code = {"tick": replace(_list_job(rng), limit_ms=4_000), "report": _list_job(rng), "slow": slow}
    stored = {
        "sync:steady": replace(_list_job(rng), limit_ms=4_000),
        "mail:steady": replace(_list_job(rng), may_overlap=rng.random() < 1 / 2),
    }
    program = Program("web", rng.choice((1, 1, 2)), 12, in_code, dict.fromkeys(("sync", "mail", "digest")))
    actions = [Action("put_job", 1_000, job=job, definition=definition) for job, definition in stored.items()]
    incidents = (_long_failure, _hang, _cancellations, _kill, _purge, _displacement, _expiring_one_off)
    last = {9: _many_failures, 19: _scattered_failures}.get(seed % 20, _repeated_repairs)
    for incident in (*rng.sample(incidents, 4), last):
        at_ms = max(action.at_ms + action.duration_ms for action in actions) + rng.randrange(25_000, 35_000)
        actions += incident(rng, program, rng.choice(("tick", "report", *stored)), at_ms)
    return Plan(
        seed,
        (program,),
        tuple(sorted(actions, key=lambda action: action.at_ms)),
        history_size=rng.choice((1, 2, 3, 5, 10)),
        failure_rate=rng.choice((0, 0, 0.2)),
        styles=("abortable", "plain", "watchful"),
    )


def _list_job(rng: Random) -> Definition:
    job = replace(_small_job(rng), work_ms=rng.choice((1_500, 3_000, 6_000)))
    return replace(job, max_runtime_ms=rng.choice((None, 8_000, 8_000)), max_attempts=rng.choice((None, 1, 1)))


def _bulk_repair(rng: Random, job: str, at_ms: int) -> Action:
    kinds = ("repair", "repair", "repair", "detached_repair", "detached_repair", "rerun_lost", "rerun_all_failures")
    return Action(rng.choice(kinds), at_ms, job=job)


def _long_failure(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a job fail more often than its history holds. An operator repairs it, possibly too early, or gives up."""
    job = "sync:steady" if ":" in job else "tick"  # Their short limits let the store delete a run after 74 seconds.
    duration_ms = rng.choice((70_000, 130_000))
    reaction_ms = at_ms + duration_ms + rng.randrange(-30_000, 10_000)
    dismissal = Action(rng.choice(("dismiss", "dismiss_failures")), reaction_ms, job=job)
    reaction = rng.choice(([], [dismissal], [_bulk_repair(rng, job, reaction_ms)]))
    return [Action("break_job", at_ms, job=job, duration_ms=duration_ms), *reaction]


def _many_failures(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a job fail more often than any history keeps failures."""
    creation = Action("put_job", at_ms, job="digest:broken", definition=Definition(5_000, work_ms=100))
    return [creation, Action("break_job", at_ms + 3_000, job=creation.job, duration_ms=560_000)]


def _scattered_failures(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let every other slot of a job fail, until its list has no room for more ranges."""
    creation = Action("put_job", at_ms, job="digest:flaky", definition=Definition(5_000, work_ms=100))
    return [creation, Action("break_now_and_then", at_ms + 3_000, job=creation.job, duration_ms=5_000, count=125)]


def _hang(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a call ignore its timeout or its cancellation. An operator repairs the job before or after it returns."""
    actions = [Action("hang", at_ms, job=job, duration_ms=90_000)]
    if rng.random() < 1 / 3:
        actions.append(Action("cancel", at_ms + 22_000, job=job))
    if rng.random() < 2 / 3:
        actions.append(_bulk_repair(rng, job, at_ms + rng.randrange(60_000, 80_000)))
    return [*actions, _bulk_repair(rng, job, at_ms + 125_000)]


def _cancellations(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Cancel a scheduled run, and a rerun that an earlier downtime or failure has made necessary."""
    cause = rng.choice(("stop_program", "break_job"))
    return [
        Action("cancel", at_ms, job=job, during=job),
        Action(cause, at_ms + 25_000, program.name, job, duration_ms=45_000),
        Action("cancel_rerun", at_ms + 80_000, job=job),
        _bulk_repair(rng, job, at_ms + 115_000),
    ]


def _kill(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Kill, stop or freeze instances during a run, which may be a rerun or an extra run."""
    kind = rng.choice(("crash", "crash_program", "crash_program", "stop_program", "freeze", "freeze"))
    fault = Action(kind, at_ms, program.name, duration_ms=rng.choice((500, LEASE_MS + 3_000, 45_000)), during=job)
    request = rng.choice(([], [], [Action("run_now", at_ms, job=job)], [Action("detached_repair", at_ms, job=job)]))
    return [fault, *request]


def _purge(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Purge a job that has failed, while it runs or during a downtime."""
    actions = [Action("break_job", at_ms, job=job, duration_ms=45_000), Action("purge", at_ms + 80_000, job=job)]
    return actions + [Action("stop_program", at_ms + 45_000, program.name, duration_ms=60_000)] * (rng.random() < 1 / 2)


def _displacement(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Start extra runs and reruns that nobody follows, so that slots come due during them."""
    extra_runs = [Action("run_now", at_ms + rng.randrange(20_000), job=one) for one in (job, "slow")]
    downtime = Action("stop_program", at_ms + 40_000, program.name, duration_ms=45_000)
    return [*extra_runs, downtime, Action("detached_repair", at_ms + 100_000, duration_ms=30_000)]


def _expiring_one_off(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Let a one-off fail, be lost or be cancelled, and then outlive its retention."""
    job = f"digest:once-{at_ms}"
    cause = rng.choice(
        [
            Action("break_job", at_ms, job=job, duration_ms=30_000),
            Action("stop_program", at_ms + 3_000, program.name, duration_ms=40_000),
            Action("cancel", at_ms + 12_000, job=job),
        ]
    )
    definition = Definition(0, 10_000, 8_000, limit_ms=4_000)
    return [Action("put_expiring_job", at_ms, job=job, definition=definition, duration_ms=60_000), cause]


def _repeated_repairs(rng: Random, program: Program, job: str, at_ms: int) -> list[Action]:
    """Lose a few slots of the slow job, and repair it several times."""
    downtime = Action("stop_program", at_ms, program.name, duration_ms=30_000)
    return [downtime, Action("repeat_repair", at_ms + 60_000, job="slow", count=2)]


# Days of recovery


def _crash_loop_day(seed: int) -> Plan:
    """Return a day on which each run of a job kills its instance, and every restart of it, beside healthy instances.

    The job is in code, stored and recurring, or a series of one-offs. A run has the time for all its attempts.
    """
    rng = Random(f"crash-loop-{seed}")
    recurring = Definition(60_000, start_ms=10_000, work_ms=8_000)
    slots_ms = recurring.slots(0, 10 * recurring.interval_ms)
    kind = ("code", "stored", "one-offs")[seed // 4 % 3]
    in_code = {"export": recurring} if kind == "code" else {}
    program = Program("web", 4, 2, in_code, {"sync": None})
    job = "export" if kind == "code" else "sync:export"
    actions = [Action("put_job", 0, job=job, definition=recurring)] if kind == "stored" else []
    for slot_ms in slots_ms:
        if kind == "one-offs":
            job = f"sync:export-{slot_ms}"
            actions.append(Action("put_job", slot_ms - 5_000, job=job, definition=Definition(0, 5_000, 8_000)))
        restart_ms = rng.choice((200, 1_000, 3_000))
        actions.append(Action("crash_loop", slot_ms - 1_000, program.name, job, duration_ms=restart_ms))
    return Plan(seed, (program,), tuple(actions), failure_rate=0, styles=("abortable", "checkpoint"))


def _recovery_day(seed: int) -> Plan:
    """Return a day with one incident for each job. The seed selects the kind of all but one of them."""
    rng = Random(f"recovery-{seed}")
    kinds = (_kill_and_downtime, _change_after_slot, _hung_rerun)
    incidents = [kinds[seed % 4 - 1]] * 3 + [rng.choice(kinds)]
    jobs = rng.sample(("report", "export", "sync:steady", "mail:steady"), 4)
    program = Program("web", rng.choice((1, 1, 2)), 6, {}, dict.fromkeys(("sync", "mail", "digest")))
    actions = []
    slot_ms = RECOVERY_INTERVAL_MS
    for incident, job in zip(incidents, jobs, strict=True):
        definition, of_incident = incident(rng, program, job, slot_ms)
        if ":" in job:
            actions.append(Action("put_job", 1_000, job=job, definition=definition))
        else:
            program.jobs[job] = definition
        actions += of_incident
        end_ms = max(action.at_ms + action.duration_ms for action in of_incident)
        slot_ms = definition.slots(end_ms + 20_000, end_ms + HOUR_MS)[0]
    return Plan(
        seed,
        (program,),
        tuple(sorted(actions, key=lambda action: action.at_ms)),
        history_size=rng.choice((3, 10, FULL_HISTORY)),
        failure_rate=rng.choice((0, 0, 0.2)),
        styles=("abortable", "checkpoint", "plain"),
    )


def _kill_and_downtime(rng: Random, program: Program, job: str, slot_ms: int) -> tuple[Definition, list[Action]]:
    """Kill all instances inside a run, and start them after the next slot. An operator then asks for a run.

    With a limit, that slot is lost and nothing replaces the dead run. A long run is still going at the following slot.
    """
    definition = Definition(
        RECOVERY_INTERVAL_MS,
        work_ms=rng.choice((5_000, 5_000, 26_000)),
        limit_ms=rng.choice((4_000, 4_000, 4_000, None)),
        max_attempts=rng.choice((None, None, 1)),
    )
    kill_ms = slot_ms + rng.randrange(1_500, 4_500)
    restart_ms = slot_ms + RECOVERY_INTERVAL_MS + rng.randrange(6_000, 16_000)
    request = rng.choice(("run_now", "rerun", "rerun_latest", "complete_repair", "complete_repair", "detached_repair"))
    calm_ms = 3 * definition.work_ms  # The next incident leaves this long for the runs that follow from the request.
    return definition, [
        Action("crash_program", kill_ms, program.name, duration_ms=restart_ms - kill_ms),
        Action(request, restart_ms + rng.randrange(5_000, 9_000), job=job, duration_ms=calm_ms),
    ]


def _change_after_slot(rng: Random, program: Program, job: str, slot_ms: int) -> tuple[Definition, list[Action]]:
    """Pause a job or change its schedule while a slot waits: for its jitter, for a worker or for an instance."""
    definition = Definition(RECOVERY_INTERVAL_MS, work_ms=1_500, limit_ms=rng.choice((None, None, 15_000)))
    changed = replace(definition, interval_ms=rng.choice((25_000, 30_000, 100_000)))
    obstacle = rng.choice(("jitter", "workers", "workers", "downtime", "downtime"))
    at_ms = slot_ms + (rng.randrange(-300, 700) if obstacle == "jitter" else rng.randrange(1_500, 9_000))
    own_kinds = ("put_job", "pause_handler", "timed_pause_of_handler") if ":" in job else ("deploy", "deploy")
    kind = rng.choice(("pause", "pause", "timed_pause", "reschedule", *own_kinds))
    duration_ms = rng.choice((3_000, 15_000, 50_000))

    if kind == "deploy" and obstacle == "downtime":
        return definition, [Action("stop_and_deploy", slot_ms - 3_000, program.name, job, changed, at_ms - slot_ms)]
    if kind == "deploy":
        actions = [Action(kind, at_ms, program.name, job, changed)]
    elif kind in DEFINING_ACTIONS:
        actions = [Action(kind, at_ms, None, job, changed, duration_ms)]
    else:
        actions = [Action(kind, at_ms, job=job, duration_ms=duration_ms)]
    if obstacle == "downtime":
        actions.append(Action("stop_program", slot_ms - 3_000, program.name, duration_ms=15_000))
    elif obstacle == "workers":
        long_run, count = Definition(0, work_ms=18_000), program.hosts * program.workers
        actions.append(Action("put_batch", slot_ms - 6_000, None, f"digest:{slot_ms}-", long_run, 18_000, count))
    return definition, actions


def _hung_rerun(rng: Random, program: Program, job: str, slot_ms: int) -> tuple[Definition, list[Action]]:
    """Let a slot fail and its rerun hang. An operator tries again while it hangs, and after it has returned."""
    attempts = rng.choice((None, 1, 1))
    definition = Definition(RECOVERY_INTERVAL_MS, work_ms=1_500, max_runtime_ms=8_000, max_attempts=attempts)
    first = rng.choice(("detached_repair", "rerun_latest"))
    second = rng.choice(("repair", "detached_repair", "rerun_all_failures", "rerun_latest"))
    return definition, [
        Action("break_job", slot_ms - 1_000, job=job, duration_ms=5_000),
        Action("hang", slot_ms + 8_000, job=job, duration_ms=75_000),
        Action(first, slot_ms + 9_000, job=job),
        Action(second, slot_ms + rng.randrange(50_000, 70_000), job=job),
        _bulk_repair(rng, job, slot_ms + 95_000),
    ]


# Days on which instances are held up


def _queue_day(seed: int) -> Plan:
    """Return a day on which several slots of each job wait within `max_late`, and then all become ready at once."""
    rng = Random(f"queue-{seed}")
    in_code = {job: _patient_job(rng) for job in ("report", "export")}
    hosts = 1 + seed // 2 % 3
    program = Program("web", hosts, rng.choice((2, 6, 6)), in_code, dict.fromkeys(("sync", "mail", "digest")))
    actions = [Action("put_job", 1_000, job=job, definition=_patient_job(rng)) for job in STEADY_JOBS[:2]]
    at_ms = rng.randrange(10_000, 80_000)
    for obstacle in ("put_batch", rng.choice(("put_batch", "outage", "freeze"))):
        duration_ms = rng.randrange(90_000, 200_000)
        if obstacle == "put_batch":  # Each thread gets one long run.
            long_run, count = Definition(0, work_ms=duration_ms), program.hosts * program.workers
            actions.append(Action(obstacle, at_ms, job=f"digest:{at_ms}-", definition=long_run, count=count))
        else:
            actions.append(Action(obstacle, at_ms, program.name, duration_ms=duration_ms))
        at_ms += duration_ms
        if rng.random() < 1 / 3:  # This meets the run of the oldest slot.
            kind = rng.choice(("crash", "restart", "detached_repair"))
            actions.append(Action(kind, at_ms + rng.randrange(5_000, 25_000), program.name, duration_ms=500))
        at_ms += rng.randrange(60_000, 100_000)
    return Plan(
        seed,
        (program,),
        tuple(actions),
        history_size=rng.choice((3, FULL_HISTORY)),
        failure_rate=rng.choice((0, 0, 0.2)),
        styles=("abortable", "checkpoint", "plain"),
    )


def _patient_job(rng: Random) -> Definition:
    """Return a job whose slots may wait for several intervals. Most runs are too long for the next slot to wait."""
    work_ms = rng.choice((1_500, 11_000, 15_000, 15_000, 26_000, 50_000))
    return Definition(RECOVERY_INTERVAL_MS, work_ms=work_ms, limit_ms=rng.choice((130_000, HOUR_MS, HOUR_MS)))


def _stalled_hang_day(seed: int) -> Plan:
    """Return a day on which an operator repairs a job while the instance with its hung call has fallen silent."""
    rng = Random(f"stalled-hang-{seed}")
    definition = Definition(RECOVERY_INTERVAL_MS, work_ms=1_500, max_runtime_ms=8_000, max_attempts=1)
    program = Program("web", rng.choice((1, 1, 1, 2)), 6, {"report": definition}, {"sync": None})
    actions = [Action("put_job", 1_000, job="sync:steady", definition=definition)]
    slot_ms = RECOVERY_INTERVAL_MS
    for job in rng.sample(("report", "sync:steady"), 2):
        stall = rng.choice(("freeze", "freeze", "freeze", "outage"))
        stalled_ms = slot_ms + rng.randrange(38_000, 56_000)
        duration_ms = rng.randrange(25_000, 45_000)
        # After an outage, the operator can reach the store before the instance has reconnected.
        request_ms = stalled_ms + (rng.randrange(14_000, duration_ms) if stall == "freeze" else duration_ms + 1)
        request = rng.choice(("repair", "detached_repair", "detached_repair", "rerun_all_failures", "rerun_latest"))
        actions += [
            Action("hang", slot_ms - 1_000, job=job, duration_ms=115_000),
            Action(stall, stalled_ms, program.name, duration_ms=duration_ms),
            Action(request, request_ms, job=job),
            _bulk_repair(rng, job, slot_ms + 130_000),
        ]
        slot_ms += 4 * RECOVERY_INTERVAL_MS
    return Plan(seed, (program,), tuple(actions), failure_rate=0, styles=("plain", "watchful"))
