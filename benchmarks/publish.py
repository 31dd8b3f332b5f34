"""Measure the published figures, and write them to benchmarks/README.md and its charts.

    python benchmarks/publish.py [failover] [rolling] [idle] [scheduled] [one-offs] [requests] ...

Run it on an idle Linux machine. Each part is saved as soon as it has been measured, with leaselib's version.
The page names one setup, so another machine or other packages require measuring all parts.
"""

import argparse
import contextlib
import os
import re
import statistics
import sys
import textwrap
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import bench_calls
import bench_cluster
import bench_finished
import bench_hosted
import bench_peers
import bench_reads
import bench_requests
import bench_rolling
import bench_starts
import bench_trickle
import bench_writes
from bench_idle import idle_table
from bench_scaling import scaling_table
from bench_storage import storage_table
from failover import trials
from failover.chart import failover_chart
from failover.results import Results, fault_tables, rolling_table
from harness.common import STORES, Rounds, describe_environment, markdown_table, number, require_packages, store_url
from harness.libraries import LIBRARIES

import leaselib

HERE = Path(__file__).parent
PAGE = HERE / "README.md"
MIN_ROUNDS = 3
MIN_THROUGHPUT_ROUNDS = 5
PEER_PACKAGES = [package for name in bench_peers.PEERS for package in LIBRARIES[name].packages]
MEASURED_WITH = "Measured with leaselib"
SUMMARY_STORES = ("sqlite", "redis", "postgres")
SUMMARY_HEADS = ("Work", *(STORES[kind] for kind in SUMMARY_STORES))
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


def write_part(name: str, tables: str, page: Path = PAGE) -> None:
    write_section(name, f"{tables}\n\n{MEASURED_WITH} {leaselib.__version__}.", page)


def adopt_setup(setup: str, parts: Sequence[str], page: Path = PAGE) -> None:
    """Make this the page's setup. If it has changed, delete the old figures, or exit unless all will be replaced."""
    if read_sections(page)["setup"].split() == setup.split():
        return
    if set(parts) != set(PARTS):
        sys.exit(
            f"{setup}\nThe page names another setup. Measure all parts, or run a part's script to print its table."
        )
    for name in (*PARTS, "throughput"):
        write_section(name, "", page)
    write_section("setup", setup, page)


def summary_cell(own_rates: Sequence[float], other_rates: Mapping[str, Sequence[float]]) -> str:
    """Format leaselib's ratio to the fastest other library, with its range. Each library has one rate per round."""
    fastest = max(other_rates, key=lambda library: statistics.median(other_rates[library]))
    ratio = statistics.median(own_rates) / statistics.median(other_rates[fastest])
    ratios = [own / other for own, other in zip(own_rates, other_rates[fastest], strict=True)]
    return f"{number(ratio)}× {LIBRARIES[fastest].title} ({number(min(ratios))}–{number(max(ratios))})"


def summary_row(work: str, figure: str, rounds: Rounds, own_library: str = "leaselib") -> list[str]:
    """Return a row of the summary of throughput, which compares one figure on each store."""
    row = [work]
    for kind in SUMMARY_STORES:
        rates = {
            library: [figures[figure] for figures in its_rounds]
            for (store, library), its_rounds in rounds.items()
            if store == kind
        }
        other_rates = {library: rates[library] for library in bench_peers.PEERS if library in rates}
        row.append(summary_cell(rates[own_library], other_rates))
    return row


def scheduled_summary(rounds: Rounds) -> list[list[str]]:
    return [
        summary_row("Run jobs in code", "runs", rounds),
        summary_row("Run recurring stored jobs", "runs", rounds, bench_peers.STORED),
    ]


def one_off_summary(rounds: Rounds) -> list[list[str]]:
    # A library that has no call for many jobs creates them singly.
    bulk_rounds = {
        pair: [{"bulk": figures.get("bulk", figures["put"])} for figures in its_rounds]
        for pair, its_rounds in rounds.items()
    }
    return [
        summary_row("Run one-offs", "runs", rounds),
        summary_row("Create one-offs singly", "put", rounds),
        summary_row("Create one-offs in bulk", "bulk", bulk_rounds),
    ]


def hosted_summary(rounds: Rounds) -> list[list[str]]:
    return [
        summary_row("Hosted: run jobs in code", "scheduled", rounds),
        summary_row("Hosted: run one-offs", "one_offs", rounds),
    ]


def write_summary(rows: Sequence[Sequence[str]], page: Path = PAGE) -> None:
    """Write these rows to the summary of throughput, and keep its other rows."""
    lines = read_sections(page)["throughput"].splitlines()[2:]
    old_rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]
    rows_by_work = {row[0]: row for row in [*old_rows, *rows]}
    table = markdown_table(SUMMARY_HEADS, list(rows_by_work.values()), text_columns=len(SUMMARY_HEADS))
    write_section("throughput", table, page)


def failover(servers: Servers, options: argparse.Namespace) -> str:
    cases, stagger_s = trials.all_cases(), options.stagger or trials.STAGGER_S
    return render_failover(trials.compare(options.rounds, options.journals, cases, stagger_s))


def rolling(servers: Servers, options: argparse.Namespace) -> str:
    stagger_s = options.stagger or bench_rolling.STAGGER_S
    rounds = max(options.rounds, bench_rolling.ROUNDS)
    return rolling_table(bench_rolling.compare(rounds, options.journals, stagger_s))


def render_failover(results: Results) -> str:
    """Write the chart, and return the tables."""
    (HERE / "failover.svg").write_text(failover_chart(results), "utf-8")
    return fault_tables(results, brief=True)


def scheduled(servers: Servers, options: argparse.Namespace) -> str:
    libraries = (bench_peers.STORED, *bench_peers.PEERS)
    rounds = bench_peers.measure_scheduled(servers, libraries, max(options.rounds, MIN_THROUGHPUT_ROUNDS))
    results = bench_peers.summarize_with_duplicates(servers, rounds)
    (HERE / "peers.svg").write_text(bench_peers.scheduled_chart(results), "utf-8")
    write_summary(scheduled_summary(rounds))
    return bench_peers.scheduled_table(results)


def one_offs(servers: Servers, options: argparse.Namespace) -> str:
    rounds = bench_peers.measure_one_offs(servers, bench_peers.PEERS, max(options.rounds, MIN_THROUGHPUT_ROUNDS))
    write_summary(one_off_summary(rounds))
    return bench_peers.one_off_table(bench_peers.summarize_rounds(rounds))


def hosted(servers: Servers, options: argparse.Namespace) -> str:
    rounds = bench_hosted.compare({kind: servers[kind] for kind in bench_hosted.KINDS}, options.rounds)
    write_summary(hosted_summary(rounds))
    return bench_hosted.hosted_table(rounds)


def calls(servers: Servers, options: argparse.Namespace) -> str:
    return bench_calls.calls_table({kind: servers[kind] for kind in bench_calls.KINDS}, options.rounds)


def requests(servers: Servers, options: argparse.Namespace) -> str:
    return bench_requests.requests_tables({kind: servers[kind] for kind in bench_requests.KINDS}, options.rounds)


def trickle(servers: Servers, options: argparse.Namespace) -> str:
    local = {kind: servers[kind] for kind in bench_trickle.KINDS}
    return "\n\n".join(bench_trickle.tables(bench_trickle.TABLES, local, options.rounds))


def reads(servers: Servers, options: argparse.Namespace) -> str:
    return "\n\n".join(bench_reads.reads_table(work, {"postgres": servers["postgres"]}) for work in bench_reads.SIZES)


def starts(servers: Servers, options: argparse.Namespace) -> str:
    return bench_starts.starts_table({kind: servers[kind] for kind in bench_starts.KINDS}, options.rounds)


def instances(servers: Servers, options: argparse.Namespace) -> str:
    return scaling_table({kind: servers[kind] for kind in ("redis", "postgres")}, options.rounds)


def describe_setup(servers: Servers) -> str:
    """Describe the machine and the packages of all parts, so that the text does not depend on which parts run."""
    packages = {requirement.partition("<")[0] for part in PARTS.values() for requirement in part.packages}
    return textwrap.fill(f"{describe_environment(servers, *sorted(packages))}.", 130, break_on_hyphens=False)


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
    "calls": Part(calls, bench_calls.PACKAGES),
    "requests": Part(requests, bench_requests.PEERS),
    "starts": Part(starts, bench_starts.PACKAGES),
    "trickle": Part(trickle, ["huey"]),
    "reads": Part(reads, ["django", "huey"]),
    "writes": Part(lambda servers, options: bench_writes.writes_table(servers, options.rounds), bench_writes.PACKAGES),
    "instances": Part(instances),
    "cluster": Part(lambda servers, options: bench_cluster.cluster_table(options.rounds)),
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
        # The version is still that of the journals.
        tables = f"(?s)(?<=<!-- begin failover -->).*?(?={MEASURED_WITH}|<!-- end failover -->)"
        replace(PAGE, tables, f"\n\n{render_failover(results)}\n\n")
        return
    require_packages(package for name in options.parts for package in PARTS[name].packages)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in STORES}
        adopt_setup(describe_setup(servers), options.parts)
        for name in options.parts:
            print(f"{name} starts at load {os.getloadavg()[0]:.1f}.", file=sys.stderr)
            began = time.monotonic()
            tables = PARTS[name].measure(servers, options)
            print(tables, flush=True)
            write_part(name, tables)
            print(f"{name} took {time.monotonic() - began:.0f} s at load {os.getloadavg()[0]:.1f}.", file=sys.stderr)


if __name__ == "__main__":
    main()
