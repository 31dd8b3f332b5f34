"""Compare one-offs on a SQLite file that holds an application's table with release 0.7.0. This needs a full Git clone.

    python benchmarks/bench_shared_sqlite.py [--rounds 21] [--jobs 500]

The versions take turns, and each change compares the two turns of one round.
The file is in the temporary folder, so set TMPDIR to measure another disk.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from common import markdown_table, versions

PROJECT = Path(__file__).parents[1]
BASELINE = "ee698593"
PROGRAM = """
import json, sqlite3, sys, threading, time
from contextlib import closing, contextmanager
from datetime import datetime, timezone
from leaselib import At, Scheduler

with closing(sqlite3.connect("db.sqlite3")) as db:
    db.execute("CREATE TABLE orders (id)")
jobs, figures, succeeded = int(sys.argv[1]), {}, threading.Semaphore(0)
scheduler = Scheduler("sqlite:///db.sqlite3", jitter=0)
scheduler.handler("work")(lambda: None)
scheduler.on("success", lambda event: succeeded.release())

def put(name):
    scheduler.put_job(name, "work", At(datetime.now(timezone.utc)))

def wait():
    assert succeeded.acquire(timeout=60), "A one-off did not run."

@contextmanager
def timed(name, count):
    wall, cpu = time.perf_counter(), time.process_time()
    yield
    figures[f"{name} wall"] = (time.perf_counter() - wall) * 1000 / count
    figures[f"{name} cpu"] = (time.process_time() - cpu) * 1000 / count

with scheduler:  # Load the engine and create the tables.
    put("warm-up")
    wait()
with timed("put", jobs):
    for number in range(jobs):
        put(f"backlog:{number}")
with timed("backlog", jobs), scheduler:
    for _ in range(jobs):
        wait()
with timed("single", jobs // 10), scheduler:
    for number in range(jobs // 10):
        put(f"single:{number}")
        wait()
print(json.dumps(figures))
"""
WORKLOADS = {"put": "`put_job`", "backlog": "Run a backlog", "single": "Put and run one at a time"}


def measure(package: Path, jobs: int) -> dict[str, float]:
    """Return the milliseconds per one-off of each workload."""
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "PYTHONPATH": str(package)}
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        return json.loads(
            subprocess.check_output([sys.executable, "-c", PROGRAM, str(jobs)], cwd=folder, env=environment)
        )


def comparison_table(rounds: int, jobs: int) -> str:
    sys.path.append(str(PROJECT))
    from tests.support.releases import extract_release

    old, new = [], []
    with tempfile.TemporaryDirectory() as temporary:
        turns = [(old, extract_release(BASELINE, Path(temporary))), (new, PROJECT)]
        for current in range(1, rounds + 1):
            print(f"Round {current} of {rounds}", file=sys.stderr)
            for results, package in turns:
                results.append(measure(package, jobs))
            turns.reverse()
    rows = []
    for workload, title in WORKLOADS.items():
        for clock, clock_title in {"wall": "Elapsed", "cpu": "CPU"}.items():
            before, after = ([figures[f"{workload} {clock}"] for figures in results] for results in (old, new))
            low, middle, high = statistics.quantiles(b / a - 1 for a, b in zip(before, after, strict=True))
            times = [f"{statistics.median(values):.3f}" for values in (before, after)]
            rows.append([title, clock_title, *times, f"{middle:+.0%}", f"{low:+.0%} to {high:+.0%}"])
    heads = ["Workload", "Time", "0.7.0 (ms each)", "Current (ms each)", "Median change", "Middle half of the rounds"]
    return markdown_table(heads, rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=21)
    parser.add_argument("--jobs", type=int, default=500)
    options = parser.parse_args()
    if options.rounds < 2 or options.jobs < 10:
        parser.error("Use at least 2 rounds and 10 jobs.")
    print(versions({"sqlite": ""}))
    print(comparison_table(options.rounds, options.jobs))


if __name__ == "__main__":
    main()
