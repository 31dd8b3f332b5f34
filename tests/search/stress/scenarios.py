"""Derive stress scenarios from seeds. Times are seconds since the start of the scenario."""

import random
from dataclasses import dataclass

LEASE_S = 12
HEARTBEAT_S = 2


@dataclass(frozen=True)
class Job:
    """An interval job. Each attempt takes a time that is chosen from `durations_s`."""

    name: str
    interval_s: int
    durations_s: tuple[float, ...]
    jitter_s: float = 0
    max_attempts: int = 3


@dataclass(frozen=True)
class Fault:
    """A fault that begins at `at_s`.

    `crash` and `stop` end the instance that last started a handler; a replacement starts after `duration_s`.
    `fail-heartbeats` makes all heartbeats fail for `duration_s`, while other requests succeed.
    """

    kind: str
    at_s: float
    duration_s: float


@dataclass(frozen=True)
class Scenario:
    jobs: tuple[Job, ...]
    instances: int
    workers: int
    duration_s: int
    faults: tuple[Fault, ...] = ()
    short_timeouts: bool = False


def _idle(rng):
    """Run short, infrequent jobs at round intervals, so that slots coincide with idle timeouts and polls."""
    jobs = tuple(
        Job(name=f"job-{number}", interval_s=60 * (number + 1), durations_s=(0,)) for number in range(rng.randint(1, 3))
    )
    return Scenario(jobs=jobs, instances=1, workers=rng.randint(1, 4), duration_s=3_600)


def _busy(rng):
    """Run more jobs than there are workers, some of them for longer than a lease."""
    jobs = tuple(
        Job(name=f"job-{number}", interval_s=rng.choice((2, 3, 10)), durations_s=(0, 0, 0, HEARTBEAT_S, LEASE_S + 1))
        for number in range(6)
    )
    return Scenario(jobs=jobs, instances=rng.randint(1, 2), workers=rng.randint(1, 4), duration_s=240)


def _short_timeouts(rng):
    """Shrink idle timeouts and poll intervals to the size of the injected delays, so that they collide constantly."""
    jobs = tuple(
        Job(name=f"job-{number}", interval_s=1, durations_s=(0,), jitter_s=0.1) for number in range(rng.randint(2, 5))
    )
    return Scenario(jobs=jobs, instances=1, workers=rng.randint(1, 4), duration_s=120, short_timeouts=True)


def _restarts(rng):
    """Crash and stop instances whose runs last about one interval, so that some claims are refused as overlaps."""
    jobs = tuple(Job(name=f"job-{number}", interval_s=40, durations_s=(38, 40, 42), jitter_s=8) for number in range(6))
    faults = tuple(
        Fault(kind=rng.choice(("crash", "crash", "stop")), at_s=at_s + rng.uniform(0, 20), duration_s=25)
        for at_s in range(80, 800, 80)
    )
    return Scenario(jobs=jobs, instances=2, workers=12, duration_s=840, faults=faults)


def _heartbeat_failures(rng):
    """Fail heartbeats for many leases in a row, while claims keep working."""
    jobs = tuple(
        Job(name=f"job-{number}", interval_s=interval_s, durations_s=(2 * LEASE_S,), max_attempts=rng.randint(1, 3))
        for number, interval_s in enumerate((30, 120))
    )
    fault = Fault(kind="fail-heartbeats", at_s=rng.uniform(60, 130), duration_s=rng.uniform(100, 200))
    return Scenario(jobs=jobs, instances=rng.randint(1, 3), workers=4, duration_s=540, faults=(fault,))


WORKLOADS = {
    "idle": _idle,
    "short-timeouts": _short_timeouts,
    "busy": _busy,
    "restarts": _restarts,
    "heartbeat-failures": _heartbeat_failures,
}


def make_scenario(workload, seed):
    return WORKLOADS[workload](random.Random(f"{workload}-{seed}"))
