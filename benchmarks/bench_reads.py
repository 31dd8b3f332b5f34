"""Measure the CPU time of a poll for one job and of the dashboard's pages, in small and large deployments.

    python benchmarks/bench_reads.py [--works polls pages] [--stores sqlite redis postgres] [--seconds 30]

Each figure is the CPU time of the client and the store's server together, beside that of the previous release. A poll
for a finished job's result is also compared with Huey's. Polls and refreshes come once a second, as from a browser, so
the average includes every expiry of a cache. The clock of the caches is advanced instead of waiting.

The instances are presence reports, and none of them runs. For the pages, each handler has 20 waiting jobs, and has run
in every five minutes of the last day on each of eight instances.
"""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path

from harness.common import (
    BENCHMARKS,
    PREVIOUS_VERSION,
    PROJECT,
    STORES,
    markdown_table,
    number,
    positive,
    release_source,
    require_packages,
    store_url,
    versions,
)
from harness.processes import empty_store

from leaselib import At, Store, StoredJob, __version__, open_store
from leaselib._leases.formats.entries import EntryKind
from leaselib._leases.formats.presence import InstanceInfo
from leaselib._leases.formats.tallies import BUCKET_MS, BUCKETS_PER_HOUR, Tally, encode_tallies
from leaselib._leases.requests import PutEntry
from leaselib._util.clock import to_ms

KINDS = ("sqlite", "redis", "postgres")
SECONDS = 30
SIZES = {"polls": [(1, 30), (100, 30), (1, 300), (100, 300)], "pages": [(8, 30), (8, 300)]}
"""The numbers of instances and handlers."""


def report_instances(store: Store, count: int, handlers: list[str]) -> None:
    now_ms = to_ms(store.now())
    times = dict.fromkeys(handlers, now_ms)
    for index in range(count):
        report = InstanceInfo(f"worker-{index}", __version__, 8, now_ms, group="group", interval_ms=3_600_000)
        report = report._replace(handlers=(*handlers, "harness.reads.export"), attended_since_ms=times)
        report = report._replace(succeeded_ms=times)
        store.send_request(PutEntry(EntryKind.INSTANCES, report.entry_name, report.encode()))


def add_work(store: Store, instances: int, handlers: list[str]) -> None:
    tomorrow = At(store.now() + timedelta(days=1))
    store.put_jobs(StoredJob(f"{handler}:{n}", handler, tomorrow) for handler in handlers for n in range(20))
    end = to_ms(store.now()) // BUCKET_MS + 1
    for hour in range(24):
        buckets = range(end - (hour + 1) * BUCKETS_PER_HOUR, end - hour * BUCKETS_PER_HOUR)
        tally = Tally({bucket: [0] * 28 + [1, 0, 3, 2, 1] for bucket in buckets}, {buckets[0]: 1})
        text = encode_tallies(dict.fromkeys(handlers, tally))
        store.send_requests([PutEntry(EntryKind.TALLIES, f"{hour}-{index}", text) for index in range(instances)], 60)


def measure(source: Path, work: str, url: str, seconds: int) -> dict[str, float]:
    """Run `harness.reads` with the package in the folder `source`."""
    command = [sys.executable, "-m", "harness.reads", work, url, str(seconds)]
    output = subprocess.check_output(command, cwd=BENCHMARKS, env=os.environ | {"PYTHONPATH": str(source)})
    figures: dict[str, float] = json.loads(output)
    return figures


def rows_of(work: str, kind: str, server: str, previous: Path, seconds: int) -> list[list[str]]:
    rows = []
    for instances, handler_count in SIZES[work]:
        handlers = [f"shop.tasks.handler_{index:03}" for index in range(handler_count)]
        with empty_store(kind, server) as url, closing(open_store(url)) as store:
            if work == "polls":
                measure(previous, "prepare", url, seconds)
            else:
                add_work(store, instances, handlers)
            report_instances(store, instances, handlers)
            ours, theirs = (measure(source, work, url, seconds) for source in (PROJECT, previous))
        size = [str(instances), str(handler_count)]
        rows += [[name, STORES[kind], *size, number(ms), number(theirs[name])] for name, ms in ours.items()]
    if work == "polls":
        with empty_store(kind, server) as url:
            ((name, ms),) = measure(PROJECT, "huey", url, seconds).items()
        rows.append([name, STORES[kind], "", "", number(ms), ""])
    return sorted(rows, key=lambda row: row[0])


def reads_table(work: str, servers: Mapping[str, str], seconds: int = SECONDS) -> str:
    with release_source(PREVIOUS_VERSION) as previous:
        rows = [row for kind, url in servers.items() for row in rows_of(work, kind, url, previous, seconds)]
    heads = ["Work", "Store", "Instances", "Handlers", "CPU (ms)", f"{PREVIOUS_VERSION} (ms)"]
    return markdown_table(heads, rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--works", nargs="+", choices=SIZES, default=list(SIZES))
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--seconds", type=positive, default=SECONDS, help="How long each page or job is polled.")
    options = parser.parse_args()
    require_packages(["django", "huey", "psutil"])
    with ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, "huey"), flush=True)
        for work in options.works:
            print(reads_table(work, servers, options.seconds), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
