"""Time the forms of enqueueing, the commands for waiting tries and eager tests, at a usual size and ten times that.

    python benchmarks/bench_calls.py [--stores sqlite redis postgres] [--rounds 3] [--jobs 500] [--handlers 100]

Calls and tests use the memory store. Commands run in this process, so that Python's start does not hide their cost.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import logging
import threading
import time
import uuid
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from decimal import Decimal
from functools import partial

from harness.common import STORES, markdown_table, medians, number, positive, store_url, versions
from harness.processes import TIMEOUT_S, Figures, empty_store

from leaselib import At, Scheduler, StoredJob
from leaselib.cli import main as run_cli
from leaselib.testing import Simulation

KINDS = ("sqlite", "redis", "postgres")
JOBS = 500
HANDLERS = 100
TESTS = 5
COMMANDS = {"failures": [], "rerun --tries": ["--yes"], "cancel --tries": ["--yes"]}
TYPED = (uuid.uuid4(), datetime.now(UTC), Decimal("9.99"))


def time_ms(work: Callable[[], object], repeats: int = 1) -> float:
    began = time.perf_counter()
    for _ in range(repeats):
        work()
    return (time.perf_counter() - began) * 1000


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


def calls_table(servers: Mapping[str, str], rounds: int, jobs: int = JOBS, handlers: int = HANDLERS) -> str:
    works = [(time_calls, jobs, "calls")]
    works += [(partial(time_commands, kind, server), jobs, "tries") for kind, server in servers.items()]
    works += [(time_eager_tests, handlers, "handlers")]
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
    parser.add_argument("--jobs", type=positive, default=JOBS)
    parser.add_argument("--handlers", type=positive, default=HANDLERS)
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        servers = {kind: stack.enter_context(store_url(kind)) for kind in options.stores}
        print(versions(servers), flush=True)
        print(calls_table(servers, options.rounds, options.jobs, options.handlers))


if __name__ == "__main__":
    main()
