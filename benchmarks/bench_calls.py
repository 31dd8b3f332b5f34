"""Time calls, commits, Django's tasks, a limited backlog, commands and tests, at a usual size and ten times that.

    python benchmarks/bench_calls.py [--works calls commits ...] [--stores sqlite redis postgres] [--rounds 3]

Rows that name no store use the memory store. Commands run in this process, so that Python's start does not hide their
cost.
"""

import argparse
import contextlib
import io
import json
import logging
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial

from harness.common import BENCHMARKS, STORES, markdown_table, medians, number, positive, store_url, versions
from harness.processes import TIMEOUT_S, Figures, empty_store
from harness.web_calls import time_ms

from leaselib import At, Scheduler, StoredJob
from leaselib.cli import main as run_cli
from leaselib.testing import Simulation

KINDS = ("sqlite", "redis", "postgres")
PACKAGES = ("django", "django-tasks-db", "flask-sqlalchemy")
SIZES = {
    "calls": (500, "calls"),
    "arguments": (6, "KiB"),
    "commits": (100, "jobs"),
    "tasks": (100, "tasks"),
    "backlog": (200, "jobs"),
    "commands": (500, "tries"),
    "tests": (100, "handlers"),
}
TESTS = 5
COMMANDS = {"failures": [], "rerun --tries": ["--yes"], "cancel --tries": ["--yes"]}
TYPED = (uuid.uuid4(), datetime.now(UTC), Decimal("9.99"))


def time_calls(jobs: int) -> Figures:
    """Return the time in which each form of the call stores this many jobs with three arguments."""
    scheduler = Scheduler("memory://")

    @scheduler.handler
    def send(order: object, placed: object, total: object) -> None:
        pass

    order, placed, total = texts = [str(value) for value in TYPED]
    kwargs = {"order": order, "placed": placed, "total": total}
    calls = {
        "`scheduler.enqueue(send, kwargs=...)`": lambda: scheduler.enqueue(send, kwargs=kwargs),
        "`send.enqueue(...)`": lambda: send.enqueue(*texts),
        "`send.using(delay=...).enqueue(...)`": lambda: send.using(delay="10min").enqueue(*texts),
        "`send.enqueue(...)` with typed arguments": lambda: send.enqueue(*TYPED),
    }
    return {name: time_ms(call, jobs) for name, call in calls.items()}


def time_web_calls(work: str, kind: str, server: str, size: int) -> Figures:
    """Run `harness.web_calls` in a new process, because Django can be set up only once."""
    with empty_store(kind, server) as url:
        command = [sys.executable, "-m", "harness.web_calls", work, url, str(size)]
        figures = json.loads(subprocess.check_output(command, cwd=BENCHMARKS))
    return {name if kind == "memory" else f"{name} on {STORES[kind]}": ms for name, ms in figures.items()}


def time_tasks(kind: str, server: str, tasks: int) -> Figures:
    libraries = ["leaselib"] if kind == "redis" else ["leaselib", "django-tasks-db"]
    figures = [time_web_calls(library, kind, server, tasks) for library in libraries]
    return {name: ms for pair in zip(*map(dict.items, figures), strict=True) for name, ms in pair}


def time_backlog(url: str, jobs: int, limit: str) -> float:
    """Return the time from the first to the last of this many empty jobs, of which four may run at once."""
    scheduler, ended = Scheduler(url, jitter=0), threading.Semaphore(0)
    starts: list[float] = []

    @scheduler.handler(**{limit: 4})
    def send() -> None:
        starts.append(time.perf_counter())
        ended.release()

    now = At(datetime.now(UTC))
    scheduler.put_jobs(StoredJob(f"send:{user}", "send", now) for user in range(jobs))
    with scheduler:
        assert all(ended.acquire(timeout=TIMEOUT_S) for _ in range(jobs)), "The jobs do not finish."
    return (max(starts) - min(starts)) * 1000


def time_backlogs(kind: str, server: str, jobs: int) -> Figures:
    figures = {}
    for limit in ("concurrency", "max_workers"):
        with empty_store(kind, server) as url:
            figures[f"A backlog with `{limit}=4` on {STORES[kind]}"] = time_backlog(url, jobs, limit)
    return figures


def fail_first_tries(url: str, jobs: int) -> None:
    """Store one-offs, and run them until each waits for its second try."""
    scheduler = Scheduler(url, max_workers=40, jitter=0)
    failures = threading.Semaphore(0)
    scheduler.on("failed", lambda event: failures.release())

    @scheduler.handler(retry_on=OSError, retry_delay="1h")
    def send(user: int) -> None:
        raise ConnectionRefusedError("The mail server is down")

    now = At(datetime.now(UTC))
    scheduler.put_jobs(StoredJob(f"send:{user}", "send", now, {"user": user}) for user in range(jobs))
    with scheduler:
        for _ in range(jobs):
            if not failures.acquire(timeout=TIMEOUT_S):
                raise TimeoutError(f"No job failed within {TIMEOUT_S} s.")


def run_command(argv: list[str], url: str, jobs: int) -> None:
    output = io.StringIO()
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        run_cli(argv, default_url=url)
    if str(jobs) not in output.getvalue().replace(",", ""):
        raise ValueError(f"Expected {argv} to report {jobs} jobs, but it printed:\n{output.getvalue()}")


def time_commands(kind: str, server: str, jobs: int) -> Figures:
    """Return the time of each command while this many jobs wait for a later try."""
    with empty_store(kind, server) as url:
        fail_first_tries(url, jobs)
        return {
            f"`{command}` on {STORES[kind]}": time_ms(partial(run_command, [*command.split(), *options], url, jobs))
            for command, options in COMMANDS.items()
        }


def time_eager_tests(handlers: int) -> Figures:
    """Return the time of a test that starts its own simulation, in an application with this many handlers."""
    scheduler = Scheduler("memory://")
    calls: list[int] = []
    for index in range(handlers):
        scheduler.handler(f"handler{index}")(lambda user: calls.append(user))

    def test(jobs: int) -> None:
        calls.clear()
        with Simulation(scheduler, eager=True):
            for user in range(jobs):
                scheduler.enqueue("handler0", kwargs={"user": user})
        assert calls == list(range(jobs))

    test(1)  # This imports the core.
    titles = {0: "no job", 1: "one job", 10: "ten jobs"}
    return {
        f"An eager test with {title}": time_ms(partial(test, jobs), TESTS) / TESTS for jobs, title in titles.items()
    }


def measurements_of(work: str, servers: Mapping[str, str]) -> list[Callable[[int], Figures]]:
    """Return the functions that time one kind of work at a given size."""
    in_memory = {
        "calls": time_calls,
        "arguments": partial(time_web_calls, "arguments", "memory", "memory://"),
        "tests": time_eager_tests,
    }
    on_each_store = {
        "commits": partial(time_web_calls, "commits"),
        "tasks": time_tasks,
        "backlog": time_backlogs,
        "commands": time_commands,
    }
    if work in in_memory:
        return [in_memory[work]]
    return [partial(on_each_store[work], kind, server) for kind, server in servers.items()]


def calls_table(servers: Mapping[str, str], rounds: int, names: Sequence[str] = tuple(SIZES)) -> str:
    works = [(measure, *SIZES[name]) for name in names for measure in measurements_of(name, servers)]
    rows = []
    logging.disable()
    try:
        for measure, size, unit in works:
            results = medians({count: partial(measure, count) for count in (size, 10 * size)}, rounds)
            for name, usual_ms in results[size].items():
                rows.append([name, f"{size:,} {unit}", number(usual_ms), number(results[10 * size][name])])
    finally:
        logging.disable(logging.NOTSET)
    return markdown_table(["Work", "Size", "Time (ms)", "At ten times the size (ms)"], rows, text_columns=2)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", nargs="*", choices=KINDS, default=KINDS)
    parser.add_argument("--rounds", type=positive, default=3)
    parser.add_argument("--works", nargs="+", choices=SIZES, default=list(SIZES))
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers), flush=True)
        print(calls_table(servers, options.rounds, options.works))


if __name__ == "__main__":
    main()
