"""Run the programs of libraries.py as processes, and measure them from the runs that they log. Requires Linux."""

import collections
import contextlib
import itertools
import json
import math
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from harness.common import BENCHMARKS, PROJECT, store_url
from harness.libraries import BACKLOGS, LIBRARIES, RUNS_FILE, SCHEDULED_JOB, THREADS, WORKERS, Program

TIMEOUT_S = 120
MAX_DRAIN_S = 30
DRAINED_SLOTS = 3
"""The backlog has drained when every job has started this many slots in a row before its next one was due."""
FIRST_JOBS = 500
SATURATED_SHARE = 0.75
"""A library is saturated if it starts at most this share of the runs that are due."""
PROBE_SECONDS = 2
Figures = dict[str, float]


class Start(NamedTuple):
    """A logged run: its job's number, when it was due, and when it started."""

    job: int
    slot: float
    at: float


def _session_processes(leader: int) -> Iterator[tuple[int, float]]:
    """Yield each live process of a session, with the CPU seconds of its exited children."""
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            fields = stat.read_text().rpartition(")")[2].split()
            if int(fields[3]) == leader and fields[0] != "Z":
                yield int(stat.parent.name), (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def process_cpu_s(pid: int) -> float:
    """CPU seconds of one process."""
    return time.clock_gettime(~pid << 3 | 2)  # Linux's number for the clock of a process


def cpu_s(leaders: list[int]) -> float:
    """CPU seconds of all processes of these sessions."""
    total = 0.0
    for pid, of_children in itertools.chain.from_iterable(map(_session_processes, leaders)):
        with contextlib.suppress(OSError):
            total += of_children + process_cpu_s(pid)
    return total


@contextlib.contextmanager
def running(
    programs: tuple[Program, ...],
    kind: str,
    url: str,
    jobs: int,
    runs: Path,
    source: Path = PROJECT,
    preload: Path | None = None,
    threads: int = WORKERS,
) -> Iterator[list[int]]:
    """Run one instance of a library, and yield the ids of its processes. Each is a session leader.

    `preload` is a shared library whose functions replace those of the C library.
    """
    code = "from harness import libraries; libraries.main()"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(BENCHMARKS), str(source)]), RUNS_FILE: str(runs)}
    environment[THREADS] = str(threads)
    if preload is not None:
        environment["LD_PRELOAD"] = str(preload)
    runs.touch()
    processes = []
    try:
        for program in programs:
            argv = [sys.executable, "-c", code, program.__name__, kind, url, str(jobs)]
            log = runs.with_suffix(".log").open("ab")
            process = subprocess.Popen(
                argv, env=environment, cwd=runs.parent, stdout=log, stderr=log, start_new_session=True
            )
            processes.append(process)
        yield [process.pid for process in processes]
    finally:
        for process in processes:
            while members := [pid for pid, _ in _session_processes(process.pid)]:
                for pid in members:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
            process.wait()


@contextlib.contextmanager
def empty_store(kind: str, url: str) -> Iterator[str]:
    """Yield the URL of an empty store on this server."""
    if kind == "redis":
        import redis

        redis.Redis.from_url(url).flushall()
    elif kind == "postgres":
        import psycopg

        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute("DROP DATABASE IF EXISTS bench WITH (FORCE)")
            connection.execute("CREATE DATABASE bench")
        url = url.rpartition("/")[0] + "/bench"
    elif kind == "sqlite":
        with store_url(kind) as url:
            yield url
        return
    yield url


def read_starts(runs: Path) -> list[Start]:
    lines = runs.read_text().split("\n")[:-1]  # The last line is empty, or is still being written.
    return [Start(int(job), float(slot), float(at)) for job, slot, at in map(str.split, lines)]


def wait_until(condition: Callable[[], object], runs: Path, interval_s: float = 0.02) -> None:
    """Wait for a condition, or raise TimeoutError with the end of the instance's output."""
    end = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > end:
            log = runs.with_suffix(".log").read_text(errors="replace")
            raise TimeoutError(f"The jobs did not run within {TIMEOUT_S} s.\n{log[-2000:]}")
        time.sleep(interval_s)


def wait_until_drained(files: list[Path], due: int) -> bool:
    """Wait for the end of the backlog that builds up while instances start. Return False if they never catch up."""
    first_slot = math.ceil(time.time())
    for second in range(first_slot + DRAINED_SLOTS, first_slot + MAX_DRAIN_S):
        time.sleep(max(0, second - time.time()))
        starts = itertools.chain.from_iterable(map(read_starts, files))
        on_time = {(job, slot) for job, slot, at in starts if second - DRAINED_SLOTS <= slot < second and at < slot + 1}
        if len(on_time) == due * DRAINED_SLOTS:
            return True
    return False


def measure(
    name: str,
    kind: str,
    server: str,
    due: int,
    seconds: float,
    *,
    warm_up: int = 0,
    drain: bool = False,
    instances: int = 1,
    server_cpu_s: Callable[[], float] = lambda: 0.0,
    source: Path = PROJECT,
    threads: int = WORKERS,
) -> Figures:
    """Run a library with `due` jobs due every second, and return its figures. Import leaselib from `source`.

    With `drain`, the warm-up lasts until the instances keep up. If they never do, the delay is infinite, and the
    runs that were due before the measurement still do not count as throughput.

    The duplicate count ignores slots in the last second, because their second start may still come.
    """
    with tempfile.TemporaryDirectory() as folder, empty_store(kind, server) as url, contextlib.ExitStack() as stack:
        files = [Path(folder, f"runs{number}") for number in range(instances)]
        leaders = []
        for runs in files:
            leaders += stack.enter_context(
                running(LIBRARIES[name].programs, kind, url, due, runs, source, threads=threads)
            )
            if runs is files[0]:  # The first instance creates the schema.
                wait_until(lambda: files[0].stat().st_size, runs)
        for runs in files:
            wait_until(lambda runs=runs: runs.stat().st_size, runs)
        is_behind = drain and not wait_until_drained(files, due)
        quiet_phase = 0.8 if drain else 0.6  # Start between the runs of two slots.
        time.sleep((quiet_phase - time.time()) % 1 + warm_up)
        before, server_before = cpu_s(leaders), server_cpu_s()
        began = time.time()
        time.sleep(seconds)
        ended = began + seconds  # Reading the counters takes time, in which another slot can become due.
        server_cpu, cpu = server_cpu_s() - server_before, cpu_s(leaders) - before
        starts = [start for runs in files for start in read_starts(runs)]
    late = [at - slot for _, slot, at in starts if began <= at < ended]
    backlog = sum(slot < began <= at < ended for _, slot, at in starts) if drain else 0
    counted = collections.Counter((job, int(slot)) for job, slot, _ in starts if began < slot < ended - 1)
    return {
        "runs": (len(late) - backlog) / (ended - began),
        "late": math.inf if is_behind or not late else statistics.median(late) * 1000,
        "cpu": cpu / max(1, len(late)) * 1000,
        "server_cpu": server_cpu / max(1, len(late)) * 1000,
        "slots": len(counted),
        "twice": sum(count > 1 for count in counted.values()),
    }


class Throughput:
    """Measure a library's runs per second on one store, with more jobs due every second than it can run.

    The number of jobs doubles until the library is saturated, and later measurements start with that number.
    """

    def __init__(self, name: str, kind: str, server: str, threads: int = WORKERS) -> None:
        self._measure = partial(measure, name, kind, server, threads=threads)
        self._name = name
        self.jobs = FIRST_JOBS
        self._is_probed = False

    def measure(self, seconds: float, sources: Sequence[Path] = (PROJECT,)) -> list[float]:
        """Return the runs per second with leaselib from each of `sources`. All get the same number of jobs."""
        if not self._is_probed:  # Short measurements skip the numbers that are far too low.
            self._saturate(PROBE_SECONDS, 1, sources)
            self._is_probed = True
        return self._saturate(seconds, LIBRARIES[self._name].warm_up_s, sources)

    def _saturate(self, seconds: float, warm_up: int, sources: Sequence[Path]) -> list[float]:
        rates: list[float] = []
        while len(rates) < len(sources):
            source = sources[len(rates)]
            figures = self._measure(self.jobs, seconds, warm_up=warm_up, source=source)
            rates.append(figures["runs"])
            if figures["runs"] > SATURATED_SHARE * self.jobs:
                self.jobs *= 2
                rates.clear()
        return rates


def measure_backlog(name: str, kind: str, server: str, source: Path = PROJECT, threads: int = WORKERS) -> Figures:
    """Create one-offs that are already due, and then run them beside a job that is due every second."""
    program, count = BACKLOGS[name].program, BACKLOGS[name].jobs[kind]

    def is_done() -> bool:
        """Return whether all one-offs have run, and the last slot that was due meanwhile."""
        starts = read_starts(runs)
        one_offs = [start.at for start in starts if start.job != SCHEDULED_JOB]
        slots = [start.slot for start in starts if start.job == SCHEDULED_JOB]
        return len(one_offs) >= count and max(slots, default=0) >= int(max(one_offs))

    with tempfile.TemporaryDirectory() as folder, empty_store(kind, server) as url:
        runs = Path(folder, "runs")
        with running((program,), kind, url, count, runs, source, threads=threads):
            wait_until(is_done, runs, interval_s=0.5)
        starts = read_starts(runs)
        figures: Figures = json.loads(runs.with_suffix(".json").read_text())
    began = figures.pop("began")
    ended = max(start.at for start in starts if start.job != SCHEDULED_JOB)
    late = [at - slot for job, slot, at in starts if job == SCHEDULED_JOB and began <= slot <= ended]
    if not late:
        raise ValueError(f"{kind}, {name}: the backlog of {count:,} jobs ended too soon. Raise it in libraries.py.")
    return {**figures, "runs": count / (ended - began), "late": max(late) * 1000}
