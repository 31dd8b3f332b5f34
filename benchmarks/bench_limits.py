"""Measure how close a limited handler or queue comes to its `rate`, and what the limits cost while it is idle.

    python benchmarks/bench_limits.py [--stores sqlite redis postgres] [--rates 14 100] [--seconds 10]

Three schedulers in one process share a backlog of one-offs, and a local store. Each job takes 5 ms. A queue's
backlog is divided among three handlers.
"""

import argparse
import contextlib
import threading
import time
from bisect import bisect_left
from collections.abc import Callable, Sequence
from itertools import product
from typing import Any

from harness.common import STORES, markdown_table, positive, store_url, versions
from harness.processes import empty_store
from harness.round_trips import count_batches

from leaselib import Scheduler

KINDS = ("sqlite", "redis", "postgres")
INSTANCES = 3
CONCURRENCY = 4
WARM_UP_S = 3
QUEUE_HANDLERS = ("welcome", "reset", "newsletter")


def build(
    url: str, func: Callable[[], None], limits: dict[str, Any], *, in_queue: bool
) -> tuple[Scheduler, Sequence[str]]:
    """Return a scheduler with limits on one handler or on a queue, and the names of its handlers."""
    scheduler = Scheduler(url, jitter=0, queues={"mail": limits} if in_queue else None)
    names = QUEUE_HANDLERS if in_queue else ("mail",)
    options = {"queue": "mail"} if in_queue else limits
    for name in names:
        scheduler.handler(name, **options)(func)
    return scheduler, names


def measure_starts(url: str, rate: int, seconds: int, *, in_queue: bool) -> tuple[float, int]:
    """Return the mean starts a second, and the most in any one second."""
    starts: list[float] = []
    has_ended = threading.Semaphore(0)

    def mail() -> None:
        starts.append(time.monotonic())
        time.sleep(0.005)
        has_ended.release()

    limits = {"concurrency": CONCURRENCY, "rate": f"{rate}/s"}
    built = [build(url, mail, limits, in_queue=in_queue) for _ in range(INSTANCES)]
    schedulers, names = [scheduler for scheduler, _ in built], built[0][1]
    for number in range(rate * seconds):
        schedulers[0].enqueue(names[number % len(names)])
    with contextlib.ExitStack() as stack:
        for scheduler in schedulers:
            stack.enter_context(scheduler)
        for _ in range(rate * seconds):
            assert has_ended.acquire(timeout=30), "No job has ended for 30 s."
    starts.sort()
    peak = max(bisect_left(starts, start + 1) - index for index, start in enumerate(starts))
    return (len(starts) - 1) / (starts[-1] - starts[0]), peak


def count_idle_trips(url: str, seconds: int, limits: dict[str, Any], *, in_queue: bool) -> int:
    """Return the round trips of an instance whose handler has run one job, and is then idle."""
    has_run = threading.Event()
    scheduler, names = build(url, lambda: has_run.set(), limits, in_queue=in_queue)
    batches = count_batches(scheduler.store)
    with scheduler:
        scheduler.enqueue(names[0])
        assert has_run.wait(30), "The job has not started."
        time.sleep(WARM_UP_S)
        before = len(batches)
        time.sleep(seconds)
        return len(batches) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rates", nargs="+", type=positive, default=[14, 100])
    parser.add_argument("--seconds", type=positive, default=10)
    options = parser.parse_args()
    rows = []
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers), flush=True)
        for (kind, server), in_queue in product(servers.items(), (False, True)):
            row = [STORES[kind], "a queue" if in_queue else "a handler"]
            for rate in options.rates:
                with empty_store(kind, server) as url:
                    mean, peak = measure_starts(url, rate, options.seconds, in_queue=in_queue)
                row.append(f"{mean / rate:.0%} ({peak})")
            for limits in ({"concurrency": CONCURRENCY, "rate": "14/s"}, {}):
                with empty_store(kind, server) as url:
                    row.append(str(count_idle_trips(url, options.seconds, limits, in_queue=in_queue)))
            rows.append(row)
            print(f"Measured {row[1]} on {row[0]}.", flush=True)
    rate_heads = [f"Share of {rate}/s (most in a second)" for rate in options.rates]
    print(markdown_table(["Store", "Limits of", *rate_heads, "Idle round trips with limits", "Without"], rows))


if __name__ == "__main__":
    main()
