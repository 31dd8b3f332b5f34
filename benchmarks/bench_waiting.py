"""What an instance costs while all of its jobs wait, on each store, and how many connections it has then and at work.

python benchmarks/bench_waiting.py [--jobs 10000] [--seconds 150]

That is long enough for what it does once a minute.
"""

from __future__ import annotations

import argparse
import threading
import time

from bare import BARE
from turns import place, versions

from leaselib import RunContext, Scheduler

AT_WORK = 5


def connections(url: str) -> int:
    """How many the server has, but for the one that asks."""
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
    """The part of a processor that this process takes, and the connections, if there is a server."""
    done = threading.Event()

    def work(ctx: RunContext) -> None:
        ctx.checkpoint(None, flush=True)  # a heartbeat at once
        done.wait()

    with Scheduler(url, catch_up=0) as scheduler:
        for number in range(jobs):
            scheduler.every(days=1, name=f"job{number}")(work)
        time.sleep(2)
        before, began = time.process_time(), time.perf_counter()
        time.sleep(seconds)
        share = (time.process_time() - before) / (time.perf_counter() - began)
        said = f"{share:8.3%} of a processor"
        if url.startswith(("redis", "postgres")):
            waiting = connections(url)
            assert {scheduler.run_now(f"job{number}") for number in range(AT_WORK)} == {"won"}
            time.sleep(1)
            said += f", connections: {waiting}, with {AT_WORK} runs {connections(url)}"
        done.set()
    return said


def main() -> None:
    """Prints a line for each store."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=10_000)
    parser.add_argument("--seconds", type=float, default=150.0)
    options = parser.parse_args()
    for kind in BARE:
        with place(kind) as url:
            said = costs(url, options.jobs, options.seconds)
            print(f"{kind:<9}{said}   ({versions({kind: url})})", flush=True)


if __name__ == "__main__":
    main()
