"""Measure what a web request pays to create or read a job, and how soon a job that is due now starts. Requires Linux.

    python benchmarks/bench_requests.py [--stores redis postgres] [--rounds 3] [--seconds 2] [--threads 16]

README.md explains the figures. The requests, the worker and the proxy that delays the store are separate processes.
"""

import argparse
import contextlib
import math
import multiprocessing
import os
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from pathlib import Path

from harness.common import (
    STORES,
    markdown_table,
    medians,
    number,
    positive,
    proxied,
    require_packages,
    store_url,
    versions,
)
from harness.libraries import RUNS_FILE, WEB_APPS, Enqueue
from harness.processes import Figures, empty_store, read_starts, running, wait_until

KINDS = ("redis", "postgres")
PEERS = ("huey", "procrastinate")
ROUND_TRIP_S = 0.02
THREADS = 16
SECONDS = 2
LATER_S = 3_600
"""The jobs of the timed calls are due this much later, so that none of them runs."""
STARTS = 9
START_GAP_S = (0.15, 0.45)
"""Jobs that are due now are created at random intervals, so that they meet the worker's polls at different points."""
CALL_COLUMNS = {
    f"{call}_{figure}": f"{call.capitalize()}, {figure} (ms)"
    for call in ("enqueue", "debounce", "view")
    for figure in ("median", "p99")
}
START_COLUMNS = {"worker_start": "Start in a worker (ms)", "own_start": "Start in the web process (ms)"}


def time_calls(call: Callable[[], object], threads: int, seconds: int) -> tuple[float, float]:
    """Call a function in a loop from several threads. Return the median and the 99th percentile, in milliseconds."""

    def repeat() -> list[float]:
        call()  # The first call may have to connect.
        durations_ms = []
        end_s = time.perf_counter() + seconds
        while (began_s := time.perf_counter()) < end_s:
            call()
            durations_ms.append((time.perf_counter() - began_s) * 1000)
        return durations_ms

    with ThreadPoolExecutor(threads) as pool:
        loops = [pool.submit(repeat) for _ in range(threads)]
    durations_ms = sorted(duration_ms for loop in loops for duration_ms in loop.result())
    return statistics.median(durations_ms), durations_ms[math.ceil(0.99 * len(durations_ms)) - 1]


def time_starts(enqueue: Enqueue, runs: Path) -> float:
    """Return the median time from the beginning of a call to the start of its job, in milliseconds."""
    enqueue(0, 0)  # Once this job has run, the worker is ready.
    wait_until(lambda: read_starts(runs), runs)
    called_at = {}
    for job in range(1, STARTS + 1):
        time.sleep(random.uniform(*START_GAP_S))
        called_at[job] = time.time()
        enqueue(job, 0)
    wait_until(lambda: len(read_starts(runs)) > STARTS, runs)
    return statistics.median(start.at - called_at[start.job] for start in read_starts(runs)[1:]) * 1000


def prepare(library: str, url: str) -> None:
    """Create procrastinate's schema, which its worker and its web process would otherwise both try at once."""
    WEB_APPS[library].connect(url)


def send_requests(library: str, url: str, runs: Path, threads: int, seconds: int) -> Figures:
    """Act as a web process, which creates jobs and runs none."""
    client = WEB_APPS[library].connect(url)
    figures = {"worker_start": time_starts(client.enqueue, runs)}
    calls = {"view": partial(client.view, client.enqueue(0, 0)), "enqueue": partial(client.enqueue, 0, LATER_S)}
    if client.debounce:
        calls["debounce"] = partial(client.debounce, LATER_S)
    for name, call in calls.items():
        figures[f"{name}_median"], figures[f"{name}_p99"] = time_calls(call, threads, seconds)
    return figures


def run_own_jobs(library: str, url: str, runs: Path) -> Figures:
    """Act as a web process that runs the jobs that it creates."""
    runs.write_text("")
    os.environ[RUNS_FILE] = str(runs)
    return {"own_start": time_starts(WEB_APPS[library].connect_as_worker(url).enqueue, runs)}


def measure(kind: str, library: str, server: str, threads: int, seconds: int) -> Figures:
    """Run a library's worker and its web process, with an empty store that is distant for both."""
    app = WEB_APPS[library]
    with (
        tempfile.TemporaryDirectory() as folder,
        empty_store(kind, server) as direct_url,
        proxied(direct_url) as (proxy, url),
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as web_process,
    ):
        web_process.submit(prepare, library, direct_url).result()
        proxy.requests.delay = proxy.answers.delay = ROUND_TRIP_S / 2
        runs = Path(folder, "runs")
        with running((app.worker,), kind, url, 0, runs):
            figures = web_process.submit(send_requests, library, url, runs, threads, seconds).result()
        if app.connect_as_worker:
            figures |= web_process.submit(run_own_jobs, library, url, runs).result()
        return figures


def requests_tables(servers: Mapping[str, str], rounds: int, threads: int = THREADS, seconds: int = SECONDS) -> str:
    """Measure each library on those of the servers that it supports."""
    measurements = {
        (STORES[kind], library): partial(measure, kind, library, server, threads, seconds)
        for kind, server in servers.items()
        for library, app in WEB_APPS.items()
        if kind in app.stores
    }
    results = medians(measurements, rounds)
    tables = []
    for columns in (CALL_COLUMNS, START_COLUMNS):
        rows = [
            [*titles, *(number(figures[key]) if key in figures else "not available" for key in columns)]
            for titles, figures in results.items()
        ]
        tables.append(markdown_table(["Store", "Library", *columns.values()], rows, text_columns=2))
    return "\n\n".join(tables)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=SECONDS, help="Repeat each kind of call for this long.")
    parser.add_argument("--threads", type=positive, default=THREADS)
    options = parser.parse_args()
    require_packages(PEERS)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, *PEERS), flush=True)
        print(requests_tables(servers, options.rounds, options.threads, options.seconds))


if __name__ == "__main__":
    main()
