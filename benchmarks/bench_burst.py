"""Measure start delays when many jobs are due at the same moment on many instances.

    python benchmarks/bench_burst.py [--instances 10] [--jobs 1000] [--jitter 1] [sqlite] [redis] [postgres]

Each instance is a process on the same machine as the server. Handlers do nothing. Runs that have not started after
`--seconds` are not counted.
"""

import argparse
import math
import multiprocessing
import time
from typing import Any

from harness.common import store_url, versions

from leaselib import Scheduler
from leaselib.schedules import Schedule

START_S = 4
"""How long before the jobs are due the instances start, so that startup recovery is not measured."""


class Once(Schedule):
    """Due at one moment, which is set before the scheduler starts."""

    at_ms = 0

    def next_ms(self, after_ms: int) -> int | None:
        return self.at_ms if after_ms < self.at_ms else None

    def latest_ms(self, at_ms: int) -> int | None:
        return self.at_ms if at_ms >= self.at_ms else None

    def count_ms(self, first_ms: int, last_ms: int, limit: int) -> int:
        return int(first_ms <= self.at_ms <= last_ms)

    def describe(self) -> str:
        return "once"


def instance(url: str, jobs: int, jitter: float, seconds: float, due: Any, ready: Any, results: Any) -> None:
    """Run one instance, and report the delay of each of its runs and of its last claim."""
    late: list[float] = []
    scheduler = Scheduler(url, catch_up=0, jitter=jitter)
    once = Once()
    for number in range(jobs):
        scheduler.add(lambda: late.append(time.time() - due.value), once, name=f"job{number}")
    ready.wait()
    ready.wait()  # `due` is set
    once.at_ms = due.value * 1000
    with scheduler:
        time.sleep(due.value + seconds - time.time())
        results.put((late, scheduler.health().last_claim_late or 0))


def burst(url: str, instances: int, jobs: int, jitter: float, seconds: float) -> None:
    """Run the benchmark on one store and print the delays."""
    context = multiprocessing.get_context("spawn")
    due = context.Value("q", 0)
    results = context.Queue()
    ready = context.Barrier(instances + 1)
    arguments = (url, jobs, jitter, seconds, due, ready, results)
    children = [context.Process(target=instance, args=arguments, daemon=True) for _ in range(instances)]
    for child in children:
        child.start()
    ready.wait()
    due.value = math.ceil(time.time() + START_S)
    ready.wait()
    parts = [results.get() for _ in children]
    for child in children:
        child.join()
    late = sorted(each for part, _ in parts for each in part)
    last = max(claim_delay for _, claim_delay in parts)
    warning = "" if len(late) == jobs else ": too few, try more --seconds"
    print(f"  {len(late):,} of {jobs:,} jobs started within {seconds:g} s{warning}")
    print(
        f"  half of those after {late[len(late) // 2]:.1f} s, the last after {late[-1]:.1f} s; "
        f"the last claim returned after {last:.1f} s",
        flush=True,
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--instances", type=int, default=10)
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--jitter", type=float, default=1.0)
    parser.add_argument("--seconds", type=float, default=10.0)
    options = parser.parse_args()
    for kind in options.stores:
        with store_url(kind) as url:
            print(versions({kind: url}))
            burst(url, options.instances, options.jobs, options.jitter, options.seconds)


if __name__ == "__main__":
    main()
