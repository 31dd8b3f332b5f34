"""Compare leaselib with other schedulers and task queues on each store. Requires Linux.

    python benchmarks/bench_peers.py [scheduled] [one-offs] [--stores redis] [--libraries huey,rq] [--rounds 3]

README.md explains the figures, and libraries.py has the setup of each library. A library that is not installed is
skipped. In each round the libraries alternate, so that load on the machine affects all of them. Each runs
with 10 and with 50 threads, and its better figure counts for the ratios.
"""

import argparse
import contextlib
import math
import shlex
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from harness.chart import Column, Row, draw
from harness.common import (
    STORES,
    Rounds,
    markdown_table,
    measure_rounds,
    median_figures,
    missing_packages,
    number,
    store_url,
    versions,
)
from harness.libraries import BACKLOGS, LIBRARIES
from harness.processes import Figures, Throughput, measure, measure_backlog

Results = dict[tuple[str, str], Figures]
"""By store and library."""

STORED = "leaselib-stored"
"""leaselib with recurring stored jobs. Like APScheduler, it then loads each job from the store."""
PEERS = ("apscheduler", "huey", "celery", "procrastinate")
PACKAGES = ("apscheduler", "huey", "celery", "celery-redbeat", "procrastinate")
THREAD_COUNTS = (10, 50)
SECONDS = 2
THROUGHPUT_SECONDS = 6
"""An overloaded instance needs up to four seconds to run each job once, and the measurement must cover that."""
BY_THREADS = [Column(f"runs with {count}", f"{count} threads", "runs per second") for count in THREAD_COUNTS]
THROUGHPUT = Column("runs", "Runs", "maximum per second", more_is_better=True)
SCHEDULED_COLUMNS = [
    THROUGHPUT,
    Column("late", "Delay", "ms"),
    Column("cpu", "CPU time", "s per 1,000 runs"),
]
DUPLICATES = Column("twice", "Duplicates", "slots, 2 instances")
ONE_OFF_COLUMNS = [
    Column("put", "Created singly", "per second", more_is_better=True),
    Column("bulk", "Created in bulk", "per second", more_is_better=True),
    *BY_THREADS,
    Column("runs", "Run", "maximum per second", more_is_better=True),
    Column("late", "Delay of a scheduled job", "ms"),
]
CHART_TITLE = "leaselib and other schedulers: short runs"
CHART_NOTES = [
    "leaselib: jobs in code, unless the row says stored jobs.",
    "Delay: from the due time of a run to its start, with 100 jobs due each second.",
    "CPU time: of the instance's processes, not of the store's server.",
    "Duplicates: slots that ran more than once with two instances. The other figures use one.",
]


def measure_scheduled(servers: Mapping[str, str], peers: Sequence[str], rounds: int) -> Rounds:
    """Measure jobs that are due every second."""
    pairs = _pairs(servers, peers, lambda kind, name: kind in LIBRARIES[name].stores)
    measurements = {}
    for kind, name in pairs:
        throughputs = [Throughput(name, kind, servers[kind], count) for count in THREAD_COUNTS]
        measurements[kind, name] = partial(_measure_scheduled, kind, name, servers[kind], throughputs)
    return measure_rounds(measurements, rounds)


def summarize_rounds(rounds: Rounds) -> Results:
    """Return the medians, with the range of each library's ratio to leaselib's throughput in the same round."""
    results = {}
    for (kind, name), their_rounds in rounds.items():
        our_rounds = rounds[kind, "leaselib"]
        ratios = [theirs["runs"] / ours["runs"] for theirs, ours in zip(their_rounds, our_rounds, strict=True)]
        results[kind, name] = median_figures(their_rounds) | {"min_ratio": min(ratios), "max_ratio": max(ratios)}
    return results


def summarize_with_duplicates(servers: Mapping[str, str], rounds: Rounds) -> Results:
    """Summarize the rounds, and count the duplicates of two instances. Once is enough, as speed does not matter."""
    results = summarize_rounds(rounds)
    for (kind, name), figures in results.items():
        if kind != "memory":
            both = measure(name, kind, servers[kind], 20, SECONDS, instances=2)
            figures.update(slots=both["slots"], twice=both["twice"])
    return results


def _measure_scheduled(kind: str, name: str, server: str, throughputs: Sequence[Throughput]) -> Figures:
    light = measure(name, kind, server, 100, SECONDS, warm_up=1)
    late = light["late"] if light["runs"] > 90 else math.inf
    rates, jobs = [], 0
    for throughput in throughputs:
        throughput.jobs = max(throughput.jobs, jobs)  # More threads rarely need fewer jobs, so skip those numbers.
        rates += throughput.measure(THROUGHPUT_SECONDS)
        jobs = throughput.jobs
    return {**_by_threads(rates), "jobs": jobs, "late": late, "cpu": light["cpu"]}


def _measure_one_offs(kind: str, name: str, server: str) -> Figures:
    results = [measure_backlog(name, kind, server, threads=count) for count in THREAD_COUNTS]
    return results[0] | _by_threads([figures["runs"] for figures in results])


def _by_threads(rates: Sequence[float]) -> Figures:
    """Return the rate for each number of threads, and the better one as `runs`."""
    return {column.key: rate for column, rate in zip(BY_THREADS, rates, strict=True)} | {"runs": max(rates)}


def measure_one_offs(servers: Mapping[str, str], peers: Sequence[str], rounds: int) -> Rounds:
    """Measure the creation and the backlog of one-off jobs."""
    pairs = _pairs(servers, peers, lambda kind, name: name in BACKLOGS and kind in BACKLOGS[name].jobs)
    measurements = {(kind, name): partial(_measure_one_offs, kind, name, servers[kind]) for kind, name in pairs}
    return measure_rounds(measurements, rounds)


def _pairs(kinds: Iterable[str], peers: Sequence[str], supports: Callable[[str, str], bool]) -> list[tuple[str, str]]:
    return [(kind, name) for kind in kinds for name in ("leaselib", *peers) if supports(kind, name)]


def _rows(results: Results) -> dict[str, list[Row]]:
    rows: dict[str, list[Row]] = {}
    for (kind, name), figures in results.items():
        texts = {key: number(value) for key, value in figures.items()}
        texts["twice"] = f"{figures['twice']:.0f} of {figures['slots']:.0f}" if "twice" in figures else "not counted"
        row = Row(LIBRARIES[name].title, figures, results[kind, "leaselib"], texts)
        rows.setdefault(STORES[kind], []).append(row)
    return rows


def _table(results: Results, columns: Sequence[Column]) -> str:
    heads = ["Store", "Library", *(f"{column.head} ({column.unit})" for column in columns)]
    lines = [
        [store, row.name, *(_cell(row, column) for column in columns)]
        for store, rows in _rows(results).items()
        for row in rows
    ]
    return markdown_table(heads, lines, text_columns=2)


def _cell(row: Row, column: Column) -> str:
    """Format a figure, with its ratio to leaselib's in parentheses."""
    text = row.texts.get(column.key, "not available")
    value = row.figures.get(column.key, math.inf)
    if column in (DUPLICATES, *BY_THREADS) or row.figures is row.ours or math.isinf(value):
        return text
    ratio = f"{number(value / row.ours[column.key])}×"
    if column is THROUGHPUT:
        ratio += f", {number(row.figures['min_ratio'])}–{number(row.figures['max_ratio'])}"
    return f"{text} ({ratio})"


def scheduled_table(results: Results) -> str:
    return _table(results, [*BY_THREADS, *SCHEDULED_COLUMNS, DUPLICATES])


def scheduled_chart(results: Results) -> str:
    return draw(CHART_TITLE, CHART_NOTES, SCHEDULED_COLUMNS, DUPLICATES, _rows(results))


def one_off_table(results: Results) -> str:
    return _table(results, ONE_OFF_COLUMNS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=["scheduled", "one-offs"])
    parser.add_argument("--stores", default=",".join(STORES))
    parser.add_argument("--libraries", default=",".join(PEERS), help=", ".join(LIBRARIES))
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if unknown := set(options.parts) - {"scheduled", "one-offs"}:
        parser.error(f"Unknown part {min(unknown)!r}. Choose from: scheduled, one-offs.")
    peers = []
    for name in options.libraries.split(","):
        if name not in LIBRARIES:
            parser.error(f"Unknown library {name!r}. Choose from: {', '.join(LIBRARIES)}.")
        if missing := missing_packages(LIBRARIES[name].packages):
            print(f"{name} is skipped. Install it with: pip install {shlex.join(missing)}", file=sys.stderr)
        elif name != "leaselib":
            peers.append(name)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores.split(",")}
        print(versions(servers, *PACKAGES, "rq"))
        if "scheduled" in options.parts:
            rounds = measure_scheduled(servers, peers, options.rounds)
            print(scheduled_table(summarize_with_duplicates(servers, rounds)))
        if "one-offs" in options.parts:
            print(one_off_table(summarize_rounds(measure_one_offs(servers, peers, options.rounds))))


if __name__ == "__main__":
    main()
