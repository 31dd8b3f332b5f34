"""Compare the cost of operating a store with few and with many jobs, while one job changes every second.

    python benchmarks/bench_operations.py [--jobs 100 10000] [--seconds 20] [sqlite] [redis] [postgres]

An instance in another process registers the jobs, and then replaces one of them each second. Meanwhile, this process
pauses and resumes one job, and loads the dashboard's first page. Its counts and jobs are never cached.
Times are medians. Memory is the instance's resident size at each quarter of the measurement.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import os
import statistics
import time
from collections.abc import Callable
from contextlib import closing
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import NamedTuple
from wsgiref.util import setup_testing_defaults

from common import store_url, versions

from leaselib import Every, Scheduler, Store, open_store
from leaselib._model.requests import FindJobs
from leaselib.dashboard import Dashboard, _queries, dashboard

REGISTRATION_TIMEOUT_S = 120
SAMPLE_INTERVAL_S = 0.1
MANAGED_JOB = "job00001"


class Figures(NamedTuple):
    action_ms: float
    page_ms: float
    memory_mib: list[float]


def do_nothing() -> None:
    pass


def run_instance(url: str, jobs: int, stop: Event) -> None:
    """Register jobs that are not due, and replace one each second until `stop` is set."""
    scheduler = Scheduler(url, catch_up=0)
    schedule = Every(days=9000)
    for number in range(jobs):
        scheduler.add(do_nothing, schedule, name=f"job{number:05}")
    scheduler.add(do_nothing, schedule, name="tenant0")
    with scheduler:
        for number in itertools.count():
            if stop.wait(1):
                return
            scheduler.remove(f"tenant{number}")
            scheduler.add(do_nothing, schedule, name=f"tenant{number + 1}")


def wait_for_registration(store: Store, jobs: int) -> None:
    deadline = time.monotonic() + REGISTRATION_TIMEOUT_S
    while store.send_request(FindJobs("code", limit=0, count_limit=jobs), 10).total < jobs or not store.instances():
        if time.monotonic() > deadline:
            raise SystemExit(f"The instance did not register {jobs:,} jobs within {REGISTRATION_TIMEOUT_S} s.")
        time.sleep(0.2)


def load_first_page(app: Dashboard) -> None:
    environ: dict[str, str] = {}
    setup_testing_defaults(environ)
    page = b"".join(app(environ, lambda *_: None))
    assert MANAGED_JOB.encode() in page


def time_ms(operation: Callable[[], object]) -> float:
    began = time.perf_counter()
    operation()
    return (time.perf_counter() - began) * 1000


def resident_mib(pid: int) -> float:
    pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def sample(store: Store, pid: int, seconds: float) -> Figures:
    app = dashboard(store)
    actions_ms, pages_ms, memory_mib = [], [], [resident_mib(pid)]
    for _ in range(4):
        deadline = time.monotonic() + seconds / 4
        while time.monotonic() < deadline:
            pair_ms = time_ms(lambda: store.pause(MANAGED_JOB)) + time_ms(lambda: store.resume(MANAGED_JOB))
            actions_ms.append(pair_ms / 2)
            pages_ms.append(time_ms(lambda: load_first_page(app)))
            time.sleep(SAMPLE_INTERVAL_S)
        memory_mib.append(resident_mib(pid))
    return Figures(statistics.median(actions_ms), statistics.median(pages_ms), memory_mib)


def measure(url: str, jobs: int, seconds: float) -> Figures:
    context = multiprocessing.get_context("spawn")
    stop = context.Event()
    instance = context.Process(target=run_instance, args=(url, jobs, stop))
    with closing(open_store(url)) as store:
        store.ping()
        instance.start()
        assert instance.pid is not None
        try:
            wait_for_registration(store, jobs)
            return sample(store, instance.pid, seconds)
        finally:
            stop.set()
            instance.join()


def describe(figures: Figures) -> str:
    memory = ", ".join(f"{size:.1f}" for size in figures.memory_mib)
    growth = figures.memory_mib[-1] / figures.memory_mib[0]
    return (
        f"action {figures.action_ms:.2f} ms, first page {figures.page_ms:.2f} ms, memory {memory} MiB ({growth:.2f}x)"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--jobs", type=int, nargs=2, default=[100, 10_000], metavar=("FEW", "MANY"))
    parser.add_argument("--seconds", type=float, default=20, help="the duration of each measurement")
    options = parser.parse_args()
    if min(options.jobs) < 2 or options.seconds <= 0:
        parser.error("--jobs must be at least 2, and --seconds must be positive")
    _queries.SLOW_QUERY_MS = 10**9  # The cache for slow counts would hide the cost that is being measured.
    for kind in options.stores:
        results: list[Figures] = []
        for jobs in options.jobs:
            with store_url(kind) as url:
                if not results:
                    print(versions({kind: url}))
                results.append(measure(url, jobs, options.seconds))
            print(f"{jobs:>7,} jobs: {describe(results[-1])}", flush=True)
        few, many = results
        print(
            f"      ratios: action {many.action_ms / few.action_ms:.2f}x, first page {many.page_ms / few.page_ms:.2f}x"
        )


if __name__ == "__main__":
    main()
