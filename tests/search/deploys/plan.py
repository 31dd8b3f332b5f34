"""Derives a history of deploys from a seed. Times are in milliseconds on the store's clock."""

import math
from dataclasses import dataclass, field
from random import Random

from leaselib import At, Every
from leaselib._util.clock import from_ms
from tests.support.harness import START_MS

COMPLICATIONS = ("none", "restarts", "busy threads", "store faults", "changed options")
FIRST_SLOT_MS = START_MS + 40_000
DEPLOYS = 5
OPTIONS = {
    "jitter": (None, None, 0, 3, 20, 120, 1_200),
    "catch_up": (None, 0, 0, 0, 10, 3_600),
    "max_late": (None, None, 5, 30, 300, 1_200),
    "overlap": (None, "allow"),
    "max_attempts": (None, 1, 5),
}


@dataclass
class Job:
    """A job, with its options in the old and the new release."""

    name: str
    is_stored: bool
    gap_ms: int | None
    slots: list[int]
    options: tuple[dict, dict]

    @property
    def schedule(self):
        first = from_ms(self.slots[0])
        return At(first) if self.gap_ms is None else Every(self.gap_ms / 1000, start=first)

    def max_late_ms(self, release):
        return self.options[release].get("max_late", 60) * 1000

    def jitter_ms(self, release):
        """Return the longest jitter, as the manual states it."""
        options = self.options[release]
        if self.gap_ms is None and "jitter" in options:
            return min(options["jitter"] * 1000, self.max_late_ms(release) // 2)
        return self.capped_jitter_ms(release)

    def capped_jitter_ms(self, release):
        """Return the jitter that fits between two slots. Deploys aim at it, so a seed has one plan on all releases."""
        options, gap_ms = self.options[release], self.gap_ms or 10_000
        wanted_ms = min(options["jitter"] * 1000, gap_ms * 3 // 4) if "jitter" in options else min(1000, gap_ms // 10)
        return min(wanted_ms, self.max_late_ms(release) // 2)


@dataclass
class Lifetime:
    """An instance. `release` is 0 for the old one and 1 for the new."""

    up_ms: int
    release: int = 0
    down_ms: float = math.inf
    is_killed: bool = False


@dataclass
class Plan:
    """Everything that happens in a trial.

    Attributes:
        busy: The periods in which other work takes every thread.
        outages: The periods in which no response arrives, and whether the store executes the requests.
    """

    seed: int
    complication: str
    trip_ms: int
    poll_ms: int | None
    jobs: list[Job] = field(default_factory=list)
    instances: list[Lifetime] = field(default_factory=list)
    busy: list[range] = field(default_factory=list)
    outages: list[tuple[range, bool]] = field(default_factory=list)

    @property
    def reaction_ms(self):
        """The time that an instance needs to load its jobs after a start, or to start a slot that it has loaded."""
        return 6 * self.trip_ms + 50


def make_plan(seed):
    rng = Random(seed)
    gap_ms = rng.choice((20, 60, 900, 86_400)) * 1000
    poll_ms = rng.choice((None, None, 10_000, 600_000))
    plan = Plan(seed, COMPLICATIONS[seed % len(COMPLICATIONS)], rng.choice((2, 10, 60, 200)), poll_ms)
    plan.jobs = [_draw_job(rng, plan, f"job-{number}", gap_ms) for number in range(6)]
    plan.instances = [Lifetime(START_MS) for _ in range(rng.choice((1, 1, 2)))]

    # Half of the plans aim every deploy at the longest jitter, so that a slot must be passed on several times.
    targets = plan.jobs if rng.random() < 0.5 else [max(plan.jobs, key=lambda job: job.capped_jitter_ms(0))]
    moments = sorted(_draw_moment(rng, rng.choice(targets)) for _ in range(DEPLOYS))
    first_new = rng.randrange(DEPLOYS) if plan.complication == "changed options" else DEPLOYS
    ended_ms = START_MS
    for number, moment_ms in enumerate(moments):
        ended_ms = _add_deploy(rng, plan, max(moment_ms, ended_ms), release=int(number >= first_new))
    for moment_ms in rng.sample(moments, 2):
        begin_ms = moment_ms + rng.randint(-3_000, 3_000)
        period = range(begin_ms, begin_ms + rng.choice((500, 3_000, 12_000)))
        if plan.complication == "busy threads":
            plan.busy.append(period)
        elif plan.complication == "store faults":
            plan.outages.append((period, rng.random() < 0.5))
    return plan


def _draw_job(rng, plan, name, gap_ms):
    first_ms = FIRST_SLOT_MS + rng.choice((0, 0, 7_000))
    if rng.random() < 0.15:
        gap_ms, slots = None, [first_ms]
    else:
        slots = [first_ms + number * gap_ms for number in range(4 if gap_ms <= 60_000 else 1)]
    is_stored = rng.random() < 0.3
    old = _draw_options(rng, plan)
    is_changed = plan.complication == "changed options" and rng.random() < 0.5
    return Job(name, is_stored, gap_ms, slots, (old, _draw_options(rng, plan) if is_changed else old))


def _draw_options(rng, plan):
    options = {name: value for name, values in OPTIONS.items() if (value := rng.choice(values)) is not None}
    if options.get("jitter", 0) > 30 and rng.random() < 0.7:
        options["max_late"] = 2 * options["jitter"]  # As the manual advises.
    if plan.poll_ms == 600_000 and plan.complication != "store faults":
        options |= {"lease": 900, "heartbeat": 300}  # An idle instance then sends nothing for over five minutes.
    return options


def _draw_moment(rng, job):
    """Return a time near the beginning, the middle or the end of the jitter of one of a job's slots."""
    share = rng.choice((0, rng.random(), rng.random(), 1))
    return rng.choice(job.slots) + round(share * job.capped_jitter_ms(0)) + rng.randint(-500, 500)


def _add_deploy(rng, plan, moment_ms, release):
    """Replace each instance in turn, or restart all of them at once. Return when the last new one is ready."""
    old_instances = [instance for instance in plan.instances if instance.down_ms == math.inf]
    is_restart = plan.complication == "restarts" and rng.random() < 0.6
    pause_ms = rng.choice((0, 2_000, 45_000))
    for old in old_instances:
        new = Lifetime(moment_ms + pause_ms if is_restart else moment_ms, release)
        if not is_restart:
            moment_ms += 2 * plan.reaction_ms + rng.choice((1, 1, 1_000, 5_000))
        old.down_ms, old.is_killed = moment_ms, rng.random() < 0.3
        plan.instances.append(new)
    return max(moment_ms, new.up_ms + 2 * plan.reaction_ms)
