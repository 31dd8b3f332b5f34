"""Measure the round trips, time and CPU time of storing jobs, beside another library.

    python benchmarks/bench_writes.py [--works commit large-commit bulk joined-bulk joined enqueue] [--rounds 3]

Each server is measured twice: directly on loopback, and through a proxy that adds 20 ms and counts the round trips.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from bench_requests import ROUND_TRIP_S
from harness.common import (
    BENCHMARKS,
    PROJECT,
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
from harness.libraries import LIBRARIES
from harness.processes import Figures, empty_store
from harness.writes import WORKS

KINDS = ("sqlite", "redis", "postgres")
PACKAGES = ("django", "huey", "procrastinate")
COLUMNS = {"trips": "Round trips", "cpu_ms": "CPU (ms)", "ms": "Local (ms)", "distant_ms": "20 ms away (ms)"}


def run_program(
    work: str, library: str, kind: str, server: str, *, is_distant: bool, source: Path = PROJECT
) -> Figures:
    """Run `harness.writes` on an empty store, with the `leaselib` package that is in `source`."""
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(empty_store(kind, server))
        if is_distant:
            proxy, url = stack.enter_context(proxied(url))
        program = stack.enter_context(
            subprocess.Popen(
                [sys.executable, "-m", "harness.writes", work, library, url],
                cwd=BENCHMARKS,
                env={**os.environ, "PYTHONPATH": str(source)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        program.stdout.readline()
        senders: list[str] = []

        def forward(sender: str, data: bytes) -> bytes:
            # Delay only the first piece of a message. The proxy's own delay applies to each, like a slow link.
            if senders[-1:] != [sender]:
                senders.append(sender)
                time.sleep(ROUND_TRIP_S / 2)
            return data

        if is_distant:
            proxy.requests.rewrite = partial(forward, "client")
            proxy.answers.rewrite = partial(forward, "server")
        print(file=program.stdin, flush=True)
        figures = json.loads(program.stdout.readline())
        trips = senders.count("client")
        print(file=program.stdin, flush=True)
    return {**figures, "trips": trips / WORKS[work].repeats}


def measure(work: str, library: str, kind: str, server: str) -> Figures:
    run = partial(run_program, work, library, kind, server)
    local = run(is_distant=False)
    figures = {"cpu_ms": local["cpu_ms"], "ms": local["ms"]}
    if kind != "sqlite":
        distant = run(is_distant=True)
        figures |= {"trips": distant["trips"], "distant_ms": distant["ms"]}
    return figures


def format_cell(column: str, figures: Figures, ours: Figures) -> str:
    if column not in figures:
        return ""
    if column == "trips":
        return f"{figures[column]:,.0f}"
    ratio = "" if figures is ours else f" ({number(figures[column] / ours[column])}\N{MULTIPLICATION SIGN})"
    return number(figures[column]) + ratio


def writes_table(servers: Mapping[str, str], rounds: int, works: Sequence[str] = tuple(WORKS)) -> str:
    measurements = {
        (name, kind, library): partial(measure, name, library, kind, servers[kind])
        for name in works
        for kind in WORKS[name].kinds
        for library in ("leaselib", WORKS[name].peer)
    }
    results = medians(measurements, rounds)
    rows = []
    for (name, kind, library), figures in results.items():
        cells = [format_cell(column, figures, results[name, kind, "leaselib"]) for column in COLUMNS]
        rows.append([WORKS[name].title, STORES[kind], LIBRARIES[library].title, *cells])
    return markdown_table(["Work", "Store", "Library", *COLUMNS.values()], rows, text_columns=3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--works", nargs="+", choices=WORKS, default=list(WORKS))
    parser.add_argument("--rounds", type=positive, default=3)
    options = parser.parse_args()
    require_packages(PACKAGES)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in KINDS}
        print(versions(servers, *PACKAGES), flush=True)
        print(writes_table(servers, options.rounds, options.works))


if __name__ == "__main__":
    main()
