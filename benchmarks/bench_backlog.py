"""Compare the cost per run and the memory of one instance in a small and a large burst of one-offs. Requires Linux.

    python benchmarks/bench_backlog.py [--stores sqlite redis postgres] [--sizes 10000 100000] [--threads 10]

All jobs are due before the instance starts. Time and CPU time count from its first run to its last, and the CPU time
excludes the store's server. Parentheses give the ratio to the first size.
"""

import argparse
import itertools
import logging
import multiprocessing
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from datetime import timedelta

from bench_stored import fill, peak_memory_mib
from harness.common import STORES, markdown_table, number, positive, store_url
from harness.libraries import WORKERS

from leaselib import Scheduler, open_store

KINDS = ("sqlite", "redis", "postgres")
TIMEOUT_S = 1_800
HEADS = ["Store", "Jobs", "Time (ms per run)", "CPU time (ms per run)", "Peak memory (MiB)"]
Costs = tuple[float, float, float]


def work_off(url: str, count: int, threads: int) -> Costs:
    """Run an instance until it has started all jobs."""
    calls = itertools.count(1)
    first_started, last_started = threading.Event(), threading.Event()

    def work(user: int) -> None:
        first_started.set()
        if next(calls) == count:
            last_started.set()

    logging.getLogger("leaselib").setLevel(logging.ERROR)  # The end of a long backlog is overdue, as expected.
    scheduler = Scheduler(url, max_workers=threads, jitter=0)
    scheduler.handler("work")(work)
    with scheduler:
        first_started.wait(TIMEOUT_S)
        began_s, cpu_before_s = time.perf_counter(), time.process_time()
        if not last_started.wait(TIMEOUT_S):
            raise TimeoutError(f"Only {next(calls) - 1:,} of {count:,} jobs started within {TIMEOUT_S} s.")
        elapsed_s, cpu_s = time.perf_counter() - began_s, time.process_time() - cpu_before_s
    return elapsed_s / count * 1000, cpu_s / count * 1000, peak_memory_mib()


def measure(kind: str, count: int, threads: int) -> Costs:
    """Fill a new store. The instance is another process, so that creating the jobs does not add to its memory."""
    with store_url(kind) as url, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as instance:
        with closing(open_store(url)) as store:
            fill(store, range(count), "burst", timedelta(0))
        return instance.submit(work_off, url, count, threads).result()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--sizes", nargs="+", type=positive, default=[10_000, 100_000])
    parser.add_argument("--threads", type=positive, default=WORKERS)
    options = parser.parse_args()
    rows = []
    for kind in options.stores:
        results = [measure(kind, count, options.threads) for count in options.sizes]
        for count, costs in zip(options.sizes, results, strict=True):
            cells = [f"{number(cost)} ({cost / first:.2f}×)" for cost, first in zip(costs, results[0], strict=True)]
            rows.append([STORES[kind], f"{count:,}", *cells])
    print(markdown_table(HEADS, rows))


if __name__ == "__main__":
    main()
