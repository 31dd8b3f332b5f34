"""The programs of `bench_trickle.py`: `python -m harness.trickle PROGRAM LIBRARY URL HANDLERS LOG`.

Each job appends a line to the log, with the time at which it was enqueued and the time at which it started.
"""

import itertools
import logging
import random
import sys
import time
from collections.abc import Callable
from typing import Any

JOBS_PER_S = 30
HUEY_THREADS = 10
"""As many as a leaselib worker has by default."""


class Site:
    """Handlers that log their starts. Each enqueues the next handler while its chain has steps left."""

    def __init__(self, library: str, url: str, handlers: int, log: str) -> None:
        self._log = log
        self.enqueuers: list[Callable[..., Any]] = []
        if library == "huey":
            from huey import PostgresHuey, RedisHuey, SqliteHuey

            if url.startswith("sqlite"):
                huey = SqliteHuey(filename=url.removeprefix("sqlite:///"), fsync=True)
            else:
                huey = PostgresHuey(dsn=url) if url.startswith("postgres") else RedisHuey(url=url)
            self.enqueuers += [huey.task(name=f"task{number}")(self._function()) for number in range(handlers)]
            self.work = lambda: huey.create_consumer(workers=HUEY_THREADS).run()
        else:
            from leaselib import Scheduler

            self.scheduler = Scheduler(url)
            for number in range(handlers):
                self.enqueuers.append(self.scheduler.handler(f"task{number}")(self._function()).enqueue)
            self.work = self.scheduler.run_forever

    def _function(self) -> Callable[[float, int], None]:
        def task(enqueued_s: float, steps_left: int) -> None:
            with open(self._log, "a") as log:
                print(enqueued_s, time.monotonic(), file=log)
            if steps_left:
                self.enqueuers[steps_left % len(self.enqueuers)](time.monotonic(), steps_left - 1)

        return task


def worker(site: Site) -> None:
    site.work()


def stream(site: Site) -> None:
    """Serve requests at random times, each of which enqueues a job for a random handler."""
    from flask import Flask

    app = Flask(__name__)

    @app.get("/")
    def view() -> str:
        random.choice(site.enqueuers)(time.monotonic(), 0)
        return ""

    client = app.test_client()
    gaps_s = (random.expovariate(JOBS_PER_S) for _ in itertools.count())
    for due_s in itertools.accumulate(gaps_s, initial=time.monotonic()):
        time.sleep(max(0, due_s - time.monotonic()))
        client.get("/").close()


def chains(site: Site) -> None:
    """Begin a chain for each line of input, which has the number of its further steps."""
    for line in sys.stdin:
        site.enqueuers[0](time.monotonic(), int(line))


def reminders(site: Site) -> None:
    """Give each of leaselib's handlers a job that is due tomorrow."""
    for number in range(len(site.enqueuers)):
        site.scheduler.enqueue(f"task{number}", kwargs={"enqueued_s": 0, "steps_left": 0}, delay="1d")


if __name__ == "__main__":
    logging.disable(logging.INFO)
    program, library, url, handlers, log = sys.argv[1:]
    programs = {each.__name__: each for each in (worker, stream, chains, reminders)}
    programs[program](Site(library, url, int(handlers), log))
