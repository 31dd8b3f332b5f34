"""Measure the time from Django's commit until a separate store has the transaction's last job. Requires Linux.

    python benchmarks/bench_commit.py [--stores sqlite redis postgres] [--rounds 3] [--jobs 2000]

Redis and PostgreSQL are 20 ms away. Huey stores one job at a time, so it skips the largest commit.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Mapping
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

KINDS = ("sqlite", "redis", "postgres")
PACKAGES = ("django", "huey")
JOBS = 2_000


def measure(kind: str, server: str, library: str, source: Path, sizes: list[int]) -> Figures:
    """Return the milliseconds for each size of commit, with the `leaselib` package that is in `source`."""
    with contextlib.ExitStack() as stack:
        url = stack.enter_context(empty_store(kind, server))
        if kind in ("redis", "postgres"):
            proxy, url = stack.enter_context(proxied(url))
            proxy.requests.delay = proxy.answers.delay = ROUND_TRIP_S / 2
        command = [sys.executable, "-m", "harness.commits", library, url, *map(str, sizes)]
        environment = {**os.environ, "PYTHONPATH": str(source)}
        return json.loads(subprocess.check_output(command, cwd=BENCHMARKS, env=environment))


def commit_table(servers: Mapping[str, str], rounds: int, jobs: int = JOBS) -> str:
    sizes = [1, jobs, 10 * jobs]
    measurements = {}
    for kind, server in servers.items():
        on_store = partial(measure, kind, server)
        measurements[kind, "leaselib"] = partial(on_store, "leaselib", PROJECT, sizes)
        if kind != "postgres":
            measurements[kind, "huey"] = partial(on_store, "huey", PROJECT, sizes[:2])
    results = medians(measurements, rounds)
    rows = []
    for (kind, library), figures in results.items():
        ours = results[kind, "leaselib"]
        cells = dict.fromkeys(ours, "not measured")
        for size, ms in figures.items():
            ratio = "" if figures is ours else f" ({number(ms / ours[size])}\N{MULTIPLICATION SIGN})"
            cells[size] = number(ms) + ratio
        rows.append([STORES[kind], LIBRARIES[library].title, *cells.values()])
    heads = ["Store", "Library", "One job (ms)", *(f"{size:,} jobs (ms)" for size in sizes[1:])]
    return markdown_table(heads, rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--jobs", type=positive, default=JOBS)
    options = parser.parse_args()
    require_packages(PACKAGES)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, *PACKAGES), flush=True)
        print(commit_table(servers, options.rounds, options.jobs))


if __name__ == "__main__":
    main()
