"""What runs that are kept cost the store: bytes for a run that ended, by how much 1,000 jobs of 100 runs each take.

    python benchmarks/bench_kept.py [--jobs 1000] [--runs 100]

SQLite: the size of the file. Redis: the memory in use. PostgreSQL: tables and indexes, as they grow and after a VACUUM
FULL, which is what stays of them with quiet jobs.
"""

from __future__ import annotations

import argparse
import sqlite3
from contextlib import closing

import psycopg
import redis
from bare import BARE
from turns import claim, place, versions

from leaselib._model.requests import Finish
from leaselib._util.clock import to_ms
from leaselib.stores import Store, open_store

TABLES = "SELECT coalesce(sum(pg_total_relation_size(oid)), 0) FROM pg_class WHERE relkind = 'r' AND relname IN"


def fill(store: Store, jobs: int, runs: int) -> None:
    """As an instance does: claims of a second travel together, and so do the ends."""
    line, start_ms = store.open_connection(), to_ms(store.now()) - runs * 1000
    for number in range(runs):
        slot_ms = start_ms + number * 1000
        for first in range(0, jobs, 100):
            jobs_now = range(first, min(first + 100, jobs))
            asked = [claim(f"import-orders-{job}", slot_ms, f"{number:08x}{job:024x}") for job in jobs_now]
            assert {answer.outcome for answer in line.execute(asked, 60)} == {"won"}
            assert all(line.execute([Finish(c.job, c.slot_ms, c.token, "success") for c in asked], 60))
    line.close()


def size(url: str, *, packed: bool = False) -> int:
    """How many bytes the store takes."""
    if url.startswith("sqlite:"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as database:
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            found = database.execute("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")
            return int(found.fetchone()[0])
    if url.startswith("redis:"):
        with redis.Redis.from_url(url) as client:
            return int(client.info("memory")["used_memory"])
    with psycopg.connect(url, autocommit=True) as connection:
        if packed:
            connection.execute("VACUUM FULL leaselib.runs")
        row = connection.execute(f"{TABLES} ('runs', 'jobs')".encode()).fetchone()
        return int(row[0]) if row else 0


def main() -> None:
    """Prints a line for each store."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--runs", type=int, default=100)
    options = parser.parse_args()
    for kind in [kind for kind in BARE if kind != "memory"]:
        with place(kind) as url, closing(open_store(url)) as store:
            store.ping()
            before, count = size(url), options.jobs * options.runs
            fill(store, options.jobs, options.runs)
            grown = (size(url) - before) / count
            packed = f", {(size(url, packed=True) - before) / count:.0f} packed" if kind == "postgres" else ""
            print(f"{kind:<9}{grown:6.0f} bytes a run{packed}   ({versions({kind: url})})", flush=True)


if __name__ == "__main__":
    main()
