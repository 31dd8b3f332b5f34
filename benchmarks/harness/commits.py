"""The Django program that `bench_commit.py` times: python -m harness.commits LIBRARY URL SIZE..."""

from __future__ import annotations

import json
import statistics
import sys
import time
from collections.abc import Callable
from functools import partial

import django
from django.conf import settings
from django.db import transaction
from huey import RedisHuey, SqliteHuey

from leaselib import Scheduler

SINGLE_COMMITS = 101


def connect(library: str, url: str) -> tuple[Callable[[int], object], Callable[[], int]]:
    """Return a function that enqueues a job for a row, and one that counts the stored jobs."""
    if library == "leaselib":
        scheduler = Scheduler(url)
        return lambda row: scheduler.enqueue("mail", kwargs={"row": row}), lambda: len(scheduler.store.jobs())
    if url.startswith("sqlite"):
        app = SqliteHuey(filename=url.removeprefix("sqlite:///"), fsync=True)  # leaselib flushes each commit too.
    else:
        app = RedisHuey(url=url)
    task = app.task(name="mail")(print)
    return lambda row: transaction.on_commit(partial(task, row)), app.pending_count


def time_commit_ms(enqueue: Callable[[int], object], size: int) -> float:
    with transaction.atomic():
        for row in range(size):
            enqueue(row)
        began_s = time.perf_counter()
    return (time.perf_counter() - began_s) * 1000


def main(library: str, url: str, *sizes: str) -> None:
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    django.setup()
    enqueue, count_jobs = connect(library, url)
    figures, total = {}, 0
    for size in map(int, sizes):
        commits = SINGLE_COMMITS if size == 1 else 1
        figures[size] = statistics.median(time_commit_ms(enqueue, size) for _ in range(commits))
        total += commits * size
    assert count_jobs() == total
    print(json.dumps(figures))


if __name__ == "__main__":
    main(*sys.argv[1:])
