"""Measure the published figures, and write them to benchmarks/README.md, the charts and the project's README.

    python benchmarks/publish.py [failover] [rolling] [idle] [scheduled] [one-offs] [requests] ...

Run it on an idle Linux machine. Each part is saved as soon as it has been measured. The page names the setup once.
A section that was measured with another setup names its own.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import re
import sys
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import bench_calls
import bench_commit
import bench_finished
import bench_hosted
import bench_peers
import bench_requests
import bench_rolling
import bench_starts
import bench_writes
from bench_idle import idle_table
from bench_scaling import scaling_table
from bench_storage import storage_table
from failover import trials
from failover.chart import TITLE, failover_chart
from failover.results import Results, fault_tables, rolling_table
from harness.common import PREVIOUS_VERSION, STORES, markdown_table, number, require_packages, store_url, versions
from harness.libraries import LIBRARIES

import leaselib

HERE = Path(__file__).parent
PAGE = HERE / "README.md"
MIN_ROUNDS = 3
MIN_THROUGHPUT_ROUNDS = 5
PEER_PACKAGES = [package for name in bench_peers.PEERS for package in LIBRARIES[name].packages]
SETUP = "The setup was:"
SECTION = r"(?s)<!-- begin (\S+) -->\n\n(.*?)\n\n<!-- end \1 -->"
Servers = Mapping[str, str]


def replace(page: Path, pattern: str, text: str) -> None:
    """Replace the one match of a pattern in a page."""
    updated, count = re.subn(pattern, lambda match: text, page.read_text("utf-8"))
    if count != 1:
        sys.exit(f"Expected one match of {pattern!r} in {page}, but found {count}. The new text is:\n{text}")
    page.write_text(updated, "utf-8")


def read_sections(page: Path) -> dict[str, str]:
    return dict(re.findall(SECTION, page.read_text("utf-8")))


def write_section(name: str, text: str, page: Path = PAGE) -> None:
    """Replace the text between a section's two markers."""
    begin, end = f"<!-- begin {name} -->", f"<!-- end {name} -->"
    replace(page, f"(?s){begin}.*?{end}", f"{begin}\n\n{text}\n\n{end}")


def write_setup(setup: str, page: Path = PAGE) -> None:
    """Name the page's setup. If it has changed, move the old one into the sections that were measured with it."""
    sections = read_sections(page)
    old_setup = sections.pop("setup")
    if old_setup.split() == setup.split():
        return
    for name, text in sections.items():
        if SETUP not in text:
            write_section(name, f"{text}\n\n{old_setup}", page)
    write_section("setup", setup, page)


def write_part(name: str, tables: str, setup: str, page: Path = PAGE) -> None:
    """Write a part's tables, followed by their setup unless it is the page's."""
    page_setup = read_sections(page)["setup"]
    if page_setup.split() != setup.split():
        tables += f"\n\n{setup}"
    write_section(name, tables, page)


def headline(results: bench_peers.Results) -> str:
    """Compare both kinds of job with the fastest other library, on each store that instances can share."""
    rows = []
    for kind in ("sqlite", "redis", "postgres"):
        rates = {name: figures["runs"] for (store, name), figures in results.items() if store == kind}
        own_rates = {"ratio": rates.pop("leaselib"), "stored_ratio": rates.pop(bench_peers.STORED)}
        fastest = max(rates, key=rates.__getitem__)
        theirs = results[kind, fastest]
        row = [STORES[kind], LIBRARIES[fastest].title]
        for key, own_rate in own_rates.items():
            # The results have their ratio to us, and this table has ours to them.
            lowest, highest = 1 / theirs[f"max_{key}"], 1 / theirs[f"min_{key}"]
            row.append(f"{number(own_rate / theirs['runs'])}× ({number(lowest)}–{number(highest)})")
        rows.append(row)
    heads = ["Store", "Fastest other library", "Jobs in code", "Recurring stored jobs"]
    return markdown_table(heads, rows, text_columns=len(heads))


def failover(servers: Servers, options: argparse.Namespace) -> str:
    cases, stagger_s = trials.all_cases(), options.stagger or trials.STAGGER_S
    return render_failover(trials.compare(options.rounds, options.journals, cases, stagger_s))


def rolling(servers: Servers, options: argparse.Namespace) -> str:
    stagger_s = options.stagger or bench_rolling.STAGGER_S
    rounds = max(options.rounds, bench_rolling.ROUNDS)
    cases = [case for case in bench_rolling.CASES if case.settings != PREVIOUS_VERSION]
    return rolling_table(trials.compare(rounds, options.journals, cases, stagger_s, bench_rolling.RollingTrial))


def render_failover(results: Results) -> str:
    """Write the README's chart, and return the tables."""
    (HERE / "failover.svg").write_text(failover_chart(results), "utf-8")
    write_section("failover", f"![{TITLE}](benchmarks/failover.svg)", HERE.parent / "README.md")
    return fault_tables(results, brief=True)


def scheduled(servers: Servers, options: argparse.Namespace) -> str:
    libraries = (bench_peers.STORED, *bench_peers.PEERS)
    results = bench_peers.compare_scheduled(servers, libraries, max(options.rounds, MIN_THROUGHPUT_ROUNDS))
    (HERE / "peers.svg").write_text(bench_peers.scheduled_chart(results), "utf-8")
    introduction = (
        "The table shows leaselib's [throughput](benchmarks/README.md#scheduled-jobs) relative to another library's, "
        f"with its range.\nThe figures are from leaselib {leaselib.__version__} on {os.cpu_count()} CPU cores."
    )
    write_section("scheduled", f"{introduction}\n\n{headline(results)}", HERE.parent / "README.md")
    return f"{headline(results)}\n\n{bench_peers.scheduled_table(results)}"


def one_offs(servers: Servers, options: argparse.Namespace) -> str:
    results = bench_peers.compare_one_offs(servers, bench_peers.PEERS, max(options.rounds, MIN_THROUGHPUT_ROUNDS))
    return bench_peers.one_off_table(results)


def hosted(servers: Servers, options: argparse.Namespace) -> str:
    return bench_hosted.hosted_table({kind: servers[kind] for kind in bench_hosted.KINDS}, options.rounds)


def calls(servers: Servers, options: argparse.Namespace) -> str:
    return bench_calls.calls_table({kind: servers[kind] for kind in bench_calls.KINDS}, options.rounds)


def requests(servers: Servers, options: argparse.Namespace) -> str:
    return bench_requests.requests_tables({kind: servers[kind] for kind in bench_requests.KINDS}, options.rounds)


def starts(servers: Servers, options: argparse.Namespace) -> str:
    return bench_starts.starts_table({kind: servers[kind] for kind in bench_starts.KINDS}, options.rounds)


def commit(servers: Servers, options: argparse.Namespace) -> str:
    return bench_commit.commit_table({kind: servers[kind] for kind in bench_commit.KINDS}, options.rounds)


def instances(servers: Servers, options: argparse.Namespace) -> str:
    return scaling_table({kind: servers[kind] for kind in ("redis", "postgres")}, options.rounds)


def describe_setup(servers: Servers) -> str:
    """Describe the machine and the packages of all parts, so that the text does not depend on which parts run."""
    packages = {requirement.partition("<")[0] for part in PARTS.values() for requirement in part.packages}
    return textwrap.fill(f"{SETUP} {versions(servers, *sorted(packages))}.", 130, break_on_hyphens=False)


class Part(NamedTuple):
    """A section of the page: the function that returns its tables, and the other libraries that it needs."""

    measure: Callable[[Servers, argparse.Namespace], str]
    packages: Sequence[str] = ()


PARTS = {
    "failover": Part(failover, trials.PACKAGES),
    "rolling": Part(rolling, ["procrastinate"]),
    "idle": Part(lambda servers, options: idle_table(), [*LIBRARIES["apscheduler"].packages, "huey"]),
    "scheduled": Part(scheduled, PEER_PACKAGES),
    "one-offs": Part(one_offs, ["huey", "procrastinate"]),
    "hosted": Part(hosted, bench_hosted.PACKAGES),
    "calls": Part(calls),
    "requests": Part(requests, bench_requests.PEERS),
    "starts": Part(starts, bench_starts.PACKAGES),
    "commit": Part(commit, bench_commit.PACKAGES),
    "writes": Part(lambda servers, options: bench_writes.writes_table(servers, options.rounds), bench_writes.PACKAGES),
    "instances": Part(instances),
    "storage": Part(lambda servers, options: storage_table()),
    "finished": Part(lambda servers, options: bench_finished.finished_table(), bench_finished.PACKAGES),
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
        # The setup is still that of the journals.
        tables = f"(?s)(?<=<!-- begin failover -->).*?(?={SETUP}|<!-- end failover -->)"
        replace(PAGE, tables, f"\n\n{render_failover(results)}\n\n")
        return
    require_packages(package for name in options.parts for package in PARTS[name].packages)
    measures_all_parts = set(options.parts) == set(PARTS)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in STORES}
        setup = describe_setup(servers)
        for name in options.parts:
            print(f"{name} starts at load {os.getloadavg()[0]:.1f}.", file=sys.stderr)
            began = time.monotonic()
            tables = PARTS[name].measure(servers, options)
            print(tables, flush=True)
            if measures_all_parts:
                write_setup(setup)
            write_part(name, tables, setup)
            print(f"{name} took {time.monotonic() - began:.0f} s at load {os.getloadavg()[0]:.1f}.", file=sys.stderr)


if __name__ == "__main__":
    main()
