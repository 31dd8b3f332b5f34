"""Measure throughput and latency when several processes write to one store continuously.

    python benchmarks/bench_writers.py [--processes 8] [--batch-size 1] [sqlite] [redis] [postgres]

Each process claims runs in one batch and finishes them in the next. This is compared with a single process and with
the baseline. The `refused` workload claims runs that have already finished.
"""

from __future__ import annotations

import argparse
import multiprocessing
import statistics
import time
from collections.abc import Callable
from typing import Any

from baseline import BASELINES, Run
from common import claim, store_url, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import open_store

TIMEOUT_S = 60
HOUR_MS = 3_600_000


def winning_claims(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Return a function that claims and finishes run n of each job, with the default history size."""
    store = open_store(url)
    connection = store.open_connection()
    start_ms = to_ms(store.now()) - HOUR_MS

    def step(n: int) -> None:
        claims = [claim(job, start_ms + n, "t")._replace(keep_ms=0, history_size=100) for job in jobs]
        assert {response.outcome for response in connection.execute(claims, TIMEOUT_S)} == {"won"}
        assert all(connection.execute([Finish(each.job, each.slot_ms, "t", "success") for each in claims], TIMEOUT_S))

    return step


def refused(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Return a function that claims a finished run of each job."""
    winning_claims(url, jobs)(0)
    store = open_store(url)
    (run,) = store.runs(jobs[0])
    connection = store.open_connection()
    claims = [claim(job, to_ms(run.slot), "another") for job in jobs]

    def step(_: int) -> None:
        assert {response.outcome for response in connection.execute(claims, TIMEOUT_S)} == {"finished"}

    return step


def baseline_claims(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Return a function that claims and finishes runs with the baseline."""
    kind = next(kind for kind in BASELINES if url.startswith(kind))
    execute = BASELINES[kind](url).execute

    def step(n: int) -> None:
        runs = [Run(job, n, "t") for job in jobs]
        assert execute([], runs) == runs
        execute(runs, [])

    return step


WORKLOADS = {"leaselib": winning_claims, "refused": refused, "baseline": baseline_claims}


def write(workload: str, url: str, jobs: list[str], seconds: float, ready: Any, results: Any) -> None:
    """Repeat a workload in a child process and report the duration of each step."""
    step = WORKLOADS[workload](url, jobs)
    timings: list[float] = []
    ready.wait()
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        step(len(timings) + 1)
        timings.append((time.perf_counter() - began) * 1000)
    results.put(timings)


def contend(kind: str, workload: str, processes: int, batch_size: int, seconds: float) -> tuple[float, float]:
    """Run a workload in several processes. Return the runs per second and the longest step in milliseconds."""
    context = multiprocessing.get_context("spawn")
    ready = context.Barrier(processes)
    results = context.Queue()
    with store_url(kind) as url:
        WORKLOADS[workload](url, ["first"])(0)
        jobs = [[f"job{number}-{each}" for each in range(batch_size)] for number in range(processes)]
        children = [
            context.Process(target=write, args=(workload, url, each, seconds, ready, results), daemon=True)
            for each in jobs
        ]
        for child in children:
            child.start()
        parts = [results.get() for _ in children]
        for child in children:
            child.join()
    timings = sorted(took for part in parts for took in part)
    shares = sorted(len(part) * batch_size for part in parts)
    p50 = timings[len(timings) // 2]
    p99 = timings[len(timings) * 99 // 100]
    rate = len(timings) * batch_size / seconds
    print(
        f"  {workload:<9}{processes:2} processes{rate:7.0f} runs/s  p50 {p50:6.1f} ms  p99 {p99:7.1f} ms   "
        f"longest {timings[-1]:7.1f} ms   runs of a process {shares[0]} to {shares[-1]}",
        flush=True,
    )
    return rate, timings[-1]


def compare(kind: str, processes: int, batch_size: int, seconds: float, rounds: int) -> None:
    """Run all workloads in turn on one store and print the median ratios."""
    ratios = []
    for _ in range(rounds):
        rate, longest_ms = contend(kind, "leaselib", processes, batch_size, seconds)
        single_rate, _ = contend(kind, "leaselib", 1, batch_size, seconds)
        baseline_rate, baseline_longest_ms = contend(kind, "baseline", processes, batch_size, seconds)
        contend(kind, "refused", processes, batch_size, seconds)
        ratios.append((rate / single_rate, rate / baseline_rate, longest_ms / baseline_longest_ms))
    to_single, to_baseline, longest = map(statistics.median, zip(*ratios, strict=True))
    print(f"  throughput: {to_single:.2f} times one process, {to_baseline:.2f} times the baseline")
    print(f"  longest wait: {longest:.3f} times the baseline", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--processes", type=int, default=8)
    parser.add_argument("--batch-size", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    for kind in options.stores:
        with store_url(kind) as url:
            print(versions({kind: url}))
        compare(kind, options.processes, options.batch_size, options.seconds, options.rounds)


if __name__ == "__main__":
    main()
