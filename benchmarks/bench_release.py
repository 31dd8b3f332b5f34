"""Compare the scheduled runs per second of this checkout and earlier releases. This needs a full Git clone.

    python benchmarks/bench_release.py [--stores redis postgres] [--releases 1.0.0] [--rounds 6] [--seconds 2]

The load is that of the "Runs" column in README.md. Each round measures all versions on one server, and every other
round reverses their order. A ratio compares two measurements of one round, and is above 1 if this checkout is faster.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
import sys
from collections.abc import Mapping
from pathlib import Path

from bench_peers import SECONDS
from harness.common import PROJECT, RELEASES, STORES, markdown_table, number, positive, release_source, store_url
from harness.processes import throughput

CURRENT = "current"
HEADS = ["Store", "Release", "Release (runs/s)", "Current (runs/s)", "Median ratio (range)", "Current is faster"]


def measure_rounds(kind: str, releases: Mapping[str, Path], rounds: int, seconds: int) -> dict[str, list[float]]:
    """Return each version's rate in each round. Every measurement starts with an empty store."""
    order = list(releases.items())
    order.insert(1, (CURRENT, PROJECT))  # Between two releases, it is measured right before or after each.
    rates: dict[str, list[float]] = {version: [] for version, _ in order}
    with store_url(kind) as server:
        for index in range(rounds):
            for version, source in order:
                rates[version].append(throughput("leaselib", kind, server, seconds, source))
            shown = ", ".join(f"{version} {number(rates[version][-1])}" for version, _ in order)
            print(f"Round {index + 1} of {rounds}, {kind}: {shown}", file=sys.stderr)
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="+", choices=STORES, default=STORES)
    parser.add_argument("--releases", nargs="+", choices=RELEASES, default=list(RELEASES)[-2:])
    parser.add_argument("--rounds", type=positive, default=6, help="Use an even number, to balance the two orders.")
    parser.add_argument("--seconds", type=positive, default=SECONDS, help="Measure each rate for this long.")
    options = parser.parse_args()
    print(f"The load average before the measurement was {os.getloadavg()[0]:.1f}.", flush=True)
    rows = []
    with contextlib.ExitStack() as stack:
        releases = {version: stack.enter_context(release_source(version)) for version in options.releases}
        for kind in options.stores:
            rates = measure_rounds(kind, releases, options.rounds, options.seconds)
            rows += [[STORES[kind], version, *comparison(rates[version], rates[CURRENT])] for version in releases]
    print(markdown_table(HEADS, rows, text_columns=2))


if __name__ == "__main__":
    main()
