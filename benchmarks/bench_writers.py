"""How many runs several processes write to one store without a pause, and how long one waits.

    python benchmarks/bench_writers.py [--processes 8] [--together 1] [sqlite] [redis] [postgres]

Each process starts runs in one trip, and ends them in the next: `--together` so many. Instances do so when more is due
at once than they can run. `refused` are claims of runs that another instance has had.

The yardsticks are one process alone, and a transaction as one would write it by hand. They take turns, round by round.
"""

from __future__ import annotations

import argparse
import multiprocessing
import statistics
import time
from collections.abc import Callable
from typing import Any

from bare import BARE, Run
from turns import claim, place, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import open_store

PATIENCE_S = 60
HOUR_MS = 3_600_000


def ours(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Starts run n of these jobs, and ends it. Each has 100 ended runs at most, as by default."""
    store = open_store(url)
    line, start_ms = store.open_connection(), to_ms(store.now()) - HOUR_MS

    def life(n: int) -> None:
        asked = [claim(job, start_ms + n, "t")._replace(keep_ms=0, history_size=100) for job in jobs]
        assert {answer.outcome for answer in line.execute(asked, PATIENCE_S)} == {"won"}
        assert all(line.execute([Finish(each.job, each.slot_ms, "t", "success") for each in asked], PATIENCE_S))

    return life


def refused(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Asks for a run of these jobs that has ended."""
    ours(url, jobs)(0)
    store = open_store(url)
    (run,) = store.runs(jobs[0])
    line = store.open_connection()
    asked = [claim(job, to_ms(run.slot), "another") for job in jobs]

    def life(_: int) -> None:
        assert {answer.outcome for answer in line.execute(asked, PATIENCE_S)} == {"finished"}

    return life


def theirs(url: str, jobs: list[str]) -> Callable[[int], None]:
    """Starts and ends runs by hand."""
    kind = next(kind for kind in BARE if url.startswith(kind))
    trip = BARE[kind](url).execute

    def life(n: int) -> None:
        runs = [Run(job, n, "t") for job in jobs]
        assert trip([], runs) == runs
        trip(runs, [])

    return life


SIDES = {"leaselib": ours, "refused": refused, "bare": theirs}


def write(side: str, url: str, jobs: list[str], seconds: float, ready: Any, answers: Any) -> None:
    """In a process of its own: life after life, and how long each took."""
    life = SIDES[side](url, jobs)
    taken: list[float] = []
    ready.wait()
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        life(len(taken) + 1)
        taken.append((time.perf_counter() - began) * 1000)
    answers.put(taken)


def contend(kind: str, side: str, processes: int, together: int, seconds: float) -> tuple[float, float]:
    """Prints what all of them together did, and returns it: runs a second, and the longest that one life took."""
    context = multiprocessing.get_context("spawn")
    ready, answers = context.Barrier(processes), context.Queue()
    with place(kind) as url:
        SIDES[side](url, ["first"])(0)
        jobs = [[f"job{number}-{each}" for each in range(together)] for number in range(processes)]
        children = [
            context.Process(target=write, args=(side, url, each, seconds, ready, answers), daemon=True) for each in jobs
        ]
        for child in children:
            child.start()
        parts = [answers.get() for _ in children]
        for child in children:
            child.join()
    taken = sorted(took for part in parts for took in part)
    shares = sorted(len(part) * together for part in parts)
    p50, p99, rate = taken[len(taken) // 2], taken[len(taken) * 99 // 100], len(taken) * together / seconds
    print(
        f"  {side:<9}{processes:2} processes{rate:7.0f} runs/s  p50 {p50:6.1f} ms  p99 {p99:7.1f} ms   "
        f"longest {taken[-1]:7.1f} ms   runs of a process {shares[0]} to {shares[-1]}",
        flush=True,
    )
    return rate, taken[-1]


def compare(kind: str, processes: int, together: int, seconds: float, rounds: int) -> None:
    """Prints what each round did on that kind of store, and the ratios."""
    sides = [("leaselib", processes), ("leaselib", 1), ("bare", processes), ("refused", processes)]
    found = [[contend(kind, *side, together, seconds) for side in sides] for _ in range(rounds)]
    best, asked = (max(each[side][0] for each in found) for side in (0, 3))
    ratios = [(ours[0] / alone[0], ours[0] / bare[0], ours[1] / bare[1]) for ours, alone, bare, _ in found]
    alone, runs, longest = map(statistics.median, zip(*ratios, strict=True))
    print(f"  {alone:.2f} times the runs of one process alone, {runs:.2f} of those by hand; longest wait {longest:.3f}")
    print(f"  at best {best:,.0f} runs, or {asked:,.0f} refused claims a second", flush=True)


def main() -> None:
    """Prints versions and figures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--processes", type=int, default=8)
    parser.add_argument("--together", type=int, default=1)
    parser.add_argument("--seconds", type=float, default=4.0)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    for kind in options.stores:
        with place(kind) as url:
            print(versions({kind: url}))
        compare(kind, options.processes, options.together, options.seconds, options.rounds)


if __name__ == "__main__":
    main()
