"""Measure what more instances cost the store, with the same jobs due each second. Requires Linux.

    python benchmarks/bench_scaling.py [--instances 12] [--jobs 500] [--jitter] [--rounds 3] [redis] [postgres]

Each instance is a process on the same machine as the server. One instance and many alternate, and each figure is the
median of the rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import statistics
from functools import partial
from pathlib import Path

from common import store_url, versions
from peers import Figures, measure, number, process_cpu_s

WARM_UP_S = 3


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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["redis", "postgres"])
    parser.add_argument("--instances", type=int, default=12)
    parser.add_argument("--jobs", type=int, default=500)
    parser.add_argument("--jitter", action="store_true", help="use the default jitter instead of none")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=int, default=4, help="how long each figure is measured")
    options = parser.parse_args()
    name = "leaselib-jitter" if options.jitter else "leaselib"
    for kind in options.stores:
        with store_url(kind) as url:
            print(versions({kind: url}))
            meter = partial(server_cpu_s, server_pid(kind, url))
            run = partial(
                measure, name, kind, url, options.jobs, options.seconds, warm_up=WARM_UP_S, server_cpu_s=meter
            )
            rounds: dict[int, list[Figures]] = {1: [], options.instances: []}
            for _ in range(options.rounds):
                for instances, parts in rounds.items():
                    parts.append(run(instances=instances))
        alone = statistics.median(part["server_cpu"] for part in rounds[1])
        for instances, parts in rounds.items():
            runs, late, cpu = (statistics.median(part[key] for part in parts) for key in ("runs", "late", "server_cpu"))
            print(
                f"  {instances:>2} instances: {number(runs)} runs per second, {number(late)} ms late, "
                f"{cpu:.3f} s of the store's CPU per 1,000 runs ({cpu / alone:.1f}×)"
            )


if __name__ == "__main__":
    main()
