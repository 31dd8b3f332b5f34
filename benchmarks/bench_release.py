"""Compare the speed of this checkout with that of the last release. This needs Linux and a full Git clone.

    python benchmarks/bench_release.py [--loads scheduled one-offs commit] [--stores redis] [--rounds 9]

README.md explains the loads. Each round measures all versions on one server, and every other round reverses their
order. A ratio compares two measurements of one round, and is above 1 if this checkout is faster.
"""

import argparse
import contextlib
import itertools
import os
import statistics
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path

import bench_writes
from bench_peers import THROUGHPUT_SECONDS
from harness.common import (
    PREVIOUS_VERSION,
    PROJECT,
    RELEASES,
    STORES,
    markdown_table,
    number,
    positive,
    release_source,
    require_packages,
    store_url,
)
from harness.processes import Figures, Throughput, measure_backlog
from harness.writes import WORKS

CURRENT = "current"
ROUNDS = 9
HEADS = [
    "Store",
    "Work",
    "Release",
    "Release (per second)",
    "Current (per second)",
    "Median ratio (range)",
    "Current is faster",
]
Round = Callable[[Sequence[Path]], list[Figures]]
"""Takes the folders of the versions, and measures them in that order. Returns their rates per second, by title."""
Load = Callable[[str, str], Round]
"""Takes the kind of store and its server."""


def scheduled(kind: str, server: str, seconds: int = THROUGHPUT_SECONDS) -> Round:
    throughput = Throughput("leaselib", kind, server)

    def measure_round(sources: Sequence[Path]) -> list[Figures]:
        rates = throughput.measure(seconds, sources)
        print(f"{kind}: every version had {throughput.jobs:,} scheduled jobs.", file=sys.stderr)
        return [{"Scheduled runs": rate} for rate in rates]

    return measure_round


def one_offs(kind: str, server: str, source: Path) -> Figures:
    figures = measure_backlog("leaselib-enqueue", kind, server, source)
    return {"One-offs enqueued": figures["put"], "One-offs run": figures["runs"]}


def commit(kind: str, server: str, source: Path) -> Figures:
    work, is_distant = "large-commit", kind in ("redis", "postgres")
    figures = bench_writes.run_program(work, "leaselib", kind, server, is_distant=is_distant, source=source)
    return {"Jobs of one commit": WORKS[work].jobs / figures["ms"] * 1000}


def fixed_load(measure: Callable[[str, str, Path], Figures]) -> Load:
    """Return a load that measures each version once per round."""
    return lambda kind, server: lambda sources: [measure(kind, server, source) for source in sources]


LOADS: dict[str, Load] = {"scheduled": scheduled, "one-offs": fixed_load(one_offs), "commit": fixed_load(commit)}


def measure_rounds(
    load: Load, kind: str, server: str, releases: Mapping[str, Path], rounds: int
) -> dict[str, list[Figures]]:
    """Return each version's rates in each round. Every measurement starts with an empty store."""
    order = list(releases.items())
    order.insert(1, (CURRENT, PROJECT))  # Between two releases, it is measured right before or after each.
    rates: dict[str, list[Figures]] = {version: [] for version, _ in order}
    measure_round = load(kind, server)
    for index in range(rounds):
        versions, sources = zip(*order, strict=True)
        for version, figures in zip(versions, measure_round(sources), strict=True):
            rates[version].append(figures)
            shown = ", ".join(f"{title} {number(rate)}" for title, rate in figures.items())
            print(f"Round {index + 1} of {rounds}, {kind}, {version}: {shown}", file=sys.stderr)
        order.reverse()
    return rates


def comparison(old_rates: list[float], new_rates: list[float]) -> list[str]:
    """Return the cells that compare a release with this checkout."""
    ratios = [new / old for old, new in zip(old_rates, new_rates, strict=True)]
    return [
        number(statistics.median(old_rates)),
        number(statistics.median(new_rates)),
        f"{statistics.median(ratios):.2f} ({min(ratios):.2f}–{max(ratios):.2f})",
        f"in {sum(ratio > 1 for ratio in ratios)} of {len(ratios)} rounds",
    ]


def release_table(
    servers: Mapping[str, str], loads: Iterable[Load], rounds: int, versions: Iterable[str] = (PREVIOUS_VERSION,)
) -> str:
    rows = []
    with contextlib.ExitStack() as stack:
        releases = {version: stack.enter_context(release_source(version)) for version in versions}
        for (kind, server), load in itertools.product(servers.items(), loads):
            rates = measure_rounds(load, kind, server, releases, rounds)
            for title, version in itertools.product(rates[CURRENT][0], releases):
                old_rates = [figures[title] for figures in rates[version]]
                new_rates = [figures[title] for figures in rates[CURRENT]]
                rows.append([STORES[kind], title, version, *comparison(old_rates, new_rates)])
    return markdown_table(HEADS, rows, text_columns=3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=LOADS, help="one-offs and commit need 1.1.0.")
    parser.add_argument("--stores", nargs="+", choices=STORES, default=STORES)
    parser.add_argument("--releases", nargs="+", choices=RELEASES, default=[PREVIOUS_VERSION])
    parser.add_argument("--rounds", type=positive, default=ROUNDS)
    parser.add_argument(
        "--seconds", type=positive, default=THROUGHPUT_SECONDS, help="Measure scheduled runs for this long."
    )
    options = parser.parse_args()
    if "commit" in options.loads:
        require_packages(["django"])
    loads = LOADS | {"scheduled": partial(scheduled, seconds=options.seconds)}
    print(f"The load average before the measurement was {os.getloadavg()[0]:.1f}.", flush=True)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(release_table(servers, [loads[name] for name in options.loads], options.rounds, options.releases))


if __name__ == "__main__":
    main()
