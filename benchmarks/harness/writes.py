"""The program that `bench_writes.py` times: python -m harness.writes WORK LIBRARY URL

It warms up, prints an empty line, and waits for one. It then repeats the work, and prints its figures.
"""

import itertools
import json
import statistics
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from harness.libraries import huey_app, procrastinate_app

LATER = datetime(2100, 1, 1, tzinfo=UTC)
Write = Callable[[int], object]
"""Stores this many new jobs."""

_numbers = itertools.count()


def _new_numbers(count: int) -> list[int]:
    return list(itertools.islice(_numbers, count))


def _enqueue_function(library: str, url: str) -> Callable[[int], object]:
    if library == "leaselib":
        from leaselib import Scheduler

        scheduler = Scheduler(url)
        return lambda user: scheduler.enqueue("mail", kwargs={"user": user})
    if url.startswith("sqlite"):
        from huey import SqliteHuey

        app = SqliteHuey(filename=url.removeprefix("sqlite:///"), fsync=True)  # leaselib flushes each commit too.
    else:
        app = huey_app("postgres" if url.startswith("postgres") else "redis", url)
    return app.task(name="mail")(print)


def one_by_one(library: str, url: str) -> Write:
    enqueue = _enqueue_function(library, url)
    return lambda count: [enqueue(user) for user in _new_numbers(count)]


def django_commit(library: str, url: str) -> Write:
    import django
    from django.conf import settings
    from django.db import transaction

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}})
    django.setup()
    enqueue = _enqueue_function(library, url)

    @transaction.atomic
    def write(count: int) -> None:
        for user in _new_numbers(count):
            if library == "leaselib":
                enqueue(user)
            else:
                transaction.on_commit(partial(enqueue, user))

    return write


def in_bulk(library: str, url: str, connection: object = None) -> Write:
    if library == "leaselib":
        from leaselib import At, StoredJob, open_store

        store = open_store(url)
        return lambda count: store.put_jobs(
            (StoredJob(f"mail:{user}", "mail", At(LATER), {"user": user}) for user in _new_numbers(count)),
            connection=connection,
        )
    app = procrastinate_app(url)
    deferrer = app.task(name="mail")(print).configure(schedule_at=LATER, connection=connection)
    app.open()
    return lambda count: deferrer.batch_defer(*({"user": user} for user in _new_numbers(count)))


def in_transaction(library: str, url: str) -> Write:
    """Write on the caller's connection. The time includes its BEGIN and COMMIT."""
    import psycopg

    connection = psycopg.connect(url)
    write = in_bulk(library, url, connection)
    return lambda count: (write(count), connection.commit())


class Work(NamedTuple):
    """A row of the table: how jobs are written, how many at once, how often, and which library is compared where."""

    title: str
    connect: Callable[[str, str], Write]
    jobs: int
    repeats: int
    peer: str
    kinds: tuple[str, ...]


WORKS = {
    "commit": Work("A Django commit of 5 jobs", django_commit, 5, 15, "huey", ("redis", "postgres")),
    "large-commit": Work("A Django commit of 2,000 jobs", django_commit, 2_000, 1, "huey", ("redis",)),
    "bulk": Work("`put_jobs` of 2,000", in_bulk, 2_000, 3, "procrastinate", ("postgres",)),
    "joined-bulk": Work("A transaction with 300 jobs", in_transaction, 300, 3, "procrastinate", ("postgres",)),
    "joined": Work("A transaction with one job", in_transaction, 1, 25, "procrastinate", ("postgres",)),
    "enqueue": Work("One `enqueue()`", one_by_one, 1, 1_000, "huey", ("sqlite",)),
}


def main(name: str, library: str, url: str) -> None:
    work = WORKS[name]
    write = work.connect(library, url)
    write(2)
    print(flush=True)
    input()
    durations_ms = []
    began_cpu_s = time.process_time()
    for _ in range(work.repeats):
        began_s = time.perf_counter()
        write(work.jobs)
        durations_ms.append((time.perf_counter() - began_s) * 1000)
    cpu_ms = (time.process_time() - began_cpu_s) * 1000 / work.repeats
    print(json.dumps({"ms": statistics.median(durations_ms), "cpu_ms": cpu_ms}), flush=True)
    input()  # Closing the connections must not count as a round trip.


if __name__ == "__main__":
    main(*sys.argv[1:])
