"""Measure the storage used per finished run.

    python benchmarks/bench_storage.py [--jobs 1000] [--runs 100]

This is the file size for SQLite and the used memory for Redis. For PostgreSQL it is the size of tables and indexes,
before and after VACUUM FULL.
"""

from __future__ import annotations

import argparse
import sqlite3
from contextlib import closing

import psycopg
import redis
from baseline import BASELINES
from common import claim, store_url, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import Store, open_store

TABLES = "SELECT coalesce(sum(pg_total_relation_size(oid)), 0) FROM pg_class WHERE relkind = 'r' AND relname IN"


def fill(store: Store, jobs: int, runs: int) -> None:
    """Claim and finish runs in batches, as an instance does."""
    connection = store.open_connection()
    start_ms = to_ms(store.now()) - runs * 1000
    for number in range(runs):
        slot_ms = start_ms + number * 1000
        for first in range(0, jobs, 100):
            jobs_now = range(first, min(first + 100, jobs))
            claims = [claim(f"import-orders-{job}", slot_ms, f"{number:08x}{job:024x}") for job in jobs_now]
            assert {response.outcome for response in connection.execute(claims, 60)} == {"won"}
            assert all(connection.execute([Finish(c.job, c.slot_ms, c.token, "success") for c in claims], 60))
    connection.close()


def size(url: str, *, vacuumed: bool = False) -> int:
    """Return the store's size in bytes."""
    if url.startswith("sqlite:"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as database:
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            found = database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")
            return int(found.fetchone()[0])
    if url.startswith("redis:"):
        with redis.Redis.from_url(url) as client:
            return int(client.info("memory")["used_memory"])
    with psycopg.connect(url, autocommit=True) as connection:
        if vacuumed:
            connection.execute("VACUUM FULL leaselib.runs")
        row = connection.execute(f"{TABLES} ('runs', 'jobs')".encode()).fetchone()
        return int(row[0]) if row else 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--runs", type=int, default=100)
    options = parser.parse_args()
    for kind in [kind for kind in BASELINES if kind != "memory"]:
        with store_url(kind) as url, closing(open_store(url)) as store:
            store.ping()
            before = size(url)
            count = options.jobs * options.runs
            fill(store, options.jobs, options.runs)
            grown = (size(url) - before) / count
            vacuumed = f", {(size(url, vacuumed=True) - before) / count:.0f} vacuumed" if kind == "postgres" else ""
            print(f"{kind:<9}{grown:6.0f} bytes a run{vacuumed}   ({versions({kind: url})})", flush=True)


if __name__ == "__main__":
    main()
