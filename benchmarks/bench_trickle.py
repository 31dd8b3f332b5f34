"""Measure what a quiet site's jobs cost, beside the previous release and Huey. Requires Linux.

    python benchmarks/bench_trickle.py [stream] [chain] [idle] [--stores redis postgres] [--rounds 3] [--seconds 6]

stream: A Flask site enqueues 30 jobs a second for dedicated workers. The table has the cost and the delay of a job.
chain:  Each job enqueues the next. The table has the time from the first start to the last.
idle:   One worker has 30 or 300 handlers, which have no jobs, or one job each that is due tomorrow.

All options have their defaults. CPU time is that of all clients and the server together.
"""

import argparse
import contextlib
import itertools
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path

from bench_scaling import server_cpu_s, server_pid
from harness.common import (
    BENCHMARKS,
    PREVIOUS_VERSION,
    PROJECT,
    STORES,
    markdown_table,
    medians,
    number,
    positive,
    release_source,
    require_packages,
    store_url,
    versions,
)
from harness.processes import Figures, empty_store, process_cpu_s, wait_until

KINDS = ("sqlite", "redis", "postgres")
PACKAGES = ("flask", "huey")
HANDLERS = 30
WORKER_COUNTS = (2, 4, 8)
STEPS = 20
SECONDS = 6
WARM_UP_S = 2
IDLE_WARM_UP_S = 15
"""An instance first scans for overdue jobs after ten seconds."""
CURRENT, HUEY = "leaselib", "Huey"


class Deployment:
    """The processes of one library on an empty store."""

    def __init__(self, stack: contextlib.ExitStack, kind: str, server: str, source: Path | None, handlers: int) -> None:
        """`source` has the package of leaselib, or is None for Huey."""
        self._stack = stack
        self._server_pid = None if kind == "sqlite" else server_pid(kind, server)
        self._processes: list[subprocess.Popen[bytes]] = []
        self.log = Path(stack.enter_context(tempfile.TemporaryDirectory()), "starts")
        self.log.touch()
        url = stack.enter_context(empty_store(kind, server))
        self._arguments = ["huey" if source is None else "leaselib", url, str(handlers), str(self.log)]
        self._environment = {**os.environ, "PYTHONPATH": str(source or PROJECT)}

    def start(self, program: str) -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "harness.trickle", program, *self._arguments]
        with self.log.with_suffix(".log").open("ab") as output:
            process = subprocess.Popen(
                command, cwd=BENCHMARKS, env=self._environment, stdin=subprocess.PIPE, stderr=output, bufsize=0
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        self._processes.append(process)
        return process

    def starts(self) -> list[tuple[float, float]]:
        """Return when each job was enqueued, and when it started."""
        lines = self.log.read_text().split("\n")[:-1]
        return [(float(enqueued_s), float(started_s)) for enqueued_s, started_s in map(str.split, lines)]

    def run_chain(self, steps: int) -> float:
        """Return the seconds from the first start to the last. This needs a worker."""
        before = len(self.starts())
        self.start("chains").communicate(f"{steps - 1}\n".encode())
        wait_until(lambda: len(self.starts()) == before + steps, self.log)
        starts = self.starts()
        return starts[-1][1] - starts[before][1]

    def start_first_worker(self) -> None:
        """Let one process create the tables, and wait until a worker has run a job."""
        self.start("chains").communicate(b"0\n")
        self.start("worker")
        wait_until(self.starts, self.log)

    def cpu_s(self) -> float:
        clients_s = sum(process_cpu_s(process.pid) for process in self._processes if process.returncode is None)
        return clients_s + (0 if self._server_pid is None else server_cpu_s(self._server_pid))

    def watch(self, seconds: int) -> tuple[float, list[float]]:
        """Return the CPU seconds of a period, and the delay of each job that has started in it."""
        time.sleep(WARM_UP_S)
        cpu_s, began_s = self.cpu_s(), time.monotonic()
        time.sleep(seconds)
        cpu_s, ended_s = self.cpu_s() - cpu_s, time.monotonic()
        return cpu_s, [at_s - enqueued_s for enqueued_s, at_s in self.starts() if began_s <= at_s < ended_s]


@contextlib.contextmanager
def deployed(kind: str, server: str, source: Path | None, handlers: int = HANDLERS) -> Iterator[Deployment]:
    with contextlib.ExitStack() as stack:
        deployment = Deployment(stack, kind, server, source, handlers)
        deployment.start_first_worker()
        yield deployment


def measure_stream(kind: str, server: str, source: Path | None, workers: int, seconds: int) -> Figures:
    with deployed(kind, server, source) as deployment:
        for _ in range(workers - 1):
            deployment.start("worker")
        time.sleep(workers / 2)  # They import their modules, and report their presence.
        deployment.start("stream")
        wait_until(lambda: len(deployment.starts()) > 1, deployment.log)
        cpu_s, delays_s = deployment.watch(seconds)
    return {"cpu": cpu_s / len(delays_s) * 1000, "delay": statistics.median(delays_s) * 1000}


def measure_chain(kind: str, server: str, source: Path | None, steps: int) -> Figures:
    with deployed(kind, server, source) as deployment:
        return {"seconds": deployment.run_chain(steps)}


def stream_table(servers: Mapping[str, str], sources: Mapping[str, Path | None], rounds: int, seconds: int) -> str:
    measurements = {
        (kind, library, workers): partial(measure_stream, kind, server, source, workers, seconds)
        for kind, server in servers.items()
        for library, source in sources.items()
        for workers in WORKER_COUNTS
        if kind != "sqlite" and (library == CURRENT or workers == 4)
    }
    rows = [
        [STORES[kind], library, str(workers), number(figures["cpu"]), number(figures["delay"])]
        for (kind, library, workers), figures in medians(measurements, rounds).items()
    ]
    return markdown_table(["Store", "Library", "Workers", "CPU time (ms per job)", "Delay (ms)"], rows, text_columns=2)


def chain_table(servers: Mapping[str, str], sources: Mapping[str, Path | None], rounds: int, _seconds: int) -> str:
    measurements = {
        (kind, library): partial(measure_chain, kind, server, source, STEPS)
        for kind, server in servers.items()
        for library, source in sources.items()
    }
    results = medians(measurements, rounds)
    rows = [[STORES[kind], *(number(results[kind, library]["seconds"]) for library in sources)] for kind in servers]
    return markdown_table(["Store", *(f"{library} (s)" for library in sources)], rows)


def idle_table(servers: Mapping[str, str], sources: Mapping[str, Path | None], _rounds: int, _seconds: int) -> str:
    """Watch all workers during the same minute, each on a server of its own."""
    setups = [(kind, library, False) for kind in servers for library in sources]
    setups += [(kind, CURRENT, True) for kind in servers]
    with contextlib.ExitStack() as stack:
        deployments = {}
        for (kind, library, has_jobs), handlers in itertools.product(setups, (HANDLERS, 10 * HANDLERS)):
            server = stack.enter_context(store_url(kind))
            deployment = stack.enter_context(deployed(kind, server, sources[library], handlers))
            if has_jobs:
                deployment.start("reminders").communicate()
            deployments[kind, library, has_jobs, handlers] = deployment
        time.sleep(IDLE_WARM_UP_S)
        before = {key: deployment.cpu_s() for key, deployment in deployments.items()}
        time.sleep(60)
        cpu_ms = {key: (deployment.cpu_s() - before[key]) * 1000 for key, deployment in deployments.items()}
    rows = []
    for kind, library, has_jobs in sorted(setups, key=lambda setup: KINDS.index(setup[0])):
        few, many = (cpu_ms[kind, library, has_jobs, handlers] for handlers in (HANDLERS, 10 * HANDLERS))
        jobs = "due tomorrow" if has_jobs else "none"
        rows.append([STORES[kind], library, jobs, number(few), f"{number(many)} ({many / few:.1f}×)"])
    heads = ["Store", "Library", "Jobs", "30 handlers (ms of CPU per minute)", "300 handlers"]
    return markdown_table(heads, rows, text_columns=3)


TABLES = {"stream": stream_table, "chain": chain_table, "idle": idle_table}


def tables(names: Iterable[str], servers: Mapping[str, str], rounds: int, seconds: int = SECONDS) -> Iterator[str]:
    with release_source(PREVIOUS_VERSION) as previous:
        sources = {CURRENT: PROJECT, f"leaselib {PREVIOUS_VERSION}": previous, HUEY: None}
        for name in names:
            yield TABLES[name](servers, sources, rounds, seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tables", nargs="*", choices=TABLES, default=list(TABLES))
    parser.add_argument("--stores", nargs="+", choices=KINDS, default=KINDS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--seconds", type=positive, default=SECONDS)
    options = parser.parse_args()
    require_packages(PACKAGES)
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers, *PACKAGES), flush=True)
        for table in tables(options.tables, servers, options.rounds, options.seconds):
            print(f"\n{table}", flush=True)


if __name__ == "__main__":
    main()
