"""Measure the published figures, and write them to benchmarks/README.md, the charts and the project's README.

    python benchmarks/publish.py [failover] [rolling] [idle] [scheduled] [one-offs] [requests] [release] ...

Run it on an idle Linux machine. Each part is saved as soon as it has been measured.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import sys
import textwrap
import time
from collections.abc import Callable, Mapping
from pathlib import Path

import bench_commit
import bench_finished
import bench_peers
import bench_release
import bench_requests
import bench_rolling
from bench_idle import idle_table
from bench_scaling import scaling_table
from bench_storage import storage_table
from failover import trials
from failover.chart import TITLE, failover_chart
from failover.results import Results, fault_tables, rolling_table
from harness.common import STORES, number, require_packages, store_url, versions
from harness.libraries import LIBRARIES

HERE = Path(__file__).parent
MIN_ROUNDS = 3
HEADLINE = r"(?s)One process starts .*?shared\sstore\."
ALL_PACKAGES = [*(each for name in bench_peers.PEERS for each in LIBRARIES[name].packages), *trials.PACKAGES]
STANDALONE_PARTS = {
    "rolling": ("procrastinate",),
    "requests": bench_requests.PEERS,
    "commit": bench_commit.PACKAGES,
    "release": bench_commit.PACKAGES,
    "finished": bench_finished.PACKAGES,
}
"""The parts that state their own load, with the other libraries that each needs."""
Servers = Mapping[str, str]


def replace(page: Path, pattern: str, text: str) -> None:
    """Replace the one match of a pattern in a page."""
    updated, count = re.subn(pattern, lambda match: text, page.read_text("utf-8"))
    if count != 1:
        sys.exit(f"Expected one match of {pattern!r} in {page}, but found {count}. The new text is:\n{text}")
    page.write_text(updated, "utf-8")


def write_section(name: str, text: str, page: Path = HERE / "README.md") -> None:
    """Replace the text between a section's two markers."""
    begin, end = f"<!-- begin {name} -->", f"<!-- end {name} -->"
    print(text, flush=True)
    replace(page, f"(?s){begin}.*?{end}", f"{begin}\n\n{text}\n\n{end}")


def headline(results: bench_peers.Results) -> str:
    """Summarize the throughput on the stores that instances can share."""
    rates, ratios = [], []
    for kind in STORES.keys() - {"memory"}:
        by_library = {name: figures["runs"] for (store, name), figures in results.items() if store == kind}
        rates.append(by_library.pop("leaselib"))
        ratios.append(rates[-1] / max(by_library.values()))
    text = (
        f"One process starts {round(min(rates), -2):,.0f} to {round(max(rates), -2):,.0f} short runs per second on "
        f"{os.cpu_count()} CPU cores, {number(min(ratios))} to {number(max(ratios))} times as many as the fastest "
        "other library [measured](benchmarks/README.md) on the same shared store."
    )
    return textwrap.fill(text, 130)


def failover(servers: Servers, options: argparse.Namespace) -> str:
    cases, stagger_s = trials.all_cases(), options.stagger or trials.STAGGER_S
    return render_failover(trials.compare(options.rounds, options.journals, cases, stagger_s))


def rolling(servers: Servers, options: argparse.Namespace) -> str:
    stagger_s = options.stagger or bench_rolling.STAGGER_S
    return rolling_table(bench_rolling.compare(max(options.rounds, bench_rolling.ROUNDS), options.journals, stagger_s))


def render_failover(results: Results) -> str:
    """Write the README's chart, and return the tables."""
    (HERE / "failover.svg").write_text(failover_chart(results), "utf-8")
    write_section("failover", f"![{TITLE}](benchmarks/failover.svg)", HERE.parent / "README.md")
    return fault_tables(results, brief=True)


def scheduled(servers: Servers, options: argparse.Namespace) -> str:
    results = bench_peers.compare_scheduled(servers, bench_peers.PEERS, options.rounds)
    (HERE / "peers.svg").write_text(bench_peers.scheduled_chart(results), "utf-8")
    replace(HERE.parent / "README.md", HEADLINE, headline(results))
    return bench_peers.scheduled_table(results)


def requests(servers: Servers, options: argparse.Namespace) -> str:
    servers = {kind: servers[kind] for kind in bench_requests.KINDS}
    setup = describe_setup(servers, *bench_requests.PEERS)
    return f"{bench_requests.requests_tables(servers, options.rounds)}\n\n{setup}"


def commit(servers: Servers, options: argparse.Namespace) -> str:
    servers = {kind: servers[kind] for kind in bench_commit.KINDS}
    setup = describe_setup(servers, *bench_commit.PACKAGES)
    return f"{bench_commit.commit_table(servers, options.rounds)}\n\n{setup}"


def release(servers: Servers, options: argparse.Namespace) -> str:
    setup = describe_setup(servers, "django")
    rounds = max(options.rounds, bench_release.ROUNDS)
    return f"{bench_release.release_table(servers, bench_release.LOADS.values(), rounds)}\n\n{setup}"


def finished(servers: Servers, options: argparse.Namespace) -> str:
    setup = describe_setup(servers, *bench_finished.PACKAGES)
    return f"{bench_finished.finished_table()}\n\n{setup}"


def describe_setup(servers: Servers, *packages: str) -> str:
    load = f"The load average before the measurement was {os.getloadavg()[0]:.1f}; an idle machine has 0."
    return textwrap.fill(f"The setup was: {versions(servers, *packages)}. {load}", 130)


PARTS: dict[str, Callable[[Servers, argparse.Namespace], str]] = {
    "failover": failover,
    "rolling": rolling,
    "idle": lambda servers, options: idle_table(),
    "scheduled": scheduled,
    "one-offs": lambda servers, options: bench_peers.one_off_table(
        bench_peers.compare_one_offs(servers, bench_peers.PEERS, options.rounds)
    ),
    "requests": requests,
    "commit": commit,
    "instances": lambda servers, options: scaling_table(
        {kind: servers[kind] for kind in ("redis", "postgres")}, options.rounds
    ),
    "storage": lambda servers, options: storage_table(),
    "finished": finished,
    "release": release,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS))
    parser.add_argument("--rounds", type=int, default=MIN_ROUNDS)
    parser.add_argument("--journals", type=Path, help=trials.JOURNALS_HELP)
    parser.add_argument("--stagger", type=float, help=trials.STAGGER_HELP)
    parser.add_argument(
        "--render", type=Path, metavar="JOURNALS", help="Only redraw the failover chart and tables from this folder."
    )
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"Unknown part {min(unknown)!r}. Choose from: {', '.join(PARTS)}.")
    if options.rounds < MIN_ROUNDS:
        parser.error(f"Published figures need at least {MIN_ROUNDS} rounds. For a quick look, run bench_peers.py.")
    if options.render:
        results = trials.load(options.rounds, options.render, trials.all_cases())
        write_section("failover", render_failover(results))
        return
    is_standalone = all(name in STANDALONE_PARTS for name in options.parts)
    require_packages(
        [package for name in options.parts for package in STANDALONE_PARTS[name]] if is_standalone else ALL_PACKAGES
    )
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in STORES}
        if not is_standalone:
            write_section("machine", describe_setup(servers, *bench_peers.PACKAGES, "dbos"))
        for name in options.parts:
            began = time.monotonic()
            write_section(name, PARTS[name](servers, options))
            print(f"{name} took {time.monotonic() - began:.0f} s at load {os.getloadavg()[0]:.1f}.", file=sys.stderr)


if __name__ == "__main__":
    main()
