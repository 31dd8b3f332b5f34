"""Measure the database connections and CPU time of Django's jobs, beside the last release. This needs a full Git clone.

    python benchmarks/bench_connections.py [--rates 5 30] [--seconds 5] [--rounds 3]

Each job makes one query on PostgreSQL, with `CONN_MAX_AGE=600`. The store is in memory, and has 30 handlers. A backlog
comes first, so the trickles find all threads started. The CPU time is that of the process and the server together.
"""

import argparse
import json
import os
import subprocess
import sys
from functools import partial
from pathlib import Path

from harness.common import (
    PREVIOUS_VERSION,
    PROJECT,
    markdown_table,
    medians,
    number,
    positive,
    release_source,
    require_packages,
    store_url,
    versions,
)

TRIAL = """
import json, queue, sys, time
import django, psutil, psycopg
from django.conf import settings
from leaselib import Scheduler

url, seconds, rates = json.loads(sys.argv[1])
admin = psycopg.connect(url, autocommit=True)
server = psutil.Process(admin.info.backend_pid).parent()
settings.configure(DATABASES={"default": {
    "ENGINE": "django.db.backends.postgresql", "HOST": admin.info.host, "PORT": admin.info.port,
    "USER": admin.info.user, "NAME": admin.info.dbname, "CONN_MAX_AGE": 600, "OPTIONS": {"application_name": "jobs"},
}})
django.setup()
from django.db import connection

scheduler, backends, figures = Scheduler("memory://", jitter=0), queue.Queue(), {}

def query():
    with connection.cursor() as cursor:
        cursor.execute("SELECT pg_backend_pid() FROM pg_namespace LIMIT 1")
        backends.put(cursor.fetchone()[0])

def count_open():
    return admin.execute("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'jobs'").fetchone()[0]

def cpu_s():
    return time.process_time() + sum(server.cpu_times()[:4])  # This includes the backends that have exited.

def measure(load, jobs, begin):
    before_s = cpu_s()
    begin()
    used = {backends.get(timeout=60) for _ in range(jobs)}
    figures[f"{load}: open at the end"] = count_open()
    while count_open():
        time.sleep(0.5)
    figures[f"{load}: connections per job"] = len(used) / jobs
    figures[f"{load}: CPU per job, ms"] = (cpu_s() - before_s) / jobs * 1000

def enqueue(jobs, gap_s):
    for job in range(jobs):
        time.sleep(gap_s)
        scheduler.enqueue(f"handler{job % 30}")

for handler in range(30):
    scheduler.handler(f"handler{handler}")(query)
enqueue(1000, 0)
measure("Backlog", 1000, scheduler.start)
for rate in rates:
    measure(f"{rate} a second", rate * seconds, lambda: enqueue(rate * seconds, 1 / rate))
scheduler.stop()
print(json.dumps(figures))
"""


def measure(source: Path, *arguments: object) -> dict[str, float]:
    command = [sys.executable, "-c", TRIAL, json.dumps(arguments)]
    return json.loads(subprocess.check_output(command, cwd=source, env={**os.environ, "PYTHONPATH": str(source)}))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rates", type=positive, nargs="+", default=[5, 30])
    parser.add_argument("--seconds", type=positive, default=5)
    parser.add_argument("--rounds", type=positive, default=3)
    arguments = parser.parse_args()
    require_packages(["django", "psycopg", "psutil"])
    with store_url("postgres") as url, release_source(PREVIOUS_VERSION) as release:
        print(versions({"postgres": url}, "django"), flush=True)
        sources = {PREVIOUS_VERSION: release, "Current": PROJECT}
        trials = {
            name: partial(measure, source, url, arguments.seconds, arguments.rates) for name, source in sources.items()
        }
        found = medians(trials, arguments.rounds)
    rows = [[figure, *(number(found[name][figure]) for name in sources)] for figure in found["Current"]]
    print(markdown_table(["Figure", *sources], rows))


if __name__ == "__main__":
    main()
