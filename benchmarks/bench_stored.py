"""Measure stored jobs: the cost of many waiting ones, and a burst of one-offs while instances are killed.

    python benchmarks/bench_stored.py [--stores sqlite,redis,postgres] [--small 10000] [--large 1000000] [--burst 10000]

Each instance is a process of its own. `--large 0` or `--burst 0` skips that part.
"""

import argparse
import collections
import itertools
import multiprocessing
import os
import statistics
import sys
import tempfile
import time
from contextlib import closing
from datetime import timedelta
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

from harness.common import store_url, versions

from leaselib import At, RunContext, Scheduler, Store, StoredJob, open_store
from leaselib._leases.requests import FindJobs

PROCESSES = multiprocessing.get_context("spawn")
FILL_BATCH = 1_000
PUT_SAMPLES = 300
BURST_INSTANCES = 3
KILL_INTERVAL_S = 1.5
BURST_LIMIT_S = 300


class Costs(NamedTuple):
    """What an idle instance and a call of `put_job` cost."""

    memory_mib: float
    idle_cpu_ms_per_s: float
    put_ms: float


def fill(store: Store, numbers: range, prefix: str, delay: timedelta) -> None:
    """Create one-offs that are due after a delay."""
    schedule = At(store.now() + delay)
    for start in range(0, len(numbers), FILL_BATCH):
        batch = numbers[start : start + FILL_BATCH]
        jobs = (StoredJob(f"{prefix}:{number}", "work", schedule, {"user": 42}, retention=86_400) for number in batch)
        store.put_jobs(jobs, timeout=60)
        print(f"\rCreated {batch[-1] + 1:,} of {numbers.stop:,} jobs", end="", file=sys.stderr, flush=True)
    print("\r\033[K", end="", file=sys.stderr)


def peak_memory_mib() -> float:
    """Return the peak resident size of this process. `ru_maxrss` would include that of its parent."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


def idle_instance(url: str, seconds: float, results: Connection) -> None:
    with Scheduler(url) as scheduler:
        scheduler.handler("work")(lambda user: None)
        time.sleep(2)
        before_s = time.process_time()
        time.sleep(seconds)
        cpu_ms_per_s = (time.process_time() - before_s) * 1000 / seconds
        results.send((peak_memory_mib(), cpu_ms_per_s))


def measure_idle(url: str, seconds: float) -> tuple[float, float]:
    receiver, sender = PROCESSES.Pipe(duplex=False)
    instance = PROCESSES.Process(target=idle_instance, args=(url, seconds, sender))
    instance.start()
    memory_mib, idle_cpu = receiver.recv()
    instance.join()
    return memory_mib, idle_cpu


def time_put_ms(store: Store) -> float:
    schedule = At(store.now() + timedelta(days=1))
    started_s = time.perf_counter()
    store.put_job(f"waiting:{os.urandom(6).hex()}", "work", schedule, kwargs={"user": 42})
    return (time.perf_counter() - started_s) * 1000


def compare_sizes(kind: str, small: int, large: int, seconds: float) -> None:
    """Compare two separate stores. Calls of `put_job` alternate between them, so both see the same machine load."""
    with (
        store_url(kind) as small_url,
        store_url(kind) as large_url,
        closing(open_store(small_url)) as small_store,
        closing(open_store(large_url)) as large_store,
    ):
        fill(small_store, range(small), "waiting", timedelta(days=1))
        fill(large_store, range(large), "waiting", timedelta(days=1))
        samples_ms = [(time_put_ms(small_store), time_put_ms(large_store)) for _ in range(PUT_SAMPLES)]
        small_put_ms, large_put_ms = map(statistics.median, zip(*samples_ms, strict=True))
        few = Costs(*measure_idle(small_url, seconds), small_put_ms)
        many = Costs(*measure_idle(large_url, seconds), large_put_ms)
    for name, before, after in zip(Costs._fields, few, many, strict=True):
        print(f"  {name:<18} {before:7.2f} with {small:,} jobs, {after:7.2f} with {large:,} ({after / before:.2f}x)")


def burst_instance(url: str, journal: str) -> None:
    descriptor = os.open(journal, os.O_WRONLY | os.O_APPEND)

    def work(ctx: RunContext, user: int) -> None:
        os.write(descriptor, f"{ctx.job} {ctx.attempt}\n".encode())
        time.sleep(0.005)

    scheduler = Scheduler(url, lease=3, max_attempts=100, max_workers=10)
    scheduler.handler("work")(work)
    scheduler.run_forever()


def run_burst(url: str, count: int) -> None:
    """Kill and replace one instance after another until every job has ended, then check each job's run."""
    store = open_store(url)
    with tempfile.NamedTemporaryFile() as journal:

        def start_instance() -> multiprocessing.process.BaseProcess:
            instance = PROCESSES.Process(target=burst_instance, args=(url, journal.name), daemon=True)
            instance.start()
            return instance

        def has_work() -> bool:
            requests = [FindJobs("due", "work", limit=1), FindJobs("running", limit=1)]
            return any(found.jobs for found in store.send_requests(requests))

        fill(store, range(count), "burst", timedelta(0))
        instances = collections.deque(start_instance() for _ in range(BURST_INSTANCES))
        started_s = time.perf_counter()
        for kills in itertools.count(1):  # noqa: B007
            time.sleep(KILL_INTERVAL_S)
            instances.popleft().kill()
            instances.append(start_instance())
            if not has_work() or time.perf_counter() - started_s > BURST_LIMIT_S:
                break
        elapsed_s = time.perf_counter() - started_s
        for instance in instances:
            instance.kill()
        starts = Path(journal.name).read_text().splitlines()

    statuses = store.status(f"burst:{number}" for number in range(count))
    store.close()
    succeeded = sum(dict(status.counts) == {"success": 1} for status in statuses)
    taken_over = sum(status.last is not None and status.last.attempt > 1 for status in statuses)
    print(
        f"  burst: {succeeded:,} of {count:,} succeeded in {elapsed_s:.0f} s with {kills} kills; "
        f"{taken_over} were taken over; {len(starts) - len(set(starts))} attempts started twice"
    )
    if succeeded != count or len(starts) != len(set(starts)):
        sys.exit("The burst lost or repeated work.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", default="sqlite,redis,postgres")
    parser.add_argument("--small", type=int, default=10_000)
    parser.add_argument("--large", type=int, default=1_000_000)
    parser.add_argument("--seconds", type=float, default=20.0, help="how long to observe an idle instance")
    parser.add_argument("--burst", type=int, default=10_000)
    options = parser.parse_args()
    for kind in options.stores.split(","):
        with store_url(kind) as url:
            print(f"{kind} ({versions({kind: url})})", flush=True)
            if options.burst:
                run_burst(f"{url}{'&' if '?' in url else '?'}namespace=burst", options.burst)
        if options.large:
            compare_sizes(kind, options.small, options.large, options.seconds)


if __name__ == "__main__":
    main()
