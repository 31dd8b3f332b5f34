"""Measure the storage used per finished run.

    python benchmarks/bench_storage.py [--jobs 100] [--runs 100]

This is the file size for SQLite and the used memory for Redis. For PostgreSQL it is the size of tables and indexes,
before and after VACUUM FULL.
"""

import argparse
import sqlite3
from contextlib import closing

import psycopg
import redis
from harness.common import STORES, claim, markdown_table, number, store_url

from leaselib._leases.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import Store, open_store

JOBS = 100
RUNS = 100
TABLES = "SELECT coalesce(sum(pg_total_relation_size(oid)), 0) FROM pg_class WHERE relkind = 'r' AND relname IN"


def fill(store: Store, jobs: int, runs: int) -> None:
    """Claim and finish runs in batches, as an instance does."""
    connection = store.open_connection()
    start_ms = to_ms(store.now()) - runs * 1000
    for run in range(runs):
        slot_ms = start_ms + run * 1000
        for first in range(0, jobs, 100):
            jobs_now = range(first, min(first + 100, jobs))
            claims = [claim(f"import-orders-{job}", slot_ms, f"{run:08x}{job:024x}") for job in jobs_now]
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


def storage_table(jobs: int = JOBS, runs: int = RUNS) -> str:
    """Fill a new store of each kind. The sizes do not depend on the machine, so one round is enough."""
    rows = []
    for kind in ("sqlite", "redis", "postgres"):
        with store_url(kind) as url, closing(open_store(url)) as store:
            store.ping()
            before = size(url)
            fill(store, jobs, runs)
            text = number((size(url) - before) / (jobs * runs))
            if kind == "postgres":
                text += f", or {number((size(url, vacuumed=True) - before) / (jobs * runs))} after `VACUUM FULL`"
            rows.append([STORES[kind], text])
    return markdown_table(["Store", "Bytes per finished run"], rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=JOBS)
    parser.add_argument("--runs", type=int, default=RUNS)
    options = parser.parse_args()
    print(storage_table(options.jobs, options.runs))


if __name__ == "__main__":
    main()
