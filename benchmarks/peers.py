"""Compare leaselib with baseline thread pools and other schedulers on each store. Requires Linux.

    python benchmarks/peers.py [--stores redis] [--libraries leaselib,huey] [--rounds 3] [--minutes 10] [--svg FILE]

A library that is not installed is skipped. To install all of them:

    pip install 'apscheduler<4' sqlalchemy huey redis procrastinate rq celery celery-redbeat

| figure | meaning |
| --- | --- |
| runs | runs per second when more jobs are due than can run |
| late1, late100 | median start delay in ms, with 1 and 100 jobs due per second |
| cpu | the instance's CPU seconds per 1,000 runs, with 100 jobs due per second; excludes the server |
| twice | slots that ran more than once, with two instances and 20 jobs due per second |

Each run appends a line to a file. Libraries alternate, so that load on the machine affects all of them. Each figure is
the median of the rounds, except `twice`, which is measured once. libraries.py has the setup of each library.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import itertools
import json
import math
import os
import shlex
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from chart import Column, Row, draw
from common import store_url, versions
from libraries import LIBRARIES, RUNS_FILE, Library

HERE = Path(__file__).parent
START_S = 60
Figures = dict[str, float]
Results = dict[str, dict[str, list[Figures]]]
"""By store and library, one for each round."""


def missing_packages(library: Library) -> list[str]:
    missing = []
    for package in library.packages:
        try:
            version(package.partition("<")[0])
        except PackageNotFoundError:
            missing.append(package)
    return missing


# ---- processes -------------------------------------------------------------------------------------------------------


def _session_processes(leader: int) -> Iterator[tuple[int, float]]:
    """Yield each live process of a session, with the CPU seconds of its exited children."""
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = stat.read_text().rpartition(")")[2].split()
            if int(fields[3]) == leader and fields[0] != "Z":
                yield int(stat.parent.name), (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def process_cpu_s(pid: int) -> float:
    """CPU seconds of one process."""
    return time.clock_gettime(~pid << 3 | 2)  # Linux's number for the clock of a process


def cpu_s(leaders: list[int]) -> float:
    """CPU seconds of all processes of these sessions."""
    total = 0.0
    for pid, of_children in itertools.chain.from_iterable(map(_session_processes, leaders)):
        with contextlib.suppress(OSError):
            total += of_children + process_cpu_s(pid)
    return total


@contextlib.contextmanager
def running(name: str, kind: str, url: str, due: int, runs: Path) -> Iterator[list[int]]:
    """Run one instance of a library, and yield the ids of its processes. Each is a session leader."""
    code = "import libraries; libraries.main()"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(HERE), str(HERE.parent)]), RUNS_FILE: str(runs)}
    processes = []
    try:
        for number in range(len(LIBRARIES[name].processes)):
            argv = [sys.executable, "-c", code, name, str(number), kind, url, str(due)]
            log = runs.with_suffix(".log").open("ab")
            process = subprocess.Popen(
                argv, env=environment, cwd=runs.parent, stdout=log, stderr=log, start_new_session=True
            )
            processes.append(process)
        yield [process.pid for process in processes]
    finally:
        for process in processes:
            while members := [pid for pid, _ in _session_processes(process.pid)]:
                for pid in members:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
            process.wait()


# ---- measuring -------------------------------------------------------------------------------------------------------


@contextlib.contextmanager
def empty_store(kind: str, url: str) -> Iterator[str]:
    """Yield the URL of an empty store on this server."""
    if kind == "redis":
        import redis

        redis.Redis.from_url(url).flushall()
    elif kind == "postgres":
        import psycopg

        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute("DROP DATABASE IF EXISTS bench WITH (FORCE)")
            connection.execute("CREATE DATABASE bench")
        url = url.rpartition("/")[0] + "/bench"
    elif kind == "sqlite":
        with store_url(kind) as url:
            yield url
        return
    yield url


def _wait_for_a_run(runs: Path) -> None:
    end = time.monotonic() + START_S
    while not runs.exists() or not runs.stat().st_size:
        if time.monotonic() > end:
            log = runs.with_suffix(".log").read_text(errors="replace")
            raise TimeoutError(f"nothing ran within {START_S} s\n{log[-2000:]}")
        time.sleep(0.02)


def measure(
    name: str,
    kind: str,
    server: str,
    due: int,
    seconds: float,
    *,
    warm_up: int = 0,
    instances: int = 1,
    server_cpu_s: Callable[[], float] = lambda: 0.0,
) -> Figures:
    """Run a library under one load and return its figures.

    The duplicate count ignores slots in the last second, because their second start may still come.
    """
    with tempfile.TemporaryDirectory() as folder, empty_store(kind, server) as url, contextlib.ExitStack() as stack:
        leaders = []
        files = [Path(folder, f"runs{number}") for number in range(instances)]
        for runs in files:
            leaders += stack.enter_context(running(name, kind, url, due, runs))
            _wait_for_a_run(runs)
        time.sleep((0.6 - time.time()) % 1 + warm_up)  # Start between two slots.
        before, server_before = cpu_s(leaders), server_cpu_s()
        began = time.time()
        time.sleep(seconds)
        cpu, server_cpu = cpu_s(leaders) - before, server_cpu_s() - server_before
        ended = time.time()
        lines = [line.split() for runs in files for line in runs.read_text().splitlines()]
    starts = [(job, float(slot), float(at)) for job, slot, at in lines]
    late = [at - slot for _, slot, at in starts if began <= at < ended]
    counted = collections.Counter((job, int(slot)) for job, slot, _ in starts if began < slot < ended - 1)
    return {
        "runs": len(late) / (ended - began),
        "late": statistics.median(late or [0]) * 1000,
        "cpu": cpu / max(1, len(late)) * 1000,
        "server_cpu": server_cpu / max(1, len(late)) * 1000,
        "slots": len(counted),
        "twice": sum(count > 1 for count in counted.values()),
    }


def throughput(name: str, kind: str, server: str, seconds: float) -> float:
    """Measure the runs per second when more jobs are due than can run."""
    library = LIBRARIES[name]
    jobs = library.saturating_jobs[kind]
    runs = measure(name, kind, server, jobs, seconds, warm_up=library.warm_up_s)["runs"]
    if runs > 0.95 * jobs:
        print(f"{kind}, {name}: {jobs:,} jobs are too few. Raise saturating_jobs in libraries.py.", file=sys.stderr)
    return runs


def compare(name: str, kind: str, server: str, seconds: float) -> Figures:
    """Measure one round of a library on a store."""
    runs = throughput(name, kind, server, seconds)
    one = measure(name, kind, server, 1, seconds)
    hundred = measure(name, kind, server, 100, seconds, warm_up=1)
    late = hundred["late"] if hundred["runs"] > 90 else math.inf
    return {"runs": runs, "late1": one["late"], "late100": late, "cpu": hundred["cpu"]}


def count_duplicates(name: str, kind: str, server: str) -> Figures:
    """Count the slots that two instances both run."""
    both = measure(name, kind, server, 20, 3, instances=2)
    return {"slots": both["slots"], "twice": both["twice"]}


def run_rounds(
    results: Results, servers: dict[str, str], names: list[str], rounds: int, seconds: int
) -> Iterator[float]:
    """Add the missing rounds to `results`. After each, print progress and yield the elapsed seconds."""
    began = time.monotonic()
    turns = [
        (kind, name)
        for number in range(rounds)
        for kind in servers
        for name in names
        if kind in LIBRARIES[name].saturating_jobs and len(results.get(kind, {}).get(name, [])) <= number
    ]
    for done, (kind, name) in enumerate(turns, 1):
        try:
            figures = compare(name, kind, servers[kind], seconds)
            first = not results.get(kind, {}).get(name)
            if first and kind != "memory" and name != "batches":  # One batching instance wins every run.
                figures |= count_duplicates(name, kind, servers[kind])
        except TimeoutError as error:
            print(f"{kind}, {name}: {error}", file=sys.stderr)
            continue
        results.setdefault(kind, {}).setdefault(name, []).append(figures)
        progress = ", ".join(f"{key} {value:.4g}" for key, value in figures.items())
        print(f"{time.monotonic() - began:4.0f} s, {done} of {len(turns)}: {kind}, {name}: {progress}", file=sys.stderr)
        yield time.monotonic() - began


# ---- showing ---------------------------------------------------------------------------------------------------------

PACKAGES = ("apscheduler", "huey", "rq", "celery", "celery-redbeat", "procrastinate")
STORES = {"memory": "Memory", "sqlite": "SQLite", "redis": "Redis", "postgres": "PostgreSQL"}
COLUMNS = [
    Column("runs", "Runs", "maximum per second", more_is_better=True),
    Column("late1", "Delay, 1 job", "ms, 1 due a second"),
    Column("late100", "Delay, 100 jobs", "ms, 100 due a second"),
    Column("cpu", "CPU time", "s for 1,000 runs"),
]
TWICE = Column("twice", "Duplicates", "slots, 2 instances")
TITLE = "leaselib and other schedulers: short runs"
NOTES = [
    "Delay: from the due time of a run to its start. CPU time: of the instance's processes, not of the store's server.",
    "Duplicates: slots that ran more than once with two instances. The other figures use one.",
]


def number(value: float) -> str:
    """Format a figure with at least two significant digits."""
    if math.isinf(value):
        return "falls behind"
    return f"{value:,.0f}" if value >= 10 else f"{value:.1f}" if value >= 1 else f"{value:.2g}"


def labels(figures: Figures) -> dict[str, str]:
    """Format the figures for display."""
    twice = f"{figures['twice']:.0f} of {figures['slots']:.0f}" if "twice" in figures else "not counted"
    return {**{column.key: number(figures[column.key]) for column in COLUMNS}, "twice": twice}


def rows(results: Results) -> dict[str, list[Row]]:
    """Medians by store."""
    shown = {}
    for kind, libraries in results.items():
        medians = {
            name: {key: statistics.median(part[key] for part in parts if key in part) for key in parts[0]}
            for name, parts in libraries.items()
        }
        ours = medians["leaselib"]
        shown[STORES[kind]] = [
            Row(LIBRARIES[name].title, figures, ours, labels(figures)) for name, figures in medians.items()
        ]
    return shown


def table(shown: dict[str, list[Row]]) -> Iterator[str]:
    """Yield a Markdown table, with the ratio to leaselib in parentheses."""
    yield "| store | library | " + " | ".join(f"{column.head} ({column.unit})" for column in [*COLUMNS, TWICE]) + " |"
    yield "| --- | --- |" + " ---: |" * (len(COLUMNS) + 1)
    for store, libraries in shown.items():
        for row in libraries:
            cells = [store, row.name]
            for column in COLUMNS:
                ratio = row.figures[column.key] / row.ours[column.key]
                plain = row.figures is row.ours or math.isinf(ratio)
                cells.append(row.texts[column.key] + ("" if plain else f" ({number(ratio)}×)"))
            yield "| " + " | ".join([*cells, row.texts["twice"]]) + " |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", default=",".join(STORES))
    defaults = [name for name in LIBRARIES if name != "batches" and not name.startswith("leaselib-")]
    parser.add_argument("--libraries", default=",".join(defaults), help=", ".join(LIBRARIES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--minutes", type=float, default=10, help="time limit")
    parser.add_argument("--seconds", type=int, default=2, help="how long each figure is measured")
    parser.add_argument("--svg", type=Path, default=HERE / "peers.svg", metavar="FILE")
    parser.add_argument("--keep", type=Path, metavar="FILE", help="save results here and resume from them")
    options = parser.parse_args()
    names = ["leaselib"]
    for name in options.libraries.split(","):
        if missing := missing_packages(LIBRARIES[name]):
            print(f"{name} is skipped. Install it with: pip install {shlex.join(missing)}", file=sys.stderr)
        elif name not in names:
            names.append(name)

    keep: Path | None = options.keep
    results: Results = json.loads(keep.read_text()) if keep is not None and keep.exists() else {}
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores.split(",")}
        summary = versions(servers, *PACKAGES)
        for passed_s in run_rounds(results, servers, names, options.rounds, options.seconds):
            if keep is not None:
                keep.write_text(json.dumps(results))
            if passed_s > options.minutes * 60:
                print("Stopped at the time limit.", file=sys.stderr)
                break
    shown = rows(results)
    print(summary, *table(shown), sep="\n")
    counts = sorted({len(parts) for libraries in results.values() for parts in libraries.values()})
    notes = [f"Medians of {' or '.join(map(str, counts))} rounds, on {os.cpu_count()} processors.", *NOTES]
    options.svg.write_text(draw(TITLE, notes, COLUMNS, TWICE, shown), "utf-8")


if __name__ == "__main__":
    main()
