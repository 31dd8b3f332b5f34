"""Measure what more instances cost the store, with the same jobs due each second. Requires Linux.

    python benchmarks/bench_scaling.py [--instances 12] [--jobs 500] [--jitter] [--rounds 3] [redis] [postgres]

Each instance is a process on the same machine as the server. One instance and many alternate, and each figure is the
median of the rounds.
"""

import argparse
import contextlib
import os
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from harness.common import STORES, markdown_table, medians, number, store_url, versions
from harness.processes import measure, process_cpu_s

INSTANCES = 12
JOBS = 500
SECONDS = 3


def _stat_fields(pid: int | str) -> list[str]:
    """Return the fields of /proc/PID/stat that follow the program's name."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def server_pid(kind: str, url: str) -> int:
    """Return the ID of the server's main process."""
    if kind == "redis":
        import redis

        return int(redis.Redis.from_url(url).info("server")["process_id"])
    import psycopg

    with psycopg.connect(url) as connection:
        return int(_stat_fields(connection.info.backend_pid)[1])


def server_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process and of its children, including those that have exited."""
    fields = _stat_fields(pid)
    total = process_cpu_s(pid) + (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if int(_stat_fields(folder.name)[1]) == pid:
                total += process_cpu_s(int(folder.name))
    return total


def scaling_table(
    servers: Mapping[str, str], rounds: int, instances: int = INSTANCES, jobs: int = JOBS, *, jitter: bool = False
) -> str:
    """Compare one instance with many on each server."""
    name = "leaselib-jitter" if jitter else "leaselib"
    measurements = {}
    for kind, url in servers.items():
        meter = partial(server_cpu_s, server_pid(kind, url))
        run = partial(measure, name, kind, url, jobs, SECONDS, drain=True, server_cpu_s=meter)
        measurements.update({(kind, count): partial(run, instances=count) for count in (1, instances)})
    results = medians(measurements, rounds)
    rows = []
    for (kind, count), figures in results.items():
        ratio = "" if count == 1 else f" ({figures['server_cpu'] / results[kind, 1]['server_cpu']:.1f}×)"
        cells = [number(figures["runs"]), number(figures["server_cpu"]) + ratio, number(figures["late"])]
        rows.append([STORES[kind], str(count), *cells])
    heads = ["Store", "Instances", "Runs (per second)", "Server CPU time (s per 1,000 runs)", "Delay (ms)"]
    return markdown_table(heads, rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["redis", "postgres"])
    parser.add_argument("--instances", type=int, default=INSTANCES)
    parser.add_argument("--jobs", type=int, default=JOBS)
    parser.add_argument("--jitter", action="store_true", help="use the default jitter instead of none")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers))
        print(scaling_table(servers, options.rounds, options.instances, options.jobs, jitter=options.jitter))


if __name__ == "__main__":
    main()
