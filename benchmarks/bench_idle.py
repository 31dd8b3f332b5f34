"""Measure what a mostly idle process with ten jobs costs, beside APScheduler and Huey. Requires Linux.

    python benchmarks/bench_idle.py [--minutes 2]

All programs run at the same time. Each has its own server, behind a proxy that counts its requests.
"""

import argparse
import contextlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.common import STORES, markdown_table, number, proxied, store_url
from harness.libraries import IDLE_PROGRAMS, MINUTELY_JOBS, Program
from harness.processes import Figures, cpu_s, read_starts, running, wait_until

JOBS = 10
MINUTES = 2
WARM_UP_S = 40
"""A leaselib instance checks its registrations again with its second status report."""


@contextlib.contextmanager
def metered(program: Program, kind: str) -> Iterator[Callable[[], Figures]]:
    """Run a program, and yield a function that reads its counters."""
    round_trips = 0

    def count(request: bytes) -> bytes:
        nonlocal round_trips
        round_trips += 1  # Each client writes a request or a pipeline in one piece, and then waits.
        return request

    def read() -> Figures:
        memory = int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")
        return {"trips": round_trips, "cpu": cpu_s([pid]), "runs": len(read_starts(runs)), "memory": memory}

    with store_url(kind) as url, tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        proxy, proxied_url = stack.enter_context(proxied(url))
        proxy.requests.rewrite = count
        runs = Path(folder, "runs")
        (pid,) = stack.enter_context(running((program,), kind, proxied_url, JOBS, runs))
        wait_until(lambda: round_trips, runs)
        yield read


def idle_table(minutes: int = MINUTES) -> str:
    """Watch all programs during the same minutes."""
    with contextlib.ExitStack() as stack:
        meters = {
            (STORES[kind], title): stack.enter_context(metered(program, kind))
            for kind, programs in IDLE_PROGRAMS.items()
            for title, program in programs.items()
        }
        time.sleep(WARM_UP_S)
        while not 17 < time.time() % 60 < 58:  # Runs and overdue checks fall in the first quarter of a minute.
            time.sleep(1)
        before = {key: read() for key, read in meters.items()}
        time.sleep(60 * minutes)
        after = {key: read() for key, read in meters.items()}
    rows = []
    for key, last in after.items():
        trips, cpu, runs = ((last[name] - before[key][name]) / minutes for name in ("trips", "cpu", "runs"))
        if not runs:
            raise RuntimeError(f"{key} ran no job, although {MINUTELY_JOBS} were due every minute.")
        rows.append([*key, f"{trips:.0f}", number(cpu * 1000), number(last["memory"] / 2**20)])
    heads = ["Store", "Library", "Round trips (per minute)", "CPU time (ms per minute)", "Memory (MiB)"]
    return markdown_table(heads, rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=int, default=MINUTES)
    print(idle_table(parser.parse_args().minutes))


if __name__ == "__main__":
    main()
