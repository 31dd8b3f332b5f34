"""Measure what closing Django's connections costs a backlog of one-offs, each of which makes one query.

python benchmarks/bench_django_backlog.py
"""

from __future__ import annotations

import itertools
import threading
import time
import uuid
from functools import partial
from unittest import mock

import django
from common import markdown_table, medians, number, store_url
from django.conf import settings
from django.db import connection
from psycopg.conninfo import conninfo_to_dict

from leaselib import At, Scheduler
from leaselib._runtime import workers

ONE_OFFS = 1_000
ROUNDS = 3
BASELINE = "Never"
POLICIES = {
    BASELINE: {"keeps_connections": lambda: False},
    "When the thread becomes idle (leaselib)": {"keeps_connections": workers.keeps_connections},
    "After each run": {"reset_connections": workers.close_connections},
}


def run_backlog(url: str, policy: dict[str, object]) -> dict[str, float]:
    scheduler = Scheduler(f"{url}{'&' if '?' in url else '?'}namespace={uuid.uuid4().hex}")
    count, done, starts = itertools.count(1), threading.Event(), []

    @scheduler.handler("query")
    def query() -> None:
        starts.append(time.perf_counter())
        with connection.cursor() as cursor:
            cursor.execute("SELECT 1")
        if next(count) == ONE_OFFS:
            done.set()

    due = At(scheduler.store.now())
    for index in range(ONE_OFFS):
        scheduler.put_job(f"job{index}", "query", due)
    with mock.patch.multiple(workers, **policy), scheduler:
        assert done.wait(300), "The backlog did not finish."
    return {"rate": ONE_OFFS / (starts[-1] - starts[0])}


def main() -> None:
    with store_url("postgres") as url:
        options = conninfo_to_dict(url)
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"), "OPTIONS": options}
        settings.configure(DATABASES={"default": {**database, "CONN_MAX_AGE": 600}})
        django.setup()
        results = medians({name: partial(run_backlog, url, policy) for name, policy in POLICIES.items()}, ROUNDS)
    baseline = results[BASELINE]["rate"]
    rows = [[name, number(result["rate"]), f"{result['rate'] / baseline:.2f}×"] for name, result in results.items()]
    print(markdown_table(["Connections close", "Runs per second", "Relative"], rows))


if __name__ == "__main__":
    main()
