"""Compare the throughput on stores that are as slow as hosted ones. Requires Linux and a C compiler.

    python benchmarks/bench_hosted.py [--stores sqlite redis postgres] [--rounds 3] [--seconds 3]

Redis and PostgreSQL are 20 ms away, and each of SQLite's flushes takes 5 ms longer. Every library has ten threads.
"""

import argparse
import contextlib
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from bench_requests import ROUND_TRIP_S
from harness.common import (
    BENCHMARKS,
    Rounds,
    markdown_table,
    measure_rounds,
    median_figures,
    number,
    positive,
    proxied,
    require_packages,
    store_url,
    versions,
)
from harness.libraries import LIBRARIES, QUEUES, WORKERS, Program
from harness.processes import Figures, empty_store, read_starts, running, wait_until

FLUSH_S = 0.005
KINDS = {"redis": "Redis, 20 ms away", "postgres": "PostgreSQL, 20 ms away", "sqlite": "SQLite, flushes of 5 ms"}
PACKAGES = ("huey", "procrastinate")
COLUMNS = {"one_offs": "One-offs (per second)", "scheduled": "Scheduled runs (per second)"}
WARM_UP_S = 1
SECONDS = 3


def fastest_rate(kind: str) -> int:
    """Return the runs per second of a library whose threads wait for the store only once between two runs."""
    return round(WORKERS / (FLUSH_S if kind == "sqlite" else ROUND_TRIP_S))


@contextlib.contextmanager
def slowed(kind: str, url: str, folder: Path) -> Iterator[tuple[str, Path | None]]:
    """Yield the URL and the preloaded library with which a program finds the store slow."""
    if kind == "sqlite":
        library, source = folder / "slow_flush.so", BENCHMARKS / "harness" / "slow_flush.c"
        subprocess.run(["cc", "-shared", "-fPIC", f"-DFLUSH_US={FLUSH_S * 1e6:.0f}", "-o", library, source], check=True)
        yield url, library
        return
    with proxied(url) as (proxy, distant_url):
        proxy.requests.delay = proxy.answers.delay = ROUND_TRIP_S / 2
        yield distant_url, None


def runs_per_second(programs: tuple[Program, ...], kind: str, url: str, jobs: int, seconds: int) -> float:
    """Run a library on a slowed store, and return its rate from shortly after its first run."""
    with tempfile.TemporaryDirectory() as folder, slowed(kind, url, Path(folder)) as (slow_url, preload):
        runs = Path(folder, "runs")
        with running(programs, kind, slow_url, jobs, runs, preload=preload):
            wait_until(lambda: runs.stat().st_size, runs)
            began = time.time() + WARM_UP_S
            time.sleep(WARM_UP_S + seconds)
        return sum(began <= start.at < began + seconds for start in read_starts(runs)) / seconds


def measure(kind: str, server: str, library: str, seconds: int) -> Figures:
    """Measure with more work than any library can do."""
    queue = QUEUES[library]
    with empty_store(kind, server) as url:
        backlog = fastest_rate(kind) * (WARM_UP_S + seconds + 1)
        queue.fill(kind, url, backlog)
        one_offs = runs_per_second((queue.worker,), kind, url, backlog, seconds)
    with empty_store(kind, server) as url:
        queue.fill(kind, url, 0)  # This creates the tables, which is slow from a distance.
        due = fastest_rate(kind) * 3 // 2
        scheduled = runs_per_second(LIBRARIES[library].programs, kind, url, due, seconds)
    return {"one_offs": one_offs, "scheduled": scheduled}


def compare(servers: Mapping[str, str], rounds: int, seconds: int = SECONDS) -> Rounds:
    measurements = {
        (kind, library): partial(measure, kind, server, library, seconds)
        for kind, server in servers.items()
        for library in ("leaselib", *PACKAGES)
        if kind in LIBRARIES[library].stores
    }
    return measure_rounds(measurements, rounds)


def hosted_table(results: Rounds) -> str:
    rows = []
    for (kind, library), their_rounds in results.items():
        cells = [_cell(column, their_rounds, results[kind, "leaselib"]) for column in COLUMNS]
        rows.append([KINDS[kind], LIBRARIES[library].title, *cells])
    return markdown_table(["Store", "Library", *COLUMNS.values()], rows, text_columns=2)


def _cell(column: str, their_rounds: Sequence[Figures], our_rounds: Sequence[Figures]) -> str:
    """Format a median. Add another library's ratio to leaselib, and that ratio's range over the rounds."""
    rate = median_figures(their_rounds)[column]
    if their_rounds is our_rounds:
        return number(rate)
    ratio = rate / median_figures(our_rounds)[column]
    ratios = [theirs[column] / ours[column] for theirs, ours in zip(their_rounds, our_rounds, strict=True)]
    return f"{number(rate)} ({number(ratio)}×, {number(min(ratios))}–{number(max(ratios))})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=list(KINDS))
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=SECONDS, help="The length of each measurement.")
    options = parser.parse_args()
    require_packages(PACKAGES)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, *PACKAGES), flush=True)
        print(hosted_table(compare(servers, options.rounds, options.seconds)))


if __name__ == "__main__":
    main()
