"""Measure the time and memory of `leaselib status` and `leaselib watch` with many jobs of 100 runs each.

    python benchmarks/bench_status.py [--jobs 10000] [sqlite] [redis] [postgres]

`watch` refreshes twice. No scheduler runs during the measurement.
"""

from __future__ import annotations

import argparse
import os
import sqlite3
import subprocess
import sys
import time
from datetime import timedelta

from common import store_url, versions

from leaselib.stores import open_store

RUNS = 100


def fill(kind: str, url: str, jobs: int) -> None:
    """Create one job with finished runs, and copy it inside the store."""
    store = open_store(url)
    start = store.now().replace(microsecond=0) - timedelta(hours=1)
    for number in range(RUNS):
        slot = start + timedelta(seconds=number)
        assert store.claim("job0", slot, f"token{number}", "runner", max_late=1e5).outcome == "won"
        assert store.finish("job0", slot, f"token{number}", "success")
    store.close()
    {"sqlite": _copy_sqlite_job, "redis": _copy_redis_job, "postgres": _copy_postgres_job}[kind](url, jobs)


def _copy_sqlite_job(url: str, jobs: int) -> None:
    with sqlite3.connect(url.removeprefix("sqlite:///")) as raw:
        numbers = f"WITH RECURSIVE n (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM n WHERE n < {jobs - 1})"
        for table, changed in (("jobs", {"id": "id + n", "name": "'job' || n"}), ("runs", {"job_id": "job_id + n"})):
            names = [row[1] for row in raw.execute(f"PRAGMA table_info (leaselib_{table})")]
            values = ", ".join(changed.get(name, name) for name in names)
            raw.execute(f"{numbers} INSERT INTO leaselib_{table} SELECT {values} FROM n, leaselib_{table}")
    raw.close()


def _copy_redis_job(url: str, jobs: int) -> None:
    import redis

    with redis.Redis.from_url(url) as raw, raw.pipeline(transaction=False) as pipe:
        parts = [f"leaselib:{{default:job0}}:{part}" for part in ("runs", "slots")]
        for key, value in [(key, raw.dump(key)) for key in parts]:
            for number in range(1, jobs):
                pipe.restore(key.replace("job0", f"job{number}"), 0, value)
        pipe.sadd("leaselib:default:jobs", *(f"job{number}" for number in range(jobs)))
        pipe.execute()


def _copy_postgres_job(url: str, jobs: int) -> None:
    import psycopg

    with psycopg.connect(url, autocommit=True) as raw:
        for table in ("jobs", "runs"):
            columns = raw.execute(f"SELECT * FROM leaselib.{table} LIMIT 0").description or []
            values = ["'job' || n" if column.name == "job" else column.name for column in columns]
            raw.execute(
                f"INSERT INTO leaselib.{table} SELECT {', '.join(values)} "
                f"FROM leaselib.{table}, generate_series(1, {jobs - 1}) AS n"
            )
            raw.execute(f"ANALYZE leaselib.{table}")


def measure(*arguments: str) -> str:
    """Run a leaselib command and describe its time and peak memory."""
    began = time.perf_counter()
    process = subprocess.Popen([sys.executable, "-m", "leaselib", *arguments], stdout=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    assert process.returncode == 0
    return f"{time.perf_counter() - began:.1f} s and {usage.ru_maxrss / 1024:.0f} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--jobs", type=int, default=10_000)
    options = parser.parse_args()
    for kind in options.stores:
        with store_url(kind) as url:
            print(versions({kind: url}))
            open_store(url).ping()
            print(f"no jobs: status {measure('status', url)}", flush=True)
            fill(kind, url, options.jobs)
            watch = measure("watch", url, "--count", "2", "--interval", "0.01")
            print(f"{options.jobs:,} jobs: status {measure('status', url)}, watch {watch}", flush=True)


if __name__ == "__main__":
    main()
