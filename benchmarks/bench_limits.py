"""Measure how close a limited handler comes to its `rate`, and what its limits cost while it is idle.

    python benchmarks/bench_limits.py [--stores sqlite redis postgres] [--rates 14 100] [--seconds 10]

Three schedulers in one process share a backlog of one-offs, and a local store. Each job takes 5 ms.
"""

import argparse
import contextlib
import threading
import time
from bisect import bisect_left
from typing import Any

from harness.common import STORES, markdown_table, positive, store_url, versions
from harness.processes import empty_store
from harness.round_trips import count_batches

from leaselib import Scheduler

KINDS = ("sqlite", "redis", "postgres")
INSTANCES = 3
CONCURRENCY = 4
WARM_UP_S = 3


def measure_starts(url: str, rate: int, seconds: int) -> tuple[float, int]:
    """Return the mean starts a second, and the most in any one second."""
    starts: list[float] = []
    has_ended = threading.Semaphore(0)

    def mail() -> None:
        starts.append(time.monotonic())
        time.sleep(0.005)
        has_ended.release()

    schedulers = [Scheduler(url) for _ in range(INSTANCES)]
    for scheduler in schedulers:
        scheduler.handler(concurrency=CONCURRENCY, rate=f"{rate}/s", jitter=0)(mail)
    for _ in range(rate * seconds):
        schedulers[0].enqueue("mail")
    with contextlib.ExitStack() as stack:
        for scheduler in schedulers:
            stack.enter_context(scheduler)
        for _ in range(rate * seconds):
            assert has_ended.acquire(timeout=30), "No job has ended for 30 s."
    starts.sort()
    peak = max(bisect_left(starts, start + 1) - index for index, start in enumerate(starts))
    return (len(starts) - 1) / (starts[-1] - starts[0]), peak


def count_idle_trips(url: str, seconds: int, **limits: Any) -> int:
    """Return the round trips of an instance whose handler has run one job, and is then idle."""
    scheduler, has_run = Scheduler(url), threading.Event()
    scheduler.handler("mail", **limits)(lambda: has_run.set())
    batches = count_batches(scheduler.store)
    with scheduler:
        scheduler.enqueue("mail")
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
        for kind, server in servers.items():
            row = [STORES[kind]]
            for rate in options.rates:
                with empty_store(kind, server) as url:
                    mean, peak = measure_starts(url, rate, options.seconds)
                row.append(f"{mean / rate:.0%} ({peak})")
            for limits in ({"concurrency": CONCURRENCY, "rate": "14/s"}, {}):
                with empty_store(kind, server) as url:
                    row.append(str(count_idle_trips(url, options.seconds, **limits)))
            rows.append(row)
            print(f"Measured {STORES[kind]}.", flush=True)
    rate_heads = [f"Share of {rate}/s (most in a second)" for rate in options.rates]
    print(markdown_table(["Store", *rate_heads, "Idle round trips with limits", "Without"], rows))


if __name__ == "__main__":
    main()
