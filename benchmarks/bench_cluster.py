"""Compare a Redis Cluster of three nodes with a single server, and migrate a namespace's hash slot under load.

    python benchmarks/bench_cluster.py [--jobs 5000] [--migrated-jobs 100000] [--rounds 3]

One process enqueues the one-offs singly, and then runs them. The servers' CPU time is that of INFO.
"""

import argparse
import contextlib
import itertools
import logging
import sys
import threading
import time
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Any

from harness.common import PROJECT, markdown_table, medians, number, positive

from leaselib import At, RunContext, Scheduler

sys.path.append(str(PROJECT))
from tests.support.servers.redis_servers import RedisCluster, RedisServer

JOBS = 5_000
MIGRATED_JOBS = 100_000
LONG_RUNS = 20
LEASE_S = 5
KEYS_PER_MIGRATE = 10  # The default of redis-cli.
TIMEOUT_S = 600
NAMESPACE_KEY = "leaselib:{default}:epoch"


def cpu_times(nodes: Sequence[RedisServer]) -> list[float]:
    infos: list[Any] = [node.client().info("cpu") for node in nodes]
    return [info["used_cpu_sys"] + info["used_cpu_user"] for info in infos]


def measure_one_offs(is_cluster: bool, count: int) -> dict[str, float]:
    """Return the busiest server's CPU time for storing and running a one-off, and the rate of the runs."""
    with RedisCluster() if is_cluster else RedisServer() as deployment:
        nodes = getattr(deployment, "nodes", [deployment])
        calls, has_ended = itertools.count(1), threading.Event()
        scheduler = Scheduler(deployment.url(), max_workers=50, jitter=0)
        scheduler.handler("work")(lambda user: has_ended.set() if next(calls) == count else None)
        before = cpu_times(nodes)
        for user in range(count):
            scheduler.enqueue("work", kwargs={"user": user})
        began_s = time.perf_counter()
        with scheduler:
            assert has_ended.wait(TIMEOUT_S), "Not all jobs have run."
            elapsed_s = time.perf_counter() - began_s
        cpu_s = max(end - start for start, end in zip(before, cpu_times(nodes), strict=True))
    return {"cpu_us": cpu_s / count * 1e6, "runs": count / elapsed_s}


def migrate_slot(cluster: RedisCluster) -> float:
    """Move the namespace's hash slot with the commands of `redis-cli --cluster reshard`. Return the longest step."""
    slot, source = cluster.slot(NAMESPACE_KEY), cluster.owner(NAMESPACE_KEY)
    target = cluster.other_node(source)
    send = source.client(socket_timeout=TIMEOUT_S).execute_command
    longest_s = 0.0
    target.client().execute_command("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.id_of(source))
    send("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.id_of(target))
    while keys := send("CLUSTER", "GETKEYSINSLOT", slot, KEYS_PER_MIGRATE):
        began_s = time.perf_counter()
        send("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *keys)
        longest_s = max(longest_s, time.perf_counter() - began_s)
    for node in (target, *cluster.nodes):
        node.client().execute_command("CLUSTER", "SETSLOT", slot, "NODE", cluster.id_of(target))
    return longest_s


def measure_migration(count: int) -> str:
    """Migrate waiting jobs while two instances with short leases have long runs, and a job is due every second."""
    may_end, started, ended = threading.Event(), threading.Semaphore(0), threading.Semaphore(0)
    lost: list[object] = []
    calls: Counter[object] = Counter()

    def work(ctx: RunContext) -> None:
        calls[ctx.job] += 1
        started.release()
        while not may_end.wait(0.1):
            ctx.check()

    with RedisCluster() as cluster, contextlib.ExitStack() as stack:
        schedulers = [Scheduler(cluster.url(), lease=LEASE_S, max_workers=LONG_RUNS + 1) for _ in range(2)]
        later = At("2999-01-01T00:00Z")
        schedulers[0].store.put_jobs((f"remind:{user}", "work", later) for user in range(count))
        for scheduler in schedulers:
            scheduler.handler("work")(work)
            scheduler.every(seconds=1, name="tick")(lambda ctx: calls.update([ctx.slot]))
            scheduler.on("lost", lost.append)
            scheduler.on("success", lambda event: None if event.job == "tick" else ended.release())
            stack.enter_context(scheduler)
        stack.callback(may_end.set)
        for _ in range(LONG_RUNS):
            schedulers[0].enqueue("work")
            assert started.acquire(timeout=TIMEOUT_S), "A long run has not started."
        began_s = time.perf_counter()
        longest_s = migrate_slot(cluster)
        elapsed_s = time.perf_counter() - began_s
        may_end.set()
        for _ in range(LONG_RUNS):
            assert ended.acquire(timeout=TIMEOUT_S), "A long run has not succeeded."
    return (
        f"The migration of {count:,} jobs took {number(elapsed_s)} seconds, and its longest step blocked the node for "
        f"{number(longest_s)} seconds.\nMeanwhile {LONG_RUNS} runs held leases of {LEASE_S} seconds, of which "
        f"{len(lost)} were lost. {calls.total() - len(calls)} calls were repeated."
    )


def cluster_table(rounds: int, jobs: int = JOBS, migrated_jobs: int = MIGRATED_JOBS) -> str:
    logging.getLogger("leaselib").setLevel(logging.CRITICAL)  # The migration causes errors, as expected.
    titles = {"Single server": False, "Cluster of three nodes": True}
    found = medians({title: partial(measure_one_offs, flag, jobs) for title, flag in titles.items()}, rounds)
    rows = []
    for title, figures in found.items():
        cpu_us, ratio = figures["cpu_us"], figures["cpu_us"] / found["Single server"]["cpu_us"]
        rows.append([title, f"{number(cpu_us)} ({ratio:.2f}×)", number(1e6 / cpu_us), number(figures["runs"])])
    heads = [
        "Redis",
        "CPU time of the busiest node (µs per one-off)",
        "One-offs a second at a full core",
        "Runs a second",
    ]
    return f"{markdown_table(heads, rows)}\n\n{measure_migration(migrated_jobs)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=positive, default=JOBS)
    parser.add_argument("--migrated-jobs", type=positive, default=MIGRATED_JOBS)
    parser.add_argument("--rounds", type=positive, default=3)
    options = parser.parse_args()
    print(cluster_table(options.rounds, options.jobs, options.migrated_jobs))


if __name__ == "__main__":
    main()
