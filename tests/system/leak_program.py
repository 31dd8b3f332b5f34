"""A scheduler under load that counts its events and measures the resources of its process.

Usage: python -m tests.system.leak_program URL WORKERS LEAK

LEAK is what each handler leaks on purpose: "nothing", "tokens" or "everything". The program first prints its initial
resources as a JSON line. It then reads `[method, arguments]` lines from stdin and prints each method's result.
Set PYTHONTRACEMALLOC=4 to see where leaked memory was allocated.
"""

import contextlib
import gc
import json
import logging
import os
import resource
import socket
import stat
import sys
import threading
import time
import tracemalloc

import psutil

from leaselib import Every, Scheduler
from leaselib._engine.core import rewind_watch
from leaselib.events import EVENT_NAMES
from tests.support.waiting import until

JOBS = [f"job-{number}" for number in range(20)]
INTERVAL_S = 0.025
STABLE_READINGS = 3
# Timers can refer to a finished run until its lease or `max_late` has passed, so both are short.
OPTIONS = {"overlap": "allow", "history_size": 5, "lease": 3, "heartbeat": 0.5, "max_late": 2, "catch_up": 1}
rewind_watch.BRIEF_LOSS_MS = 1_000  # For the same reason: the watch remembers each success for twice this time.


def open_resources():
    modes = []
    for descriptor in os.listdir("/dev/fd"):
        with contextlib.suppress(OSError):  # It was closed after the listing.
            modes.append(os.fstat(int(descriptor)).st_mode)
    return {"threads": threading.active_count(), "fds": len(modes), "sockets": sum(map(stat.S_ISSOCK, modes))}


def memory_use():
    """Return the resident size and Python's block count, which also reveals leaks of small objects."""
    gc.collect()
    rss_kib = psutil.Process().memory_info().rss // 1024
    return {"blocks": sys.getallocatedblocks(), "rss_kib": rss_kib}


class Program:
    """The scheduler and its counters. The public methods are the commands."""

    def __init__(self, url, workers, leak):
        self._leak = leak
        self._leaked = []
        self._first_snapshot = None
        self._counts = dict.fromkeys((*EVENT_NAMES, "handler_calls"), 0)
        self._counts_changed = threading.Condition()
        self.scheduler = Scheduler(url, max_workers=workers, **OPTIONS)
        for name in EVENT_NAMES:
            self.scheduler.on(name, lambda event: self._count(event.name))
        self.scheduler.add(self._open_all_connections, Every(days=36_500), name="manual")
        self._add_jobs()

    def counts(self):
        with self._counts_changed:
            return dict(self._counts)

    def wait(self, event, count):
        self._wait_for_counts(lambda counts: counts[event] >= count)

    def wait_unreachable(self, seconds):
        until(lambda: self.scheduler.health().store_unreachable_for >= seconds, f"an outage of {seconds} s")

    def set_disk_full(self, full):
        """Make every write to a file fail, or work again."""
        _, hard_limit = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.setrlimit(resource.RLIMIT_FSIZE, (0 if full else hard_limit, hard_limit))

    def measure(self):
        """Measure under load and then idle, where the figures do not depend on thread timing. Then resume the load."""
        loaded = open_resources()
        for name in JOBS:
            self.scheduler.remove(name)
        idle = self._idle_resources()
        time.sleep(OPTIONS["lease"])  # Let the timers of finished runs expire.
        health = self.scheduler.health()
        measurement = {
            "loaded": loaded,
            "idle": {**idle, **memory_use()},
            "counts": self.counts(),
            "internal_errors": health.internal_errors,
            "events_dropped": health.events_dropped,
            "allocations": self._largest_new_allocations(),
        }
        self._add_jobs()
        return measurement

    def stop(self):
        assert self.scheduler.stop()
        self.scheduler.store.close()
        return open_resources()

    def _add_jobs(self):
        for name in JOBS:
            self.scheduler.add(self._work, Every(INTERVAL_S), name=name)

    def _open_all_connections(self, ctx):
        """Force a heartbeat. Otherwise its connection would be open only if some run happened to be slow."""
        self._count("handler_calls")
        ctx.checkpoint(1, flush=True)

    def _work(self, ctx):
        self._count("handler_calls")
        if self._leak == "tokens":
            self._leaked.append(ctx.token)
        elif self._leak == "everything":
            threading.Thread(target=threading.Event().wait, daemon=True).start()
            self._leaked += [os.urandom(50_000), socket.socket(), os.open(os.devnull, os.O_RDONLY)]

    def _count(self, name):
        with self._counts_changed:
            self._counts[name] += 1
            self._counts_changed.notify_all()

    def _wait_for_counts(self, condition):
        with self._counts_changed:
            assert self._counts_changed.wait_for(lambda: condition(self._counts), 20), self._counts

    def _idle_resources(self):
        """Close pooled connections and run one job, until several readings in a row are equal."""
        readings = []

        def read_until_stable():
            self.scheduler.store.close()
            successes = self.counts()["success"]
            if self.scheduler.run_now("manual") != "won":  # The workers are busy, or this millisecond has a run.
                return False
            self.wait("success", successes + 1)
            self._wait_for_counts(lambda counts: counts["handler_calls"] == counts["start"] == counts["success"])
            readings.append(open_resources())
            return readings[-STABLE_READINGS:] == [readings[-1]] * STABLE_READINGS

        until(read_until_stable, "stable readings")
        return readings[-1]

    def _largest_new_allocations(self):
        if not tracemalloc.is_tracing():
            return []
        snapshot = tracemalloc.take_snapshot()
        if self._first_snapshot is None:
            self._first_snapshot = snapshot
        differences = snapshot.compare_to(self._first_snapshot, "traceback")[:5]
        return ["\n".join([str(difference), *difference.traceback.format()]) for difference in differences]


def main(url, workers, leak):
    logging.getLogger("leaselib").setLevel(logging.ERROR)  # Outage warnings are expected.
    os.fdatasync = lambda file: None  # Disk speed is irrelevant here.
    program = Program(url, int(workers), leak)
    print(json.dumps(open_resources()), flush=True)
    with program.scheduler:
        for line in sys.stdin:
            method, arguments = json.loads(line)
            print(json.dumps(getattr(program, method)(**arguments)), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
