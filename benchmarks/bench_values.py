"""Measure what jobs cost whose arguments and results are at their size limit.

    python benchmarks/bench_values.py [--jobs 1000] [--shapes urls typed] [--transfers] [sqlite] [redis] [postgres]

The script stores and runs the jobs, each of which returns its argument. It then starts a new process for each command
and for the dashboard's first page, and prints its time, CPU time and peak memory. It fails if `status` or that page
needs more than 5 seconds or 300 MB.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from decimal import Decimal
from threading import Semaphore

from harness.common import store_url, versions

from leaselib import At, Scheduler

SHAPES: dict[str, object] = {
    "urls": [f"https://example.com/{number:04}/{'x' * 72}" for number in range(650)],
    "accents": "é" * 32_700,  # A stored definition escapes each of these, so it is three times as large.
    "quotes": '"' * 32_700,  # Each layer of JSON doubles these.
    "numbers": [0] * 32_700,  # These take the most steps to check and decode.
    "typed": [Decimal(1)] * 3_150,
}
MAX_SECONDS, MAX_MEGABYTES = 5, 300
FIRST_PAGE = """
import sys, wsgiref.util, leaselib, leaselib.dashboard
environ, statuses = {}, []
wsgiref.util.setup_testing_defaults(environ)
app = leaselib.dashboard.dashboard(leaselib.open_store(sys.argv[1]), authorize=lambda _, action, job: action == "view")
b"".join(app(environ, lambda status, _: statuses.append(status)))
assert statuses == ["200 OK"], statuses
"""


def measure(label: str, *arguments: str) -> bool:
    """Run Python, print its costs, and return whether they are within the bounds."""
    # A child starts with its parent's peak memory, so let a small process start the one that is measured.
    launcher = (
        "import os, subprocess, sys; child = subprocess.Popen(sys.argv[1:], stdout=subprocess.DEVNULL); "
        "_, status, used = os.wait4(child.pid, 0); print(status, used.ru_utime + used.ru_stime, used.ru_maxrss)"
    )
    started_s = time.perf_counter()
    output = subprocess.check_output([sys.executable, "-c", launcher, sys.executable, *arguments])
    seconds = time.perf_counter() - started_s
    status, cpu_s, kibibytes = map(float, output.split())
    megabytes = kibibytes * 1024 / 1e6
    print(f"  {label:20} {seconds:6.1f} s, {cpu_s:5.1f} s of CPU, {megabytes:5.0f} MB", flush=True)
    assert status == 0, label
    return seconds <= MAX_SECONDS and megabytes <= MAX_MEGABYTES


def measure_screens(url: str, state: str) -> bool:
    is_status_fine = measure(f"status, {state}", "-m", "leaselib", "status", url)
    return measure(f"first page, {state}", "-c", FIRST_PAGE, url) and is_status_fine


def measure_store(kind: str, shape: str, count: int, *, transfers: bool) -> bool:
    with store_url(kind) as url, tempfile.TemporaryDirectory() as folder:
        print(f"{count:,} jobs of {shape}; {versions({kind: url})}", flush=True)
        scheduler, ended = Scheduler(url, jitter=0), Semaphore(0)
        scheduler.handler("echo")(lambda value: value)
        scheduler.on("success", lambda _event: ended.release())
        now, started_s = At(scheduler.store.now()), time.perf_counter()
        kwargs = {"value": SHAPES[shape]}
        scheduler.put_jobs(
            {"name": f"echo:{n}", "handler": "echo", "schedule": now, "kwargs": kwargs} for n in range(count)
        )
        print(f"  {'put_jobs':20} {time.perf_counter() - started_s:6.1f} s", flush=True)
        is_fine = measure_screens(url, "waiting")
        started_s = time.perf_counter()
        with scheduler:
            assert all(ended.acquire(timeout=60) for _ in range(count)), "The jobs do not finish."
        print(f"  {'runs':20} {time.perf_counter() - started_s:6.1f} s", flush=True)
        is_fine &= measure_screens(url, "done")
        if transfers:
            file = os.path.join(folder, "jobs.jsonl")
            measure("export", "-m", "leaselib", "export", url, "--output", file)
            with store_url(kind) as other:
                measure("import", "-m", "leaselib", "import", other, file)
        return is_fine


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("stores", nargs="*", default=["sqlite", "redis", "postgres"])
    parser.add_argument("--jobs", type=int, default=1_000)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=["urls"])
    parser.add_argument("--transfers", action="store_true", help="Also measure an export and an import.")
    options = parser.parse_args()
    cases = [(kind, shape) for kind in options.stores for shape in options.shapes]
    if over := [case for case in cases if not measure_store(*case, options.jobs, transfers=options.transfers)]:
        sys.exit(f"These exceed {MAX_SECONDS} s or {MAX_MEGABYTES} MB: {over}.")


if __name__ == "__main__":
    main()
