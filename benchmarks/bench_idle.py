"""Measure an idle instance's CPU use, and its connections when idle and when running jobs.

    python benchmarks/bench_idle.py [--jobs 10000] [--seconds 150]

The default duration includes the work that an instance does once a minute.
"""

from __future__ import annotations

import argparse
import threading
import time

from common import STORES, store_url, versions

from leaselib import RunContext, Scheduler

RUNNING_JOBS = 5


def connections(url: str) -> int:
    """Count the server's connections, excluding this one."""
    if url.startswith("redis"):
        import redis

        with redis.Redis.from_url(url) as client:
            return len(client.client_list()) - 1
    import psycopg

    with psycopg.connect(url) as connection:
        row = connection.execute(
            "SELECT count(*) - 1 FROM pg_stat_activity WHERE backend_type = 'client backend'"
        ).fetchone()
        return int(row[0]) if row else 0


def costs(url: str, jobs: int, seconds: float) -> str:
    """Run an idle instance and describe its CPU use and connections."""
    done = threading.Event()

    def work(ctx: RunContext) -> None:
        ctx.checkpoint(None, flush=True)  # Open the heartbeat connection.
        done.wait()

    with Scheduler(url, catch_up=0) as scheduler:
        for number in range(jobs):
            scheduler.every(days=1, name=f"job{number}")(work)
        time.sleep(2)
        before = time.process_time()
        began = time.perf_counter()
        time.sleep(seconds)
        share = (time.process_time() - before) / (time.perf_counter() - began)
        summary = f"{share:8.3%} of a core"
        if url.startswith(("redis", "postgres")):
            waiting = connections(url)
            assert {scheduler.run_now(f"job{number}") for number in range(RUNNING_JOBS)} == {"won"}
            time.sleep(1)
            summary += f", connections: {waiting}, with {RUNNING_JOBS} runs {connections(url)}"
        done.set()
    return summary


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=150.0)
    options = parser.parse_args()
    for kind in STORES:
        with store_url(kind) as url:
            summary = costs(url, options.jobs, options.seconds)
            print(f"{kind:<9}{summary}   ({versions({kind: url})})", flush=True)


if __name__ == "__main__":
    main()
